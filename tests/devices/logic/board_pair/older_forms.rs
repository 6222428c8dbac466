//! Where wires, thresholds and schedules meet commands, pauses and each other.

use solder_device_logic::{Level, OutputRules};

use super::SHED;
use super::named_rules::{runs_at, setup};
use crate::time::secs;

const SCHEDULE: &str = "shed/pump/schedule";
const THRESHOLD: &str = "shed/pump/wire/shed/pool";

#[test]
fn schedule_with_a_false_condition_ends_no_command() {
    for command in ["on", "on for 1h"] {
        let mut pair = setup(OutputRules::default());
        pair.put(SCHEDULE, "12:05 to 12:10 while shed/door on");
        pair.command(SHED, "pump", command);
        assert!(pair.is_on_after("pump", secs(900)), "{command}");
    }
}

#[test]
fn follow_wire_continues_after_a_timer() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/pump/wire/shed/door", "follow");
    pair.set_input(SHED, "door", Level::ON);
    pair.command(SHED, "pump", "on for 1m");
    assert!(pair.is_on_after("pump", secs(90)));

    pair.command(SHED, "pump", "on for 1m");
    pair.stop(SHED);
    pair.start(SHED);
    assert!(pair.is_on_after("pump", secs(1)));

    pair.command(SHED, "pump", "on for 1m");
    pair.power_cycle(SHED);
    assert!(pair.is_on_after("pump", secs(1)));
}

#[test]
fn pausing_or_removing_a_thermostat_does_not_start_its_output() {
    for mode in ["all", "latest"] {
        let mut pair = setup(OutputRules::default());
        pair.put("shed/pump/combine", mode);
        pair.put(SCHEDULE, "11:00 to 18:00");
        pair.put(THRESHOLD, "below 20 until 21");
        assert!(!runs_at(&mut pair, "pool", 30.0));

        pair.put(THRESHOLD, "paused below 20 until 21");
        assert!(!pair.is_on_after("pump", secs(10)), "{mode}");
        pair.delete(THRESHOLD);
        assert!(!pair.is_on_after("pump", secs(10)), "{mode}");
        pair.power_cycle(SHED);
        assert!(!pair.is_on_after("pump", secs(10)), "{mode}");

        pair.command(SHED, "pump", "auto");
        assert!(pair.is_on("pump"), "{mode}");
    }
}

#[test]
fn min_off_of_a_threshold_also_restrains_the_schedule() {
    let mut pair = setup(OutputRules::default());
    pair.put("shed/pump/combine", "any");
    pair.put(THRESHOLD, "below 16 until 17 min-off 5m");
    pair.put(SCHEDULE, "06:00 to 22:00 while shed/pool below 20 until 21");
    pair.wait(secs(300));
    assert!(runs_at(&mut pair, "pool", 19.0));
    assert!(!runs_at(&mut pair, "pool", 22.0));

    assert!(!runs_at(&mut pair, "pool", 19.0));
    assert!(pair.is_on_after("pump", secs(290)));
}
