//! Automations, gestures and counters on two boards. These cover what the simulated year does not
//! generate.

use solder_control::device::controller::{CounterSpec, Role};
use solder_control::device::{Bias, Failsafe, Interlock, Level, OutputRules};

use super::pair::{HALL, LEASE_TTL, Pair, SHED, calendar, sensor, unix_s};
use super::world::{ms, s};

const THERMOSTAT: &str = "shed/heater/wire/hall/temp";
const HOUR: std::time::Duration = s(3600);

/// The hall has the inputs, and the shed has the outputs. It is noon on a Monday, and 22 degrees.
fn pair(rules: OutputRules) -> Pair {
    let counter = CounterSpec { unit: "L".into(), scale: 0.5, offset: 100.0, interval: s(60) };
    let devices = vec![
        (HALL, "temp", sensor(s(10), 2)),
        (HALL, "button", Role::Input(Bias::AsIs)),
        (HALL, "meter", Role::Counter(counter)),
        (HALL, "chime", Role::Output(OutputRules::default())),
        (SHED, "heater", Role::Output(rules.clone())),
        (SHED, "fan", Role::Output(rules)),
    ];
    let mut pair = Pair::new(calendar("UTC0", ""), unix_s("2026-01-05T12:00Z"), devices);
    pair.values.insert("temp".into(), 22.0);
    pair.start(HALL);
    pair.start(SHED);
    pair
}

impl Pair {
    /// Returns whether the heater is on after the next reading.
    fn heats_at(&mut self, degrees: f64) -> bool {
        self.values.insert("temp".into(), degrees);
        self.wait(s(10));
        self.is_on("heater")
    }

    fn note(&self, source: &str) -> String {
        self.report("shed/heater").progress[source].note.clone()
    }

    fn hold_button(&mut self, held_ms: u64, pause_ms: u64) {
        for (is_on, time) in [(true, held_ms), (false, pause_ms)] {
            self.set_input(HALL, "button", is_on);
            self.wait(ms(time));
        }
    }

    fn pulse_meter(&mut self, pulses: u32) {
        for edge in 0..2 * pulses {
            self.set_input(HALL, "meter", edge % 2 == 0);
            self.wait(ms(5));
        }
    }
}

#[test]
fn a_threshold_switches_exactly_at_its_limits_and_names_its_cause() {
    let mut pair = pair(OutputRules::default());
    pair.put(THERMOSTAT, "below 20 until 21");
    assert_eq!(
        [20.0, 19.9, 20.9, 21.0, 20.5, 19.0].map(|at| pair.heats_at(at)),
        [false, true, true, false, false, true]
    );
    let report = pair.report("shed/heater");
    assert_eq!(
        (&*report.by, &*report.progress["hall/temp"].until),
        ("threshold on hall/temp", "21")
    );
    assert!(pair.heats_at(20.5));
    pair.put(THERMOSTAT, "below 20 until 22");
    assert!(pair.heats_at(21.5), "an edit keeps the hysteresis");
    assert_eq!(pair.starts["heater"], 2);
}

#[test]
fn thresholds_are_renamed_reversed_and_removed() {
    let mut pair = pair(OutputRules::default());
    pair.put(THERMOSTAT, "below 20 until 22");
    assert!(pair.heats_at(19.0) && pair.heats_at(20.5));
    let renamed = "shed/heater/wire/attic/temp";
    pair.put("attic/temp/info", r#"{"state":"20.5"}"#);
    pair.move_key(THERMOSTAT, renamed);
    assert!(pair.heats_at(20.5) && pair.starts["heater"] == 1);
    pair.put(renamed, "above 25 until 18");
    assert!(!pair.is_on("heater"), "the value has never been above 25");
    pair.put(THERMOSTAT, "below 30 until 31");
    pair.put(renamed, "above 26 until 18");
    assert!(!pair.heats_at(20.5));
    pair.delete(renamed);
    assert!(pair.is_on("heater"), "the remaining threshold takes over");
}

#[test]
fn an_override_is_named_after_a_restart_and_a_sensor_failure() {
    let mut pair = pair(OutputRules::default());
    pair.put("shed/heater/schedule", "11:00 to 13:00");
    pair.command(SHED, "heater", "off");
    pair.wait(s(1));
    pair.stop(SHED);
    pair.start(SHED);
    assert_eq!((pair.heats_at(22.0), &*pair.note("schedule")), (false, "overridden by a test"));
    pair.put(THERMOSTAT, "below 20 until 21");
    pair.command(SHED, "heater", "on");
    pair.values.clear();
    pair.wait(s(60));
    assert_eq!(pair.note("hall/temp"), "overridden by a test");
}

#[test]
fn an_output_goes_off_when_its_automation_no_longer_runs() {
    let ends: [fn(&mut Pair, &str, &str); 4] = [
        |pair, key, value| pair.put(key, &format!("paused {value}")),
        |pair, key, _| pair.put(key, "nonsense"),
        |pair, _, _| pair.stop(SHED),
        |pair, _, _| pair.crash(SHED),
    ];
    for (key, value) in
        [(THERMOSTAT, "below 30 until 31"), ("shed/heater/schedule", "11:00 to 13:00")]
    {
        for (number, end) in ends.iter().enumerate() {
            let mut pair = pair(OutputRules::default());
            pair.put(key, value);
            assert!(pair.heats_at(22.0));
            end(&mut pair, key, value);
            assert!(!pair.is_on("heater"), "{value}: {number}");
            if number < 2 {
                pair.put(key, value)
            } else {
                pair.start(SHED)
            }
            assert!(pair.heats_at(22.0), "{value}: {number}");
            pair.delete(key);
            assert!(!pair.is_on("heater"));
        }
    }
}

#[test]
fn a_few_missed_reads_are_no_failure() {
    let mut pair = pair(OutputRules::default());
    pair.put(THERMOSTAT, "below 20 until 21");
    pair.put("shed/fan/wire/hall/temp", "above 30 until 29 if-unknown on");
    assert!(pair.heats_at(19.0));
    pair.values.clear();
    pair.wait(s(12));
    assert!(pair.heats_at(19.0) && pair.starts["heater"] == 1 && pair.starts["fan"] == 0);
    pair.values.clear();
    pair.wait(s(14));
    assert!(!pair.is_on("heater") && pair.is_on("fan"));
    assert_eq!(pair.note("hall/temp"), "hall/temp is unknown");
}

#[test]
fn a_timed_command_outlasts_the_hour_and_then_hands_back() {
    let mut pair = pair(OutputRules::default());
    pair.put(THERMOSTAT, "below 20 until 21");
    for (degrees, command, is_on) in [(22.0, "on for 3h", true), (19.0, "off for 3h", false)] {
        pair.heats_at(degrees);
        pair.command(SHED, "heater", command);
        pair.wait(3 * HOUR - s(1));
        assert_eq!(
            (pair.is_on("heater"), &*pair.note("hall/temp")),
            (is_on, "overridden by a test")
        );
        pair.wait(s(1));
        assert_eq!(pair.is_on("heater"), !is_on, "{command}");
    }
    let starts = pair.starts["heater"];
    pair.command(SHED, "heater", "on for 1m");
    pair.wait(s(120));
    assert!(pair.is_on("heater") && pair.starts["heater"] == starts, "it stays on without a gap");
    assert!(!pair.heats_at(21.0));
}

#[test]
fn a_hold_wire_hands_back_to_the_schedule() {
    let mut pair = pair(OutputRules::default());
    pair.put("shed/heater/schedule", "11:00 to 13:00");
    pair.put("shed/heater/wire/hall/button", "hold 30s");
    pair.hold_button(100, 60_000);
    assert!(pair.is_on("heater") && pair.starts["heater"] == 1);
    pair.wait(HOUR);
    pair.hold_button(100, 60_000);
    assert!(!pair.is_on("heater") && pair.starts["heater"] == 2);
}

#[test]
fn a_sensor_is_unknown_while_the_keys_cannot_be_read() {
    let mut pair = pair(OutputRules::default());
    pair.put(THERMOSTAT, "below 20 until 21");
    assert!(pair.heats_at(19.0));
    pair.cut_power(HALL);
    pair.lose_keys(SHED);
    pair.wait(LEASE_TTL);
    assert!(!pair.is_on("heater"));
}

#[test]
fn longest_on_is_not_undone_by_automations() {
    for (key, value) in
        [(THERMOSTAT, "below 30 until 31"), ("shed/heater/schedule", "11:00 to 23:00")]
    {
        let mut pair = pair(OutputRules { longest_on: Some(s(600)), ..OutputRules::default() });
        pair.put(key, value);
        assert!(pair.heats_at(22.0), "{value}: a new automation applies immediately");
        pair.wait(2 * HOUR);
        pair.heats_at(23.0);
        pair.cut_power(SHED);
        pair.start(SHED);
        assert!(!pair.heats_at(22.0) && pair.starts["heater"] == 1, "{value}");
        let progress = pair.report("shed/heater").progress;
        assert!(progress.values().all(|one| one.note.contains("safety settings")), "{progress:?}");
        pair.command(SHED, "heater", "on for 1m");
        pair.wait(s(61));
        assert!(!pair.is_on("heater"), "{value}");
        pair.heats_at(31.0);
        pair.wait(21 * HOUR - s(60));
        assert!(
            pair.heats_at(22.0) && pair.starts["heater"] == 3,
            "{value}: the next change counts"
        );
    }
}

#[test]
fn a_schedule_does_not_end_a_failsafe() {
    let failsafe = Some(Failsafe { level: Level::OFF, after: Some(s(30)) });
    let mut pair = pair(OutputRules { failsafe, ..OutputRules::default() });
    pair.put("shed/heater/schedule", "12:10 to 14:00");
    pair.connect(SHED, false);
    pair.wait(HOUR);
    assert_eq!(pair.starts["heater"], 0);
    pair.connect(SHED, true);
    pair.wait(s(31));
    assert!(pair.is_on("heater"));
}

#[test]
fn a_schedule_pulses_only_on_time() {
    let mut pair = pair(OutputRules { pulse: Some(ms(500)), ..OutputRules::default() });
    pair.put(
        "shed/heater/schedule",
        "11:00 to 12:30; 13:00 to 13:30; 14:00 to 14:30; 15:00 to 15:30",
    );
    pair.wait(HOUR + s(60));
    assert_eq!(pair.starts["heater"], 1);
    pair.cut_power(SHED);
    pair.wait(HOUR);
    pair.start(SHED);
    pair.clock_s = pair.clock_s.map(|clock_s| clock_s + 3600);
    pair.settle();
    assert_eq!(pair.starts["heater"], 1, "neither a restart nor a jump of the clock pulses");
}

#[test]
fn the_later_of_two_interlocked_schedules_wins() {
    let interlock = Some(Interlock { group: "air".into(), pause: s(1) });
    let mut pair = pair(OutputRules { interlock, ..OutputRules::default() });
    pair.put("shed/heater/schedule", "12:10 to 14:00");
    pair.put("shed/fan/schedule", "12:30 to 14:00");
    pair.wait(HOUR);
    assert_eq!((pair.starts["heater"], pair.is_on("heater"), pair.is_on("fan")), (1, false, true));
}

#[test]
fn conditions_that_chase_each_other_are_throttled() {
    let mut pair = pair(OutputRules::default());
    pair.put("shed/heater/schedule", "00:00 to 24:00 while shed/fan off");
    pair.put("shed/fan/schedule", "00:00 to 24:00 while shed/heater on");
    pair.wait(s(60));
    assert!((20..=110).contains(&pair.starts["heater"]), "{:?}", pair.starts);
}

#[test]
fn a_schedule_without_clock_or_location_says_why_it_is_off() {
    let mut pair = pair(OutputRules::default());
    pair.put("shed/heater/schedule", "sunrise to sunset");
    assert!(!pair.heats_at(22.0) && pair.note("schedule").contains("location"));
    pair.calendar = calendar("UTC0", "0, 0");
    pair.put("shed/heater/schedule", "22:00 to sunset");
    assert!(!pair.heats_at(22.0) && pair.note("schedule").contains("no window opens"));
    pair.clock_s = None;
    pair.put("shed/heater/schedule", "00:00 to 24:00");
    assert!(!pair.heats_at(22.0) && pair.note("schedule").contains("clock"));
    pair.command(SHED, "heater", "on");
    pair.wait(5 * HOUR);
    assert!(pair.is_on("heater"), "commands still work");
}

#[test]
fn each_gesture_toggles_only_its_own_output() {
    let mut pair = pair(OutputRules::default());
    for (output, gesture) in
        [("hall/chime", "short"), ("shed/heater", "long"), ("shed/fan", "double")]
    {
        pair.put(&format!("{output}/wire/hall/button"), &format!("toggle on {gesture}-press"));
    }
    for (presses, expected) in [
        (&[(100, 1000)][..], [true, false, false]),
        (&[(3000, 1000)], [true, true, false]),
        (&[(60, 60), (60, 1000)], [true, true, true]),
        (&[(790, 410), (100, 1000)], [true, true, true]),
        (&[(100, 390), (2000, 1000)], [true, true, false]),
    ] {
        presses.iter().for_each(|(held_ms, pause_ms)| pair.hold_button(*held_ms, *pause_ms));
        assert_eq!(
            ["chime", "heater", "fan"].map(|output| pair.is_on(output)),
            expected,
            "{presses:?}"
        );
    }
    pair.connect(HALL, false);
    pair.hold_button(1000, 20_000);
    pair.connect(HALL, true);
    pair.wait(s(5));
    assert!(pair.is_on("heater"), "a late gesture is dropped");
}

#[test]
fn a_rocker_toggles_on_both_edges_but_not_at_a_restart() {
    let mut pair = pair(OutputRules::default());
    pair.put("shed/heater/wire/hall/button", "toggle on change");
    let mut expected = false;
    for is_on in [true, false, true, false, true] {
        pair.set_input(HALL, "button", is_on);
        for at in [HALL, SHED] {
            pair.wait(s(1));
            pair.cut_power(at);
            pair.start(at);
        }
        expected = !expected;
        assert_eq!(pair.heats_at(22.0), expected);
    }
}

#[test]
fn a_counter_is_written_once_a_minute_and_survives_restarts() {
    let mut pair = pair(OutputRules::default());
    let (before, state) = (pair.store.history.len(), |pair: &Pair| pair.report("hall/meter").state);
    pair.pulse_meter(30_000);
    assert!(pair.store.history.len() - before <= 6 && pair.boards[HALL].durable_writes == 0);
    pair.wait(s(60));
    assert_eq!(state(&pair), "15100");
    // The contact is closed during the restart, which is no new pulse.
    pair.pulse_meter(9);
    pair.set_input(HALL, "meter", true);
    pair.wait(s(1));
    pair.crash(HALL);
    pair.start(HALL);
    assert_eq!(state(&pair), "15105");
    pair.set_input(HALL, "meter", false);
    pair.connect(HALL, false);
    pair.pulse_meter(18_000);
    assert!(
        (3..=4).contains(&pair.boards[HALL].durable_writes),
        "{}",
        pair.boards[HALL].durable_writes
    );
    pair.stop(HALL);
    pair.cut_power(HALL);
    pair.start(HALL);
    assert_eq!(state(&pair), "24105");
}

#[test]
fn an_idle_board_with_twenty_automations_neither_writes_nor_wakes() {
    let names = Vec::from_iter((0..10).map(|number| format!("lamp{number}")));
    let mut devices = Vec::from_iter(
        names.iter().map(|name| (SHED, &**name, Role::Output(OutputRules::default()))),
    );
    devices.push((HALL, "temp", sensor(24 * HOUR, 0)));
    let mut pair = Pair::new(calendar("UTC0", "51, 0"), unix_s("2026-01-05T01:00Z"), devices);
    pair.values.insert("temp".into(), 22.0);
    [HALL, SHED].into_iter().for_each(|at| pair.start(at));
    for name in &names {
        pair.put(&format!("shed/{name}/schedule"), "sunset to 23:00");
        pair.put(&format!("shed/{name}/wire/hall/temp"), "below 20 until 21 min-off 5m");
    }
    pair.wait(2 * HOUR);
    let before = (pair.store.history.len(), pair.wakeups, pair.boards[SHED].durable_writes);
    pair.wait(12 * HOUR);
    assert_eq!((pair.store.history.len(), pair.wakeups, pair.boards[SHED].durable_writes), before);
}
