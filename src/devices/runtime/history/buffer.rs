//! Buffers the history entries that have not been written yet. This module does no I/O and reads no
//! clock.
//!
//! A sensor gets one *sample* for each 15-minute interval. Any other device, including a set point,
//! gets its entries from a [`DeviceObserver`]. Times are relative to the start of the process,
//! because the board may not know the date yet.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use solder_device_logic::controller::{Changes, MissedRule};
use solder_device_logic::{Report, UNKNOWN};

use super::changes::{EntryLimits, REPETITION_WINDOW_S};
use super::observer::{DeviceObserver, Phase};
use super::{DeviceHistory, StateChange};

/// The entries of one device between two writes: enough for a thermostat with a cycle of three
/// minutes. A flapping device adds about one block of the SD card to each write.
const BUFFERED_MAX: EntryLimits =
    EntryLimits { changes: 40, holds: 10, window: REPETITION_WINDOW_S * 1000 };

/// One day of a sensor. Samples accumulate only while the board's clock is not set.
const SAMPLES_MAX: usize = 96;

/// With more devices than this, the buffer drops the entries of those that were removed.
const DEVICES_MAX: usize = 100;

/// A summary of a sensor's values during 15 minutes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    /// The value at the end of the interval.
    pub last: f64,
    pub low: f64,
    pub high: f64,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum HistoryEvent {
    Sample(Sample),
    Change(StateChange),
}

/// One line of a history file. Its time is in Unix seconds.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct HistoryEntry {
    pub(super) at_s: i64,
    pub(super) device: String,
    pub(super) event: HistoryEvent,
}

/// What the controller knows about the rules that were due.
#[derive(Default)]
pub(super) struct MissedRules {
    /// By output name.
    pub(super) rules: BTreeMap<String, Vec<MissedRule>>,
    /// The time since the start of the controller, from which the times of an outage count.
    pub(super) uptime: Duration,
}

#[derive(Default)]
pub(super) struct HistoryBuffer {
    /// The summary of the current interval for each sensor that has a value.
    sensors: BTreeMap<String, Sample>,
    /// The observer of each other device.
    observers: BTreeMap<String, DeviceObserver>,
    /// The unwritten entries of each device. Their times are milliseconds since the start of this
    /// process, so that they are rounded only once.
    entries: BTreeMap<String, DeviceHistory>,
    has_recorded: bool,
}

impl HistoryBuffer {
    /// Takes the reports that may have changed. A sensor updates its summary, and any other device
    /// gets an entry if it has changed. Reports that only carry an error about an unknown device
    /// name are skipped. Removed devices are forgotten.
    pub(super) fn record(
        &mut self,
        now: Duration,
        reports: &Changes<Report>,
        missed: &MissedRules,
        phase: Phase,
    ) {
        let is_starting = !mem::replace(&mut self.has_recorded, true);
        let controller_start_ms = now.as_millis() as i64 - missed.uptime.as_millis() as i64;

        for (name, report) in &reports.entries {
            let previous_sample = self.sensors.remove(name);
            let observer = self.observers.remove(name);
            if !report.device.exists() {
                continue;
            }

            let is_set_point = report.device.number.is_some_and(|range| range.is_set_point());
            if report.device.is_sensor() && !is_set_point {
                self.record_value(name, report, previous_sample);
                continue;
            }

            let mut observer = observer.unwrap_or_else(|| DeviceObserver::new(is_starting));
            let missed_rules = missed.rules.get(name).map_or(&[][..], Vec::as_slice);
            for (at_ms, hold) in observer.take_outage(missed_rules) {
                self.add_change(controller_start_ms + at_ms, name, hold);
            }
            for (at, change) in observer.observe(now, report, missed_rules, phase) {
                self.add_change(at.as_millis() as i64, name, change);
            }
            self.observers.insert(name.clone(), observer);
        }

        if reports.is_complete {
            self.keep_only(&reports.entries);
        }
    }

    fn keep_only(&mut self, reports: &BTreeMap<String, Report>) {
        self.sensors.retain(|name, _| reports.contains_key(name));
        self.observers.retain(|name, _| reports.contains_key(name));
        if self.entries.len() > DEVICES_MAX {
            self.entries.retain(|name, _| reports.contains_key(name));
        }
    }

    fn record_value(&mut self, name: &str, report: &Report, previous: Option<Sample>) {
        let Ok(value) = report.state.parse::<f64>() else { return };
        if !value.is_finite() {
            return;
        }

        let sample = match previous {
            Some(previous) => previous.including(value),
            None => Sample::starting_at(value),
        };
        self.sensors.insert(name.to_owned(), sample);
    }

    fn add_change(&mut self, at_ms: i64, device: &str, change: StateChange) {
        let changes = &mut self.entries.entry(device.to_owned()).or_default().changes;
        changes.push((at_ms, change));
        BUFFERED_MAX.apply(changes);
    }

    /// Moves entries from old device names to new names. Entries that already have a new name
    /// belong to a different device, and are dropped.
    pub(super) fn rename(&mut self, names: &BTreeMap<String, String>) {
        rename_keys(&mut self.entries, names);
        rename_keys(&mut self.sensors, names);
        rename_keys(&mut self.observers, names);
    }

    pub(super) fn running_sample(&self, device: &str) -> Option<Sample> {
        self.sensors.get(device).copied()
    }

    /// The state in the device's last entry.
    pub(super) fn current_state(&self, device: &str) -> &str {
        self.observers.get(device).map_or(UNKNOWN, DeviceObserver::state)
    }

    /// Ends a 15-minute interval. A sensor that is unreadable at this moment gets no entry for the
    /// interval.
    pub(super) fn end_interval(&mut self, now: Duration) {
        for (name, sample) in &mut self.sensors {
            let samples = &mut self.entries.entry(name.clone()).or_default().samples;
            if samples.len() >= SAMPLES_MAX {
                samples.remove(0);
            }
            samples.push((now.as_millis() as i64, *sample));
            *sample = Sample::starting_at(sample.last);
        }
    }

    /// Removes all entries and converts their times. `started_at` is the Unix time at which this
    /// process started.
    pub(super) fn take(&mut self, started_at: Duration) -> Vec<HistoryEntry> {
        let mut entries = Vec::new();
        for (device, history) in mem::take(&mut self.entries) {
            entries.extend(history.into_entries(&device, |at_ms| unix_s(started_at, at_ms)));
        }
        entries.sort_by_key(|entry| entry.at_s);
        entries
    }

    /// Adds the buffered entries of one device to `history`.
    pub(super) fn copy_into(
        &self,
        device: &str,
        started_at: Duration,
        history: &mut DeviceHistory,
    ) {
        let Some(buffered) = self.entries.get(device) else { return };
        for entry in buffered.clone().into_entries(device, |at_ms| unix_s(started_at, at_ms)) {
            history.add(entry.at_s, entry.event);
        }
    }
}

fn unix_s(started_at: Duration, at_ms: i64) -> i64 {
    (started_at.as_millis() as i64 + at_ms) / 1000
}

fn rename_keys<T>(map: &mut BTreeMap<String, T>, names: &BTreeMap<String, String>) {
    for (name, value) in mem::take(map) {
        if let Some(new_name) = names.get(&name) {
            map.insert(new_name.clone(), value);
        } else if !names.values().any(|new_name| *new_name == name) {
            map.insert(name, value);
        }
    }
}

impl Sample {
    fn starting_at(value: f64) -> Sample {
        Sample { last: value, low: value, high: value }
    }

    fn including(self, value: f64) -> Sample {
        Sample { last: value, low: self.low.min(value), high: self.high.max(value) }
    }
}

#[cfg(test)]
mod tests {
    use solder_device_logic::controller::{MissReason, STARTUP_CAUSE};
    use solder_device_logic::{ListedDevice, UNKNOWN};

    use super::*;

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn report(state: &str, by: &str) -> Report {
        let device = ListedDevice { line: "GPIO17".to_owned(), ..ListedDevice::default() };
        Report { state: state.to_owned(), by: by.to_owned(), device, ..Report::default() }
    }

    fn sensor_report(value: &str) -> Report {
        let mut report = report(value, "");
        report.device.kind = "sensor".to_owned();
        report
    }

    fn reports<const N: usize>(reports: [(&str, Report); N]) -> BTreeMap<String, Report> {
        reports.into_iter().map(|(name, report)| (name.to_owned(), report)).collect()
    }

    fn record(buffer: &mut HistoryBuffer, now: Duration, reports: &BTreeMap<String, Report>) {
        buffer.record(
            now,
            &Changes::complete(reports.clone()),
            &MissedRules::default(),
            Phase::Running,
        );
    }

    /// Formats each change of a device as its time, its state and its cause.
    fn changes_of(buffer: &HistoryBuffer, device: &str) -> Vec<String> {
        let mut history = DeviceHistory::default();
        buffer.copy_into(device, secs(0), &mut history);

        let changes = history.changes.iter();
        changes.map(|(at_s, change)| format!("{at_s} {} {}", change.state, change.by)).collect()
    }

    #[test]
    fn a_sample_has_the_lowest_and_highest_value_of_its_interval() {
        let mut buffer = HistoryBuffer::default();

        for (second, value) in [(0, "21.5"), (100, "20.9"), (200, "22"), (300, "21.6")] {
            record(&mut buffer, secs(second), &reports([("t", sensor_report(value))]));
        }
        buffer.end_interval(secs(900));
        buffer.end_interval(secs(1800));
        record(&mut buffer, secs(1900), &reports([("t", sensor_report(UNKNOWN))]));
        buffer.end_interval(secs(2700));

        let mut history = DeviceHistory::default();
        buffer.copy_into("t", secs(1_000_000), &mut history);
        let expected = [
            (1_000_900, Sample { last: 21.6, low: 20.9, high: 22.0 }),
            (1_001_800, Sample { last: 21.6, low: 21.6, high: 21.6 }),
        ];
        assert_eq!(history.samples, expected, "a sensor that cannot be read has a gap");

        assert_eq!(buffer.take(secs(0)).len(), 2);
        assert!(buffer.take(secs(0)).is_empty());
    }

    #[test]
    fn records_each_change_with_its_cause() {
        let mut buffer = HistoryBuffer::default();

        for (second, state, by) in [
            (0, "off", STARTUP_CAUSE),
            (5, "on", "phone"),
            (6, "on", "phone"),
            (9, "off", "hall/motion"),
        ] {
            record(&mut buffer, secs(second), &reports([("lamp", report(state, by))]));
        }
        let pressed = Report { presses: 1, ..report("off", "") };
        record(&mut buffer, secs(10), &reports([("button", report("off", ""))]));
        record(&mut buffer, secs(11), &reports([("button", pressed)]));

        let at_startup = format!("0 off {STARTUP_CAUSE}");
        assert_eq!(changes_of(&buffer, "lamp"), [&*at_startup, "5 on phone", "9 off hall/motion"]);
        // A short press is a change, although the state is the same.
        assert_eq!(changes_of(&buffer, "button"), ["10 off ", "11 off "]);
    }

    #[test]
    fn a_blinking_lamp_does_not_evict_other_devices() {
        let mut buffer = HistoryBuffer::default();
        let fan = report("on", "phone");
        record(&mut buffer, secs(0), &reports([("fan", fan.clone())]));

        for second in 0..1000 {
            let lamp = report(if second % 2 == 0 { "on" } else { "off" }, "program");
            record(&mut buffer, secs(second), &reports([("fan", fan.clone()), ("lamp", lamp)]));
        }

        let entries = buffer.take(secs(0));
        assert_eq!(entries.len(), 1 + BUFFERED_MAX.changes);
        assert_eq!(entries[0].device, "fan");
        assert_eq!(entries[BUFFERED_MAX.changes].at_s, 999);
    }

    #[test]
    fn fractions_of_a_second_add_up() {
        let mut buffer = HistoryBuffer::default();
        let lamp = reports([("lamp", report("on", "phone"))]);
        record(&mut buffer, Duration::from_millis(9_300), &lamp);

        assert_eq!(buffer.take(Duration::from_millis(50_700))[0].at_s, 60);
    }

    #[test]
    fn an_outage_is_recorded_once_at_the_time_of_its_window() {
        let mut buffer = HistoryBuffer::default();
        let valve = Changes::complete(reports([("valve", report("off", STARTUP_CAUSE))]));
        let reason = MissReason::Outage { opened_at_ms: -600_000 };
        let rules = vec![MissedRule { rule: "rule morning".into(), reason }];
        let mut missed = MissedRules { rules: [("valve".into(), rules)].into(), uptime: secs(0) };

        // The controller has started two seconds after the history.
        for second in [2, 9] {
            missed.uptime = secs(second - 2);
            buffer.record(secs(second), &valve, &missed, Phase::Running);
        }

        let times: Vec<i64> = buffer.take(secs(1000)).iter().map(|entry| entry.at_s).collect();
        assert_eq!(times, [402, 1002]);
    }

    #[test]
    fn a_rename_is_not_a_change() {
        let mut buffer = HistoryBuffer::default();
        record(&mut buffer, secs(0), &reports([("door", report("on", ""))]));

        buffer.rename(&[("door".to_owned(), "gate".to_owned())].into());
        record(&mut buffer, secs(9), &reports([("gate", report("on", ""))]));

        assert_eq!(changes_of(&buffer, "gate"), [format!("0 on {STARTUP_CAUSE}")]);
    }
}
