//! Buffers the history entries that have not been written yet. This module does no I/O and reads no
//! clock.
//!
//! Times are relative to the start of the process, because the board may not know the date yet.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use solder_control::device::controller::STARTUP_CAUSE;
use solder_control::device::{Report, UNKNOWN};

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
        self.state == earlier.state
            && (self.by == STARTUP_CAUSE || !self.by.is_empty() && self.by == earlier.by)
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
    /// gets an entry if it has changed. A report without a line belongs to no real device. Devices
    /// without a report are forgotten.
    pub(super) fn record(&mut self, now: Duration, reports: &BTreeMap<String, Report>) {
        let (sensors, states) =
            (std::mem::take(&mut self.sensors), std::mem::take(&mut self.states));
        for (name, report) in reports.iter().filter(|(_, report)| report.device.exists()) {
            if report.device.is_sensor() {
                let value = report.state.parse::<f64>().ok().filter(|value| value.is_finite());
                self.sensors.extend(
                    value.map(|value| (name.clone(), Sample::including(sensors.get(name), value))),
                );
                continue;
            }
            self.states.insert(
                name.clone(),
                LastState {
                    state: report.state.clone(),
                    changes: report.changes,
                    presses: report.presses,
                },
            );
            if self.states.get(name) != states.get(name) {
                let by = if report.state == UNKNOWN { &report.error } else { &report.by };
                let change = StateChange { state: report.state.clone(), by: by.clone() };
                self.add(now, name, HistoryEvent::Change(change));
            }
        }
    }

    fn add(&mut self, now: Duration, device: &str, event: HistoryEvent) {
        // Keep only the latest changes of each device, so that a blinking lamp cannot fill the
        // buffer.
        let is_device_change = |point: &HistoryEntry| {
            point.device == device && matches!(point.event, HistoryEvent::Change(_))
        };
        if self.entries.iter().filter(|point| is_device_change(point)).count() >= CHANGES_MAX {
            self.entries
                .iter()
                .position(is_device_change)
                .map(|oldest| self.entries.remove(oldest));
        }
        if self.entries.len() >= ENTRIES_MAX {
            self.entries.pop_front();
        }
        self.entries.push_back(HistoryEntry {
            at_s: now.as_secs() as i64,
            device: device.to_owned(),
            event,
        });
    }

    /// Ends a 15-minute interval. A sensor that is unreadable at this moment gets no entry for the
    /// interval.
    pub(super) fn end_interval(&mut self, now: Duration) {
        for (name, measured) in std::mem::take(&mut self.sensors) {
            self.add(now, &name, HistoryEvent::Sample(measured));
            self.sensors.insert(name, Sample::including(None, measured.last));
        }
    }

    /// Removes all entries and converts their times. `zero_s` is the Unix time at which this
    /// process started.
    pub(super) fn take(&mut self, zero_s: i64) -> Vec<HistoryEntry> {
        self.entries
            .drain(..)
            .map(|point| HistoryEntry { at_s: zero_s + point.at_s, ..point })
            .collect()
    }

    /// Adds the entries that are not written yet.
    pub(super) fn copy_into(&self, device: &str, zero_s: i64, history: &mut DeviceHistory) {
        let of_device = self.entries.iter().filter(|point| point.device == device);
        of_device.for_each(|point| history.add(zero_s + point.at_s, point.event.clone()));
    }
}

impl Sample {
    fn including(before: Option<&Sample>, value: f64) -> Sample {
        let (low, high) = before.map_or((value, value), |before| (before.low, before.high));
        Sample { last: value, low: low.min(value), high: high.max(value) }
    }
}

impl DeviceHistory {
    pub(super) fn add(&mut self, at_s: i64, event: HistoryEvent) {
        match event {
            HistoryEvent::Sample(measured) => self.samples.push((at_s, measured)),
            HistoryEvent::Change(change) => self.changes.push((at_s, change)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn report(kind: &str, state: &str, by: &str) -> Report {
        let [kind, state, by, line] = [kind, state, by, "GPIO17"].map(str::to_owned);
        Report {
            state,
            by,
            device: solder_control::device::ListedDevice { kind, line, ..Default::default() },
            ..Report::default()
        }
    }

    fn reports<const N: usize>(reports: [(&str, Report); N]) -> BTreeMap<String, Report> {
        reports.into_iter().map(|(name, report)| (name.to_owned(), report)).collect()
    }

    #[test]
    fn a_quarter_has_its_lowest_and_highest_value() {
        let mut series = HistoryBuffer::default();
        for (second, value) in [(0, "21.5"), (100, "20.9"), (200, "22"), (300, "21.6")] {
            series.record(s(second), &reports([("t", report("sensor", value, ""))]));
        }
        series.end_interval(s(900));
        series.end_interval(s(1800));
        series.record(s(1900), &reports([("t", report("sensor", UNKNOWN, ""))]));
        series.end_interval(s(2700));
        let mut history = DeviceHistory::default();
        series.copy_into("t", 1_000_000, &mut history);
        let measured = |last, low, high| Sample { last, low, high };
        let expected =
            [(1_000_900, measured(21.6, 20.9, 22.0)), (1_001_800, measured(21.6, 21.6, 21.6))];
        assert_eq!(history.samples, expected, "a sensor that cannot be read has a gap");
        assert_eq!(series.take(0).len(), 2);
        assert!(series.take(0).is_empty());
    }

    #[test]
    fn changes_have_their_causes() {
        let mut series = HistoryBuffer::default();
        for (second, state, by) in [
            (0, "off", STARTUP_CAUSE),
            (5, "on", "phone"),
            (6, "on", "phone"),
            (9, "off", "hall/motion"),
        ] {
            series.record(s(second), &reports([("lamp", report("", state, by))]));
        }
        let pressed = Report { presses: 1, ..report("", "off", "") };
        series.record(s(10), &reports([("button", report("", "off", ""))]));
        series.record(s(11), &reports([("button", pressed)]));
        let changes = |device| {
            let mut history = DeviceHistory::default();
            series.copy_into(device, 0, &mut history);
            let text =
                |(at, change): &(i64, StateChange)| format!("{at} {} {}", change.state, change.by);
            history.changes.iter().map(text).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(
            changes("lamp"),
            format!("0 off {STARTUP_CAUSE}, 5 on phone, 9 off hall/motion")
        );
        assert_eq!(changes("button"), "10 off , 11 off ", "a short press is a change");
    }

    #[test]
    fn a_lamp_that_blinks_takes_no_room_from_others() {
        let mut series = HistoryBuffer::default();
        series.record(s(0), &reports([("fan", report("", "on", "phone"))]));
        for second in 0..1000 {
            let lamp = report("", if second % 2 == 0 { "on" } else { "off" }, "program");
            series
                .record(s(second), &reports([("fan", report("", "on", "phone")), ("lamp", lamp)]));
        }
        let points = series.take(0);
        assert_eq!(points.len(), 1 + CHANGES_MAX);
        assert_eq!((&*points[0].device, points[1].at_s, points[20].at_s), ("fan", 980, 999));
    }
}
