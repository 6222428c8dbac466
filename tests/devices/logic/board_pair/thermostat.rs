//! A thermostat: a threshold switches a heater in the shed by a temperature sensor in the hall.
//!
//! `below 20 until 21` switches on below 20 degrees, and off again at 21 degrees. A command that
//! contradicts the threshold is an *override*. Some tests also apply to schedules.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. `put` writes a key below `devices/`, and `on_count` is how often
//! an output has gone on. Thresholds and schedules are both *automations*. `setup` makes the sensor
//! retry a failed read twice, two seconds apart. The expected texts are in `thermostat.golden`.

use std::time::Duration;

use solder_device_logic::OutputRules;
use solder_device_logic::controller::{Role, SensorSpec};
use test_support::golden;

use super::{BoardPair, HALL, SHED, sensor_spec};
use crate::store::{delete_op, put_op};
use crate::time::{HOUR, secs};

const THRESHOLD: &str = "shed/heater/wire/hall/temp";
const SCHEDULE: &str = "shed/heater/schedule";
const READ_INTERVAL: Duration = secs(10);

/// The keys and values of a threshold and a schedule that both want the heater on at the start.
const ACTIVE_AUTOMATIONS: [(&str, &str); 2] =
    [(THRESHOLD, "below 30 until 31"), (SCHEDULE, "11:00 to 13:00")];

/// It is noon, and 22 degrees. The shed's heater and fan have these settings.
fn setup(rules: OutputRules) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(HALL, "temp", Role::Sensor(SensorSpec { retries: 2, ..sensor_spec(READ_INTERVAL) }));
    pair.add(SHED, "heater", Role::Output(rules.clone()));
    pair.add(SHED, "fan", Role::Output(rules));
    pair.set_reading("temp", 22.0);
    pair.start_both();
    pair
}

/// Changes the temperature, and returns whether the heater is on after the next reading.
fn heats_at(pair: &mut BoardPair, degrees: f64) -> bool {
    pair.set_reading("temp", degrees);
    pair.is_on_after("heater", READ_INTERVAL)
}

/// Returns what the heater's report says about the automation with this source.
fn heater_note_about(pair: &BoardPair, source: &str) -> String {
    pair.report("shed/heater").progress[source].note.clone()
}

#[test]
fn switches_exactly_at_its_bounds_and_keeps_its_state_when_edited() {
    let mut pair = setup(OutputRules::default());
    pair.put(THRESHOLD, "below 20 until 21");

    assert!(!heats_at(&mut pair, 20.0));
    assert!(heats_at(&mut pair, 19.9));
    assert!(heats_at(&mut pair, 20.9));
    assert!(!heats_at(&mut pair, 21.0));
    assert!(!heats_at(&mut pair, 20.5));
    assert!(heats_at(&mut pair, 19.0));

    let report = pair.report("shed/heater");
    golden::assert_message("cause", &report.by);
    assert_eq!(report.progress["hall/temp"].until, "21");

    // An edit between the two bounds does not interrupt the heater.
    assert!(heats_at(&mut pair, 20.5));
    pair.put(THRESHOLD, "below 20 until 22");
    assert!(heats_at(&mut pair, 21.5));
    // The heater has gone on at 19.9 and at 19.0 degrees, but not again for the edit.
    assert_eq!(pair.on_count("heater"), 2);
}

#[test]
fn threshold_can_be_renamed_reversed_and_removed() {
    let mut pair = setup(OutputRules::default());
    pair.put(THRESHOLD, "below 20 until 22");
    assert!(heats_at(&mut pair, 19.0));
    assert!(heats_at(&mut pair, 20.5));

    // Renaming the sensor moves the key in one transaction. That does not interrupt the heater.
    let renamed = "shed/heater/wire/attic/temp";
    // No board `attic` runs here, so the test writes the sensor's report itself.
    pair.put("attic/temp/info", r#"{"state":"20.5"}"#);
    pair.store.write(vec![
        delete_op(&format!("devices/{THRESHOLD}")),
        put_op(&format!("devices/{renamed}"), "below 20 until 22"),
    ]);
    pair.run_until_idle();
    assert!(heats_at(&mut pair, 20.5));
    assert_eq!(pair.on_count("heater"), 1);

    // A reversed threshold starts again, and the value has never been above 25.
    pair.put(renamed, "above 25 until 18");
    assert!(!pair.is_on("heater"));

    // Of two thresholds, the last change decides. When that one is removed, the other takes over
    // as it does after a command.
    pair.put(THRESHOLD, "below 30 until 31");
    pair.put(renamed, "above 26 until 18");
    assert!(!heats_at(&mut pair, 20.5));
    pair.delete(renamed);
    assert!(!pair.is_on("heater"));
    assert!(pair.is_on_after("heater", secs(3600)));
}

#[test]
fn reports_an_override_after_a_restart_and_after_a_sensor_failure() {
    let mut pair = setup(OutputRules::default());
    pair.put(SCHEDULE, "11:00 to 13:00");
    pair.command(SHED, "heater", "off");
    pair.wait(secs(1));

    pair.stop(SHED);
    pair.start(SHED);
    assert!(!heats_at(&mut pair, 22.0));
    golden::assert_message("restart", &heater_note_about(&pair, "schedule"));

    pair.put(THRESHOLD, "below 20 until 21");
    pair.command(SHED, "heater", "on");
    pair.break_sensor("temp");
    pair.wait(secs(60));
    golden::assert_message("sensor failure", &heater_note_about(&pair, "hall/temp"));
}

#[test]
fn output_is_off_while_its_automation_is_paused_or_invalid() {
    for (key, value) in ACTIVE_AUTOMATIONS {
        for inactive_value in [&format!("paused {value}"), "nonsense"] {
            let mut pair = setup(OutputRules::default());
            pair.put(key, value);
            assert!(heats_at(&mut pair, 22.0));

            pair.put(key, inactive_value);
            assert!(!pair.is_on("heater"), "{key} = {inactive_value}");

            pair.put(key, value);
            assert!(heats_at(&mut pair, 22.0), "{key} after {inactive_value}");

            pair.delete(key);
            assert!(!pair.is_on("heater"));
        }
    }
}

#[test]
fn automated_output_is_off_while_solder_is_not_running() {
    for (key, value) in ACTIVE_AUTOMATIONS {
        for is_crash in [false, true] {
            let mut pair = setup(OutputRules::default());
            pair.put(key, value);
            assert!(heats_at(&mut pair, 22.0));

            if is_crash {
                pair.crash(SHED);
            } else {
                pair.stop(SHED);
            }
            assert!(!pair.is_on("heater"), "{key}, crash: {is_crash}");

            pair.start(SHED);
            assert!(heats_at(&mut pair, 22.0), "{key}, crash: {is_crash}");

            pair.delete(key);
            assert!(!pair.is_on("heater"));
        }
    }
}

#[test]
fn sensor_fails_only_after_its_retries() {
    let mut pair = setup(OutputRules::default());
    pair.put(THRESHOLD, "below 20 until 21");
    // The fan turns on only if the sensor counts as failed, which makes its value unknown.
    pair.put("shed/fan/wire/hall/temp", "above 30 until 29 if-unknown on");
    assert!(heats_at(&mut pair, 19.0));

    // The sensor recovers before it has used up its two retries.
    pair.break_sensor("temp");
    // The next read fails after ten seconds, and the first retry two seconds later.
    pair.wait(secs(12));
    assert!(heats_at(&mut pair, 19.0));
    assert_eq!(pair.on_count("heater"), 1);
    assert_eq!(pair.on_count("fan"), 0);

    // This time, both retries fail too.
    pair.break_sensor("temp");
    // Ten seconds until the next read, and two more for each retry.
    pair.wait(secs(14));
    assert!(!pair.is_on("heater"));
    assert!(pair.is_on("fan"));
    golden::assert_message("note", &heater_note_about(&pair, "hall/temp"));
}

#[test]
fn timed_override_lasts_for_its_whole_time_and_then_returns_control() {
    let mut pair = setup(OutputRules::default());
    pair.put(THRESHOLD, "below 20 until 21");

    // A plain `on` or `off` would end after an hour.
    heats_at(&mut pair, 22.0);
    pair.command(SHED, "heater", "on for 3h");
    assert!(pair.is_on_after("heater", 3 * HOUR - secs(1)));
    golden::assert_message("on", &heater_note_about(&pair, "hall/temp"));
    assert!(!pair.is_on_after("heater", secs(1)));

    heats_at(&mut pair, 19.0);
    pair.command(SHED, "heater", "off for 3h");
    assert!(!pair.is_on_after("heater", 3 * HOUR - secs(1)));
    golden::assert_message("off", &heater_note_about(&pair, "hall/temp"));
    assert!(pair.is_on_after("heater", secs(1)));

    // If the threshold also wants the heater on, it takes over without a gap.
    let on_count = pair.on_count("heater");
    pair.command(SHED, "heater", "on for 1m");
    assert!(pair.is_on_after("heater", secs(120)));
    assert_eq!(pair.on_count("heater"), on_count);
    assert!(!heats_at(&mut pair, 21.0));
}

#[test]
fn remote_sensor_becomes_unknown_while_the_store_cannot_be_read() {
    let mut pair = setup(OutputRules::default());
    pair.put(THRESHOLD, "below 20 until 21");
    assert!(heats_at(&mut pair, 19.0));

    // The shed keeps its quorum, but it cannot see that the hall is offline.
    pair.cut_power(HALL);
    pair.boards[SHED].gets_no_snapshot = true;
    pair.with_controller(SHED, |controller, _| controller.watch_lost());

    // After one lease TTL without a watch, the hall's reading may have expired unnoticed.
    assert!(!pair.is_on_after("heater", BoardPair::LEASE_TTL));
}

/// `longest_on` is a safety setting that switches the heater off after ten minutes.
#[test]
fn automation_does_not_undo_an_expired_longest_on() {
    for (key, value) in [(THRESHOLD, "below 30 until 31"), (SCHEDULE, "11:00 to 23:00")] {
        let mut pair = setup(OutputRules { longest_on: Some(secs(600)), ..OutputRules::default() });
        pair.put(key, value);
        assert!(heats_at(&mut pair, 22.0), "{key}");

        // Neither time, nor a new reading, nor a restart switches the heater on again.
        pair.wait(2 * HOUR);
        heats_at(&mut pair, 23.0);
        pair.power_cycle(SHED);
        assert!(!heats_at(&mut pair, 22.0), "{key}");
        assert_eq!(pair.on_count("heater"), 1, "{key}");
        for (source, progress) in pair.report("shed/heater").progress.iter() {
            golden::assert_message(source, &progress.note);
        }

        // The automation does not take over from a timed command either.
        pair.command(SHED, "heater", "on for 1m");
        assert!(!pair.is_on_after("heater", secs(61)), "{key}");

        // It acts again once it has wanted "off": at 31 degrees, or during the night.
        heats_at(&mut pair, 31.0);
        pair.wait(21 * HOUR - secs(60));
        assert!(heats_at(&mut pair, 22.0), "{key}");
        // The first run, the timed command, and this run.
        assert_eq!(pair.on_count("heater"), 3, "{key}");
    }
}
