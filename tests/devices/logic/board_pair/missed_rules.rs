//! What a board tells the device history about a rule that was due, but did not switch its output.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. Its clock starts at noon. `put` writes a key below `devices/`.

use solder_device_logic::Level;
use solder_device_logic::controller::MissReason;

use super::{BoardPair, INPUT, SHED, plain_output};
use crate::time::{HOUR, secs};

const RULE: &str = "shed/valve/rule/water";
const CONDITIONS: &str = "while shed/dry on while 13:00 to 14:00";

fn setup() -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(SHED, "dry", INPUT);
    pair.add(SHED, "button", INPUT);
    pair.add(SHED, "valve", plain_output());
    pair.start_both();
    pair.put(RULE, &format!("on {CONDITIONS}"));
    pair
}

fn reasons(pair: &mut BoardPair) -> Vec<MissReason> {
    let missed = pair.with_controller(SHED, |controller, _| controller.missed_rules("valve"));
    missed.iter().map(|missed| missed.reason.clone()).collect()
}

#[test]
fn false_condition_and_pause_count_only_inside_the_window() {
    for (prefix, reason) in
        [("on", MissReason::Condition("shed/dry on".into())), ("paused on", MissReason::Paused)]
    {
        let mut pair = setup();
        pair.put(RULE, &format!("{prefix} {CONDITIONS}"));
        assert_eq!(reasons(&mut pair), []);

        pair.wait(HOUR);
        assert_eq!(reasons(&mut pair), [reason]);

        pair.wait(HOUR);
        assert_eq!(reasons(&mut pair), []);
    }
}

#[test]
fn outage_has_the_windows_that_opened_after_the_last_run() {
    for end_process in [BoardPair::stop, BoardPair::crash, BoardPair::cut_power] {
        let mut pair = setup();
        pair.wait(3 * HOUR);

        // From 15:00 until 15:00 two days later.
        end_process(&mut pair, SHED);
        pair.wait(48 * HOUR);
        pair.start(SHED);

        let opened = |hours: i64| MissReason::Outage { opened_at_ms: -hours * 3_600_000 };
        assert_eq!(reasons(&mut pair), [opened(26), opened(2)]);

        pair.wait(secs(60));
        end_process(&mut pair, SHED);
        pair.start(SHED);
        assert_eq!(reasons(&mut pair), []);
    }
}

/// The second press ends the override, because it gives the output the level that the rule wants.
#[test]
fn rule_is_not_blamed_for_a_button() {
    let mut pair = setup();
    pair.put("shed/valve/wire/shed/button", "toggle");

    pair.press(SHED, "button");
    pair.press(SHED, "button");

    let report = pair.report("shed/valve");
    assert_eq!((&*report.state, &*report.by), ("off", "wire from shed/button"));
    assert_eq!(pair.store.text("devices/shed/valve/reason"), "wire from shed/button");

    pair.set_input(SHED, "dry", Level::ON);
    pair.wait(2 * HOUR);
    assert_eq!(pair.report("shed/valve").by, "rule water");
}
