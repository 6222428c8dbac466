//! A command from another board crosses a command that is given on the output's own board. The
//! client of the first may have given it up for the second, so the first is dropped as late.

use solder_base::types::txn::put;
use solder_device_logic::Action;

use super::{BoardPair, HALL, plain_output};
use crate::time::secs;

fn setup() -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(HALL, "pump", plain_output());
    pair.start_both();
    pair
}

/// Stores "on" as another board's gateway does. The hall does not see it yet.
fn store_remote_on(pair: &mut BoardPair) {
    let lease = pair.store.grant_or_renew_lease(pair.now, None, secs(20)).unwrap();
    pair.store.write(vec![put("devices/hall/pump/set".into(), "on", lease)]);
}

#[test]
fn a_command_that_was_stored_before_a_local_command_is_dropped() {
    let mut pair = setup();

    store_remote_on(&mut pair);
    pair.command(HALL, "pump", "off");
    assert_eq!(pair.on_count("pump"), 0);

    // A client that still waits sends it again.
    store_remote_on(&mut pair);
    pair.run_until_idle();
    assert!(pair.is_on("pump"));
}

#[test]
fn a_command_that_was_being_claimed_during_a_local_command_is_dropped() {
    let mut pair = setup();

    store_remote_on(&mut pair);
    pair.deliver_changes(HALL);
    pair.with_controller(HALL, |controller, now| {
        assert!(controller.is_claiming("pump"));
        controller.command(now, "pump", Action::parse("off").unwrap(), "a test", 1).unwrap();
    });

    assert_eq!(pair.on_count("pump"), 0);
}
