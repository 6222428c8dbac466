//! Config reloads that remove, redefine or rename an input, a sensor or a counter.
//!
//! Each test runs the real device controllers of two boards in virtual time, and reloads the config
//! of the shed. The shed has the output `pump`, the input `float` (off) and the sensor `temp` (15
//! degrees). The hall has the output `lamp` and the input `switch` (off). `allow_only_while` sets a
//! *limit*, which keeps an output off unless its condition is known to be true.

use solder_device_logic::Level;

use super::pair_with_pump;
use crate::board_pair::{HALL, INPUT, SHED, plain_output};
use crate::reloads::counter_role;
use crate::time::secs;

#[test]
fn removed_inputs_are_unknown_on_all_boards() {
    let mut pair = pair_with_pump(plain_output());
    // Both conditions are true until their devices are removed.
    // The first becomes true below 20 degrees, and stays true until the sensor reaches 21.
    pair.allow_only_while("shed/pump", "shed/temp below 20 until 21");
    pair.allow_only_while("hall/lamp", "shed/float off");
    pair.command(SHED, "pump", "on");
    pair.command(HALL, "lamp", "on");

    pair.reload_to_remove("temp");
    assert!(!pair.is_on("pump"));

    pair.reload_to_remove("float");
    assert!(!pair.is_on("lamp"));
}

#[test]
fn new_level_of_a_redefined_input_is_not_a_press() {
    let mut pair = pair_with_pump(plain_output());
    pair.wire("shed/pump", "shed/float", "toggle");
    pair.wire("hall/lamp", "shed/float", "toggle");

    // The input reads "on" with its new definition, but its driver has reported no edge.
    pair.hardware.levels.insert("float".into(), true);
    pair.reload_to_define("float", INPUT);

    assert!(!pair.is_on_after("pump", secs(5)));
    assert!(!pair.is_on("lamp"));
}

/// Without a quorum, the board cannot update the limit's key, so it must track the names itself.
#[test]
fn limit_follows_repeated_renames_without_a_quorum() {
    let mut pair = pair_with_pump(plain_output());
    pair.allow_only_while("shed/pump", "shed/float off");
    pair.command(SHED, "pump", "on");
    pair.disconnect(SHED);

    // Rename the limit's input.
    pair.reload_to_rename("float", "dry");
    assert!(pair.is_on("pump"));

    // Rename the limit's output twice.
    pair.reload_to_rename("pump", "sump");
    pair.reload_to_rename("sump", "drain");
    // A rename has switched the output off.
    pair.command(SHED, "drain", "on");
    assert!(pair.is_on("drain"));

    pair.set_input(SHED, "dry", Level::ON);
    // The limit still applies, although both of its devices have new names.
    assert!(!pair.is_on("drain"));
}

#[test]
fn removed_counter_returns_with_its_count_after_a_power_cut() {
    let mut pair = pair_with_pump(plain_output());
    pair.reload_to_define("gas", counter_role());
    for _ in 0..3 {
        pair.set_input(SHED, "gas", Level::ON);
        pair.set_input(SHED, "gas", Level::OFF);
    }

    pair.reload_to_remove("gas");
    pair.power_cycle(SHED);
    pair.reload_to_define("gas", counter_role());

    assert_eq!(pair.report("shed/gas").state, "3");
}
