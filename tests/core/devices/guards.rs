//! What the guard file preserves when a power cut leaves a board with an outdated store.

use solder_control::device::OutputRules;
use solder_control::device::controller::Role;

use super::pair::{HALL, Pair, calendar, unix_s};
use super::world::s;

#[test]
fn an_ended_off_override_does_not_return_from_an_outdated_store() {
    for off in ["off keep", "off for 1h"] {
        let devices = vec![(HALL, "heater", Role::Output(OutputRules::default()))];
        let mut pair = Pair::new(calendar("UTC0", ""), unix_s("2026-01-05T12:00Z"), devices);
        pair.start(HALL);
        pair.put("hall/heater/schedule", "11:00 to 14:00");

        pair.command(HALL, "heater", off);
        pair.wait(s(5));
        let outdated = Vec::from_iter(pair.store.rows.values().cloned());
        assert!(!pair.is_on("heater"));

        pair.command(HALL, "heater", "auto");
        pair.wait(s(5));
        assert!(pair.is_on("heater"));

        pair.cut_power(HALL);
        pair.boards[HALL].has_lost_keys = true;
        pair.start_offline(HALL, &outdated);
        pair.wait(s(5));
        assert!(pair.is_on("heater"), "{off:?} has returned");
    }
}
