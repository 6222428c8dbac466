//! What a config reload does to commands: it keeps the timers of other outputs and a timed "off",
//! and never executes a command late.
//!
//! Each test runs the real device controllers of two boards in virtual time, and reloads the config
//! of the shed. The shed has the output `pump`, the input `float` (off) and the sensor `temp` (15
//! degrees). The hall has the output `lamp` and the input `switch` (off). `on_count` is how often
//! an output has gone on.

use solder_device_logic::controller::Role;
use solder_device_logic::{Failure, Level, OutputRules};

use super::{pair_pumping_for_40s, pair_with_pump};
use crate::board_pair::{SHED, plain_output};
use crate::time::secs;

#[test]
fn timer_under_a_remote_limit_ends_on_time_across_reloads() {
    let mut pair = pair_with_pump(plain_output());
    pair.allow_only_while("shed/pump", "hall/switch off");
    pair.command(SHED, "pump", "on for 101s");

    // Each round reloads twice, and then lets one second pass. After 100 rounds, one is left.
    for _ in 0..100 {
        pair.reload_to_define("fan", plain_output());
        pair.reload_to_remove("fan");
        assert!(pair.is_on_after("pump", secs(1)));
    }

    assert!(!pair.is_on_after("pump", secs(1)));
    assert_eq!(pair.on_count("pump"), 1);
}

#[test]
fn reload_without_changes_writes_nothing() {
    let mut pair = pair_with_pump(plain_output());
    let revision = pair.store.revision();
    let durable_writes = pair.boards[SHED].durable_writes;

    pair.finish_reload();
    pair.wait(secs(60));

    assert_eq!(pair.store.revision(), revision);
    assert_eq!(pair.boards[SHED].durable_writes, durable_writes);
}

#[test]
fn commands_and_presses_during_a_reload_are_not_replayed() {
    let mut pair = pair_with_pump(plain_output());
    pair.wire("shed/pump", "shed/float", "toggle");

    pair.begin_reload_of("pump");
    assert_eq!(pair.failing_command(SHED, "pump", "on"), Failure::Reloading);
    pair.command_through_store("shed/pump", "on");
    pair.set_input(SHED, "float", Level::ON);
    pair.finish_reload();

    pair.wait(secs(5));
    assert_eq!(pair.on_count("pump"), 0);
}

/// The opener is an external program. Any run of it, even with "off", could move the door.
#[test]
fn reload_does_not_run_an_idle_door_opener() {
    let rules =
        OutputRules { pulse: Some(secs(1)), runs_at_startup: false, ..OutputRules::default() };
    let mut pair = pair_with_pump(plain_output());

    // Add it, redefine it, and remove it.
    pair.reload_to_define("door", Role::Program(rules.clone()));
    pair.reload_to_define("door", Role::Program(rules));
    pair.reload_to_remove("door");

    // Any run of the program creates an entry in `on_counts`. A run with "off" leaves it at 0.
    assert!(!pair.hardware.on_counts.contains_key("door"), "the program has run");
}

#[test]
fn off_override_survives_a_redefinition_and_a_removal() {
    let mut pair = pair_pumping_for_40s(&OutputRules::default());
    // The setup has wired the pump to follow the float switch, which is on. The switch stays on, so
    // the wire switches the pump on again when the command ends.
    pair.command(SHED, "pump", "off for 100s");

    pair.reload_to_define("pump", plain_output());
    pair.reload_to_remove("pump");
    pair.reload_to_define("pump", plain_output());

    assert!(!pair.is_on_after("pump", secs(99)));
    assert!(pair.is_on_after("pump", secs(2)));
}

#[test]
fn stale_command_does_not_switch_on_an_added_output() {
    let mut pair = pair_with_pump(plain_output());

    // The board has seen this command before the output exists.
    pair.command_through_store("shed/fan", "on");
    pair.disconnect(SHED);
    pair.reload_to_define("fan", plain_output());
    pair.power_cycle(SHED);
    // A command applies only to an output that existed when the command was written.
    assert_eq!(pair.on_count("fan"), 0);

    // This command is older than the output, but the board sees it only after the reload.
    pair.disconnect(SHED);
    pair.command_through_store("shed/heater", "on");
    pair.reload_to_define("heater", plain_output());
    pair.connect(SHED);
    assert_eq!(pair.on_count("heater"), 0);

    // A new command works.
    pair.command_through_store("shed/heater", "on");
    assert!(pair.is_on("heater"));
}
