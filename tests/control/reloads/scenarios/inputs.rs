//! Config reloads that remove, redefine or rename an input, a sensor or a counter.
//!
//! `reload_with`, `reload_without` and `reload_renamed` are whole reloads of the shed's config. A
//! *limit* keeps an output off unless its condition is known to be true.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards in virtual time. After
//! `setup(pump)`, the shed has the output `pump`, the input `float` (off) and the sensor `temp` (15
//! degrees). The hall has the output `lamp` and the input `switch` (off). `put` writes a key below
//! `devices/`. The key `OUTPUT/wire/INPUT` with the value `toggle` switches the output at each
//! press of the input.

use solder_control::device::Level;

use super::setup;
use crate::board_pair::{HALL, INPUT, SHED, plain_output};
use crate::reloads::counter_role;
use crate::time::secs;

#[test]
fn removed_inputs_are_unknown_on_all_boards() {
    let mut pair = setup(plain_output());
    // Both conditions are true until their devices are removed.
    // The first becomes true below 20 degrees, and stays true until the sensor reaches 21.
    pair.put("shed/pump/limit", "shed/temp below 20 until 21");
    pair.put("hall/lamp/limit", "shed/float off");
    pair.command(SHED, "pump", "on");
    pair.command(HALL, "lamp", "on");

    pair.reload_without("temp");
    assert!(!pair.is_on("pump"));

    pair.reload_without("float");
    assert!(!pair.is_on("lamp"));
}

#[test]
fn new_level_of_a_redefined_input_is_not_a_press() {
    let mut pair = setup(plain_output());
    pair.put("shed/pump/wire/shed/float", "toggle");
    pair.put("hall/lamp/wire/shed/float", "toggle");

    // The input reads "on" with its new definition, but its driver has reported no edge.
    pair.hardware.levels.insert("float".into(), true);
    pair.reload_with("float", INPUT);

    assert!(!pair.is_on_after("pump", secs(5)));
    assert!(!pair.is_on("lamp"));
}

/// Without a quorum, the board cannot update the limit's key, so it must track the names itself.
#[test]
fn limit_follows_repeated_renames_without_a_quorum() {
    let mut pair = setup(plain_output());
    pair.put("shed/pump/limit", "shed/float off");
    pair.command(SHED, "pump", "on");
    pair.disconnect(SHED);

    // Rename the limit's input.
    // `reload_renamed` passes the old and the new name to the controller.
    pair.reload_renamed("float", "dry");
    assert!(pair.is_on("pump"));

    // Rename the limit's output twice.
    pair.reload_renamed("pump", "sump");
    pair.reload_renamed("sump", "drain");
    // A rename has switched the output off.
    pair.command(SHED, "drain", "on");
    assert!(pair.is_on("drain"));

    pair.set_input(SHED, "dry", Level::ON);
    // The limit still applies, although both of its devices have new names.
    assert!(!pair.is_on("drain"));
}

#[test]
fn removed_counter_returns_with_its_count_after_a_power_cut() {
    let mut pair = setup(plain_output());
    pair.reload_with("gas", counter_role());
    for _ in 0..3 {
        pair.set_input(SHED, "gas", Level::ON);
        pair.set_input(SHED, "gas", Level::OFF);
    }

    pair.reload_without("gas");
    pair.power_cycle(SHED);
    pair.reload_with("gas", counter_role());

    assert_eq!(pair.report("shed/gas").state, "3");
}
