//! How long each consumer relies on the value of a board that has fallen silent.

use solder_device_logic::{Failure, Level};

use super::{BoardPair, HALL, INPUT, SHED, plain_output};
use crate::time::secs;

/// It makes no difference which of the two boards has the problem.
const OUTAGES: [fn(&mut BoardPair); 3] =
    [|pair| pair.cut_power(HALL), |pair| pair.disconnect(HALL), |pair| pair.disconnect(SHED)];

/// The shed's pump has this key, which reads the hall's float switch. That switch is on.
fn setup(key: &str, value: &str) -> BoardPair {
    let mut pair = BoardPair::with_real_timeouts();
    pair.add(HALL, "wet", INPUT);
    pair.add(SHED, "button", INPUT);
    pair.add(SHED, "pump", plain_output());
    pair.start_both();

    pair.set_input(HALL, "wet", Level::ON);
    pair.put(&format!("shed/pump/{key}"), value);
    pair.wait(secs(100));
    pair
}

#[test]
fn limit_outlasts_a_gap_but_trips_within_fifteen_seconds() {
    for outage in OUTAGES {
        let mut pair = setup("limit", "while hall/wet on");
        pair.command(SHED, "pump", "on");

        outage(&mut pair);
        assert!(pair.is_on_after("pump", secs(12)));
        assert!(!pair.is_on_after("pump", secs(3)));
    }
}

#[test]
fn limit_rejects_a_start_before_it_trips() {
    for outage in OUTAGES {
        let mut pair = setup("limit", "while hall/wet on");
        outage(&mut pair);
        pair.wait(secs(8));

        let Failure::Limited { state, .. } = pair.failing_command(SHED, "pump", "on") else {
            panic!("the limit has not rejected the command");
        };
        assert_eq!(state, "hall/wet is out of date");
    }
}

#[test]
fn rule_keeps_its_output_on_for_a_minute() {
    for outage in OUTAGES {
        let mut pair = setup("wire/hall/wet", "follow if-unknown off");
        outage(&mut pair);
        assert!(pair.is_on_after("pump", secs(58)));
        assert!(!pair.is_on_after("pump", secs(2)));
    }
}

#[test]
fn old_condition_switches_nothing_on() {
    for trigger in ["follow", "hold 5m", "toggle", "set on"] {
        let mut pair = setup("wire/shed/button", &format!("{trigger} while hall/wet on"));
        pair.cut_power(HALL);
        pair.wait(secs(9));

        pair.set_input(SHED, "button", Level::ON);
        pair.wait(secs(100));
        assert_eq!(pair.on_count("pump"), 0, "{trigger}");
    }
}

#[test]
fn end_of_an_override_waits_for_a_current_value_and_reports_that() {
    for (command, wait, reason) in
        [("off for 20s", secs(30), "out of date"), ("off for 90s", secs(100), "unknown")]
    {
        let mut pair = setup("wire/hall/wet", "follow");
        pair.command(SHED, "pump", command);
        pair.disconnect(HALL);

        assert!(!pair.is_on_after("pump", wait), "{command}");
        let note = &pair.report("shed/pump").progress["hall/wet"].note;
        assert_eq!(*note, format!("hall/wet is {reason}"));

        pair.connect(HALL);
        assert!(pair.is_on_after("pump", secs(2)), "{command}");
    }
}
