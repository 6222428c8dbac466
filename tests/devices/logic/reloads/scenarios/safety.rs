//! A config reload must not defeat an output's safety settings.
//!
//! Each test runs the real device controller of the board `shed` in virtual time. The shed has the
//! output `pump` and the input `float` (off). A reload begins by *retiring* the outputs that
//! change, which puts them into their safe state, and then installs their new definitions. In
//! `pair_pumping_for_40s`, the pump follows `float`, which has been on for 40 seconds.

use std::time::Duration;

use solder_device_logic::controller::{Retirement, Role};
use solder_device_logic::{Blocked, Failure, Interlock, Level, OutputRules};

use super::{pair_pumping_for_40s, pair_with_pump};
use crate::board_pair::{DRIVER_ERROR, SHED, failsafe, plain_output};
use crate::time::secs;

fn on_for_at_most_60s() -> OutputRules {
    OutputRules { longest_on: Some(secs(60)), ..OutputRules::default() }
}

/// Only one motor may be on at a time, and only once the others have been off for `pause`.
fn motor(pause: Duration) -> Role {
    let interlock = Interlock { group: "motor".into(), pause };
    Role::Output(OutputRules { interlock: Some(interlock), ..OutputRules::default() })
}

#[test]
fn stuck_output_fails_the_reload_and_stays_supervised() {
    let mut pair = pair_with_pump(plain_output());
    pair.command(SHED, "pump", "on");
    pair.hardware.broken_output = Some("pump");

    // The retirement gives up after ten seconds.
    pair.begin_reload_of("pump");
    pair.wait(secs(9));
    assert_eq!(pair.retirement(), Retirement::Pending);
    pair.wait(secs(1));
    let errors = [("pump".to_owned(), DRIVER_ERROR.to_owned())];
    assert_eq!(pair.retirement(), Retirement::Failed(errors.into()));

    // The controller keeps trying to switch the pump off.
    pair.with_controller(SHED, |controller, now| controller.cancel_retirement(now));
    pair.hardware.broken_output = None;
    assert!(!pair.is_on_after("pump", secs(10)));
}

/// Otherwise, a typo in the name of a program or a GPIO line could not be corrected.
#[test]
fn output_that_has_never_worked_can_be_redefined() {
    let mut pair = pair_with_pump(plain_output());
    pair.hardware.broken_output = Some("fan");

    pair.reload_to_define("fan", Role::Program(OutputRules::default()));
    pair.reload_to_define("fan", plain_output());
    assert!(matches!(pair.failing_command(SHED, "fan", "on"), Failure::Driver(_)));

    pair.begin_reload_of("fan");
    assert_eq!(pair.retirement(), Retirement::Done);
}

/// The *failsafe* level is the safe state of an output. A *limit* is a condition for being on.
#[test]
fn removed_output_goes_to_its_failsafe_level_unless_it_has_a_limit() {
    for has_limit in [false, true] {
        let mut pair = pair_with_pump(Role::Output(failsafe(Level::ON, secs(30))));
        if has_limit {
            pair.allow_only_while("shed/pump", "shed/float off");
        }

        pair.reload_to_remove("pump");

        // The limit is satisfied, but nothing checks it once the pump is removed. So the pump must
        // go off, even though its failsafe level is "on".
        assert_eq!(pair.is_on("pump"), !has_limit);
    }
}

#[test]
fn reload_does_not_extend_longest_on() {
    // With `follows_rules`, the pump resumes following `float` after a reload.
    let rules = OutputRules { follows_rules: true, ..on_for_at_most_60s() };
    let mut pair = pair_pumping_for_40s(&rules);

    // The pump gets only its remaining 20 seconds.
    pair.reload_to_define("pump", Role::Output(rules.clone()));
    assert!(pair.is_on_after("pump", secs(19)));
    assert!(!pair.is_on_after("pump", secs(1)));

    pair.reload_to_define("pump", Role::Output(rules));
    // Another reload does not give the pump any more time.
    assert!(!pair.is_on_after("pump", secs(1)));

    // The next run has its full time.
    pair.set_input(SHED, "float", Level::OFF);
    pair.set_input(SHED, "float", Level::ON);
    assert!(pair.is_on_after("pump", secs(59)));
}

/// The pump must stay off (*rest*) for 100 seconds after an interrupted run. The first reload
/// starts that rest. The second reload, halfway through, must not start it again.
#[test]
fn interrupted_pump_rests_only_once_for_two_reloads() {
    let rules = OutputRules { rest: Some(secs(100)), ..on_for_at_most_60s() };
    let mut pair = pair_pumping_for_40s(&rules);

    pair.reload_to_define("pump", Role::Output(rules.clone()));
    assert!(!pair.is_on_after("pump", secs(50)));

    pair.reload_to_define("pump", Role::Output(rules));
    assert!(!pair.is_on_after("pump", secs(49)));
    assert!(pair.is_on_after("pump", secs(1)));
}

#[test]
fn interrupted_pump_without_a_rest_time_reports_that_it_is_blocked() {
    let mut pair = pair_pumping_for_40s(&on_for_at_most_60s());

    pair.reload_to_define("pump", Role::Output(on_for_at_most_60s()));

    assert!(!pair.is_on_after("pump", secs(5)));
    // `CatchUp` means that the float switch wants the pump on, but an output with `longest_on` does
    // not restart on its own after an interruption.
    assert_eq!(pair.level_explanation("shed/pump").blocked, Some(Blocked::CatchUp));
}

#[test]
fn interlock_neither_interrupts_nor_forgets_its_running_member() {
    let pause = secs(5);
    let mut pair = pair_with_pump(motor(pause));
    pair.command(SHED, "pump", "on");

    // Adding and redefining another member leaves the pump on.
    pair.reload_to_define("reverse", motor(pause));
    pair.reload_to_define("reverse", motor(pause));
    assert!(pair.is_on_after("pump", secs(20)));
    assert_eq!(pair.on_count("pump"), 1);

    // The pause still applies after the pump has been removed.
    pair.reload_to_remove("pump");
    pair.command(SHED, "reverse", "on");
    assert!(!pair.is_on_after("reverse", pause - secs(1)));
    assert!(pair.is_on_after("reverse", secs(1)));
}

#[test]
fn new_interlock_pause_applies_without_a_retirement() {
    let mut pair = pair_with_pump(motor(secs(5)));

    // The reload changes the pump's pause, but retires only the new output.
    pair.edit_config_file("pump", motor(secs(20)));
    pair.reload_to_define("reverse", motor(secs(20)));

    pair.command(SHED, "pump", "on");
    // The new output counts as having just gone off, so the pump waits for the whole pause.
    assert!(!pair.is_on_after("pump", secs(19)));
    assert!(pair.is_on_after("pump", secs(1)));
}

#[test]
fn power_cut_during_a_reload_does_not_restore_the_old_command() {
    let mut pair = pair_with_pump(Role::Output(on_for_at_most_60s()));
    pair.command(SHED, "pump", "on");
    pair.disconnect(SHED);

    // The new config is saved, but the power fails before the controller receives it.
    pair.begin_reload_of("pump");
    assert_eq!(pair.retirement(), Retirement::Done);
    pair.edit_config_file("pump", plain_output());
    pair.power_cycle(SHED);

    assert_eq!(pair.on_count("pump"), 1, "the pump was on only before the reload");
}

#[test]
fn power_cut_during_a_reload_does_not_restore_the_old_failsafe_level() {
    let mut pair = pair_with_pump(Role::Output(failsafe(Level::ON, secs(30))));
    pair.begin_reload_of("pump");
    // The pump's safe state is its failsafe level, "on".
    assert!(pair.is_on_after("pump", secs(1)));

    // The new config is saved, but the power fails before the controller receives it.
    pair.edit_config_file("pump", plain_output());
    pair.power_cycle(SHED);

    assert!(!pair.is_on_after("pump", secs(1)));
}
