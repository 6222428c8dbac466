//! Buffers the history entries that have not been written yet. This module does no I/O and reads no
//! clock.
//!
//! A sensor gets one *sample* for each 15-minute interval. Any other device gets an entry for each
//! change of its state. Times are relative to the start of the process, because the board may not
//! know the date yet.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use solder_device_logic::controller::STARTUP_CAUSE;
use solder_device_logic::{Report, UNKNOWN};

use super::{CHANGES_MAX, DeviceHistory};

/// Enough for one hour of a hundred sensors. This also limits the buffer on a board whose clock is
/// never set.
const ENTRIES_MAX: usize = 400;

/// A summary of a sensor's values during 15 minutes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    /// The value at the end of the interval.
    pub last: f64,
    pub low: f64,
    pub high: f64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateChange {
    /// `on`, `off`, `40%`, or `unknown`.
    pub state: String,
    /// What caused it, or why the state is unknown. It may be empty.
    pub by: String,
}

impl StateChange {
    /// Tells whether this only repeats an earlier change, as it does after a restart.
    pub(super) fn repeats(&self, earlier: &StateChange) -> bool {
        let has_same_cause = !self.by.is_empty() && self.by == earlier.by;
        self.state == earlier.state && (self.by == STARTUP_CAUSE || has_same_cause)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum HistoryEvent {
    Sample(Sample),
    Change(StateChange),
}

/// One history entry. Outside of `HistoryBuffer`, its time is in Unix seconds.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct HistoryEntry {
    pub(super) at_s: i64,
    pub(super) device: String,
    pub(super) event: HistoryEvent,
}

/// A device has changed if any of these differs. The counts reveal a change that is already over.
#[derive(PartialEq)]
struct LastState {
    state: String,
    changes: u64,
    presses: u64,
}

#[derive(Default)]
pub(super) struct HistoryBuffer {
    /// The summary of the current interval for each sensor that has a value.
    sensors: BTreeMap<String, Sample>,
    /// The last state of each other device.
    states: BTreeMap<String, LastState>,
    /// The unwritten entries, oldest first. Their times count from the start of this process.
    entries: VecDeque<HistoryEntry>,
}

impl HistoryBuffer {
    /// Takes the current reports of all devices. A sensor updates its summary, and any other device
    /// gets an entry if it has changed. Reports that only carry an error about an unknown device
    /// name are skipped. Devices without a report are forgotten.
    pub(super) fn record(&mut self, now: Duration, reports: &BTreeMap<String, Report>) {
        let previous_samples = mem::take(&mut self.sensors);
        let previous_states = mem::take(&mut self.states);

        for (name, report) in reports.iter().filter(|(_, report)| report.device.exists()) {
            if report.device.is_sensor() {
                self.record_value(name, report, previous_samples.get(name));
            } else {
                self.record_state(now, name, report, previous_states.get(name));
            }
        }
    }

    fn record_value(&mut self, name: &str, report: &Report, previous: Option<&Sample>) {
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

    fn record_state(
        &mut self,
        now: Duration,
        name: &str,
        report: &Report,
        previous: Option<&LastState>,
    ) {
        let current = LastState {
            state: report.shown_state().to_owned(),
            changes: report.changes,
            presses: report.presses,
        };

        if previous != Some(&current) {
            let by = if report.shown_state() == UNKNOWN { &report.error } else { &report.by };
            let change = StateChange { state: report.shown_state().to_owned(), by: by.clone() };
            self.add(now, name, HistoryEvent::Change(change));
        }
        self.states.insert(name.to_owned(), current);
    }

    fn add(&mut self, now: Duration, device: &str, event: HistoryEvent) {
        // Keep only the latest changes of each device, so that a blinking lamp cannot fill the
        // buffer.
        let is_device_change = |entry: &HistoryEntry| {
            entry.device == device && matches!(entry.event, HistoryEvent::Change(_))
        };
        let changes = self.entries.iter().filter(|entry| is_device_change(entry)).count();
        if changes >= CHANGES_MAX
            && let Some(oldest) = self.entries.iter().position(is_device_change)
        {
            self.entries.remove(oldest);
        }

        if self.entries.len() >= ENTRIES_MAX {
            self.entries.pop_front();
        }

        let at_s = now.as_secs() as i64;
        self.entries.push_back(HistoryEntry { at_s, device: device.to_owned(), event });
    }

    /// Moves entries from old device names to new names. Entries that already have a new name
    /// belong to a different device, and are dropped.
    pub(super) fn rename(&mut self, names: &BTreeMap<String, String>) {
        self.entries.retain_mut(|entry| match names.get(&entry.device) {
            Some(new_name) => {
                entry.device.clone_from(new_name);
                true
            }
            None => !names.values().any(|new_name| *new_name == entry.device),
        });

        for (name, sample) in mem::take(&mut self.sensors) {
            self.sensors.insert(names.get(&name).cloned().unwrap_or(name), sample);
        }
    }

    /// Ends a 15-minute interval. A sensor that is unreadable at this moment gets no entry for the
    /// interval.
    pub(super) fn end_interval(&mut self, now: Duration) {
        for (name, sample) in mem::take(&mut self.sensors) {
            self.add(now, &name, HistoryEvent::Sample(sample));
            self.sensors.insert(name, Sample::starting_at(sample.last));
        }
    }

    /// Removes all entries and converts their times. `started_at_s` is the Unix time at which this
    /// process started.
    pub(super) fn take(&mut self, started_at_s: i64) -> Vec<HistoryEntry> {
        self.entries
            .drain(..)
            .map(|entry| HistoryEntry { at_s: started_at_s + entry.at_s, ..entry })
            .collect()
    }

    /// Adds the buffered entries of one device to `history`.
    pub(super) fn copy_into(&self, device: &str, started_at_s: i64, history: &mut DeviceHistory) {
        for entry in self.entries.iter().filter(|entry| entry.device == device) {
            history.add(started_at_s + entry.at_s, entry.event.clone());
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
    use solder_device_logic::ListedDevice;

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

    /// Formats each change of a device as its time, its state and its cause.
    fn changes_of(buffer: &HistoryBuffer, device: &str) -> Vec<String> {
        let mut history = DeviceHistory::default();
        buffer.copy_into(device, 0, &mut history);

        let changes = history.changes.iter();
        changes.map(|(at_s, change)| format!("{at_s} {} {}", change.state, change.by)).collect()
    }

    #[test]
    fn a_sample_has_the_lowest_and_highest_value_of_its_interval() {
        let mut buffer = HistoryBuffer::default();

        for (second, value) in [(0, "21.5"), (100, "20.9"), (200, "22"), (300, "21.6")] {
            buffer.record(secs(second), &reports([("t", sensor_report(value))]));
        }
        buffer.end_interval(secs(900));
        buffer.end_interval(secs(1800));
        buffer.record(secs(1900), &reports([("t", sensor_report(UNKNOWN))]));
        buffer.end_interval(secs(2700));

        let mut history = DeviceHistory::default();
        buffer.copy_into("t", 1_000_000, &mut history);
        let expected = [
            (1_000_900, Sample { last: 21.6, low: 20.9, high: 22.0 }),
            (1_001_800, Sample { last: 21.6, low: 21.6, high: 21.6 }),
        ];
        assert_eq!(history.samples, expected, "a sensor that cannot be read has a gap");

        assert_eq!(buffer.take(0).len(), 2);
        assert!(buffer.take(0).is_empty());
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
            buffer.record(secs(second), &reports([("lamp", report(state, by))]));
        }
        let pressed = Report { presses: 1, ..report("off", "") };
        buffer.record(secs(10), &reports([("button", report("off", ""))]));
        buffer.record(secs(11), &reports([("button", pressed)]));

        let at_startup = format!("0 off {STARTUP_CAUSE}");
        assert_eq!(changes_of(&buffer, "lamp"), [&*at_startup, "5 on phone", "9 off hall/motion"]);
        // A short press is a change, although the state is the same.
        assert_eq!(changes_of(&buffer, "button"), ["10 off ", "11 off "]);
    }

    #[test]
    fn a_blinking_lamp_does_not_evict_other_devices() {
        let mut buffer = HistoryBuffer::default();
        let fan = report("on", "phone");
        buffer.record(secs(0), &reports([("fan", fan.clone())]));

        for second in 0..1000 {
            let lamp = report(if second % 2 == 0 { "on" } else { "off" }, "program");
            buffer.record(secs(second), &reports([("fan", fan.clone()), ("lamp", lamp)]));
        }

        let entries = buffer.take(0);
        assert_eq!(entries.len(), 1 + CHANGES_MAX);
        assert_eq!(entries[0].device, "fan");
        assert_eq!(entries[1].at_s, 980);
        assert_eq!(entries[20].at_s, 999);
    }
}
