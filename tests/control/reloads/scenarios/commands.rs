//! What a config reload does to commands: it keeps the timers of other outputs and any "off"
//! override, and never executes a command late.
//!
//! `reload_with` and `reload_without` are whole reloads of the shed's config. `retire` and
//! `finish_reload` are the two steps of a reload.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards in virtual time. After
//! `setup(pump)`, the shed has the output `pump`, the input `float` (off) and the sensor `temp` (15
//! degrees). The hall has the output `lamp` and the input `switch` (off). `put` writes a key below
//! `devices/`, and `on_count` is how often an output has gone on.
//!
//! The key `OUTPUT/wire/SOURCE` is a *wire*, which makes the output react to another device. A
//! *limit* keeps an output off unless its condition is known to be true. An *override* is a command
//! that contradicts a wire. A client can also send a command by writing the key `OUTPUT/set`.

use solder_control::device::controller::Role;
use solder_control::device::{Failure, Level, OutputRules};

use super::{setup, setup_pumping_for_40s};
use crate::board_pair::{SHED, plain_output};
use crate::time::secs;

#[test]
fn timer_under_a_remote_limit_ends_on_time_across_reloads() {
    let mut pair = setup(plain_output());
    pair.put("shed/pump/limit", "hall/switch off");
    pair.command(SHED, "pump", "on for 101s");

    // Each round reloads twice, and then lets one second pass. After 100 rounds, one is left.
    for _ in 0..100 {
        pair.reload_with("fan", plain_output());
        pair.reload_without("fan");
        assert!(pair.is_on_after("pump", secs(1)));
    }

    assert!(!pair.is_on_after("pump", secs(1)));
    assert_eq!(pair.on_count("pump"), 1);
}

#[test]
fn reload_without_changes_writes_nothing() {
    let mut pair = setup(plain_output());
    let revision = pair.store.revision();
    let durable_writes = pair.boards[SHED].durable_writes;

    pair.finish_reload();
    pair.wait(secs(60));

    assert_eq!(pair.store.revision(), revision);
    assert_eq!(pair.boards[SHED].durable_writes, durable_writes);
}

#[test]
fn commands_and_presses_during_a_reload_are_not_replayed() {
    let mut pair = setup(plain_output());
    pair.put("shed/pump/wire/shed/float", "toggle");

    pair.retire("pump");
    assert_eq!(pair.failing_command(SHED, "pump", "on"), Failure::Reloading);
    pair.put("shed/pump/set", "on");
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
    let mut pair = setup(plain_output());

    // Add it, redefine it, and remove it.
    pair.reload_with("door", Role::Program(rules.clone()));
    pair.reload_with("door", Role::Program(rules));
    pair.reload_without("door");

    // Any run of the program creates an entry in `on_counts`. A run with "off" leaves it at 0.
    assert!(!pair.hardware.on_counts.contains_key("door"), "the program has run");
}

#[test]
fn off_override_survives_a_redefinition_and_a_removal() {
    let mut pair = setup_pumping_for_40s(&OutputRules::default());
    // The setup has wired the pump to follow the float switch, which is on. The switch stays on, so
    // the wire switches the pump on again when the override ends.
    pair.command(SHED, "pump", "off for 100s");

    pair.reload_with("pump", plain_output());
    pair.reload_without("pump");
    pair.reload_with("pump", plain_output());

    assert!(!pair.is_on_after("pump", secs(99)));
    assert!(pair.is_on_after("pump", secs(2)));
}

#[test]
fn stale_command_does_not_switch_on_an_added_output() {
    let mut pair = setup(plain_output());

    // The board has seen this command before the output exists.
    pair.put("shed/fan/set", "on");
    pair.disconnect(SHED);
    pair.reload_with("fan", plain_output());
    pair.power_cycle(SHED);
    // A command applies only to an output that existed when the command was written.
    assert_eq!(pair.on_count("fan"), 0);

    // This command is older than the output, but the board sees it only after the reload.
    pair.disconnect(SHED);
    pair.put("shed/heater/set", "on");
    pair.reload_with("heater", plain_output());
    pair.connect(SHED);
    assert_eq!(pair.on_count("heater"), 0);

    // A new command works.
    pair.put("shed/heater/set", "on");
    assert!(pair.is_on("heater"));
}
