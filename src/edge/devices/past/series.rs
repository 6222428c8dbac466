//! Buffers the history entries that have not been written yet. This module does no I/O and reads no clock.
//!
//! Times are relative to the start of the process, because the board may not know the date yet.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use solder_control::device::{Report, UNKNOWN, controller::START};

use super::{CHANGES_MAX, Told};

/// Enough for one hour of a hundred sensors. This also limits the buffer on a board whose clock is never set.
const POINTS_MAX: usize = 400;

/// A summary of a sensor's values during 15 minutes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Measured {
    /// The value at the end of the interval.
    pub last: f64,
    pub low: f64,
    pub high: f64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// `on`, `off`, `40%`, or `unknown`.
    pub state: String,
    /// What caused it, or why the state is unknown. It may be empty.
    pub by: String,
}

impl Change {
    /// Tells whether this only repeats an earlier change, as it does after a restart.
    pub(super) fn repeats(&self, earlier: &Change) -> bool {
        self.state == earlier.state && (self.by == START || !self.by.is_empty() && self.by == earlier.by)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum What {
    Measured(Measured),
    Changed(Change),
}

/// One history entry. Outside of `Series`, its time is in Unix seconds.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Point {
    pub(super) at_s: i64,
    pub(super) device: String,
    pub(super) what: What,
}

#[derive(Default)]
pub(super) struct Series {
    /// The summary of the current interval for each sensor that has a value.
    sensors: BTreeMap<String, Measured>,
    /// The last state of each other device, with its counts of changes and presses.
    states: BTreeMap<String, (String, u64, u64)>,
    /// The unwritten entries, oldest first. Their times count from the start of this process.
    waiting: VecDeque<Point>,
}

impl Series {
    pub(super) fn see(&mut self, now: Duration, reports: &BTreeMap<String, Report>) {
        let (sensors, states) = (std::mem::take(&mut self.sensors), std::mem::take(&mut self.states));
        for (name, report) in reports.iter().filter(|(_, report)| !report.device.line.is_empty()) {
            if report.device.kind == "sensor" {
                let value = report.state.parse::<f64>().ok().filter(|value| value.is_finite());
                self.sensors
                    .extend(value.map(|value| (name.clone(), Measured::with(sensors.get(name), value))));
                continue;
            }
            self.states.insert(name.clone(), (report.state.clone(), report.changes, report.presses));
            if self.states.get(name) != states.get(name) {
                let by = if report.state == UNKNOWN { &report.error } else { &report.by };
                self.add(now, name, What::Changed(Change { state: report.state.clone(), by: by.clone() }));
            }
        }
    }

    fn add(&mut self, now: Duration, device: &str, what: What) {
        // Keep only the latest changes of each device, so that a blinking lamp cannot fill the buffer.
        let is_own = |point: &Point| point.device == device && matches!(point.what, What::Changed(_));
        if self.waiting.iter().filter(|point| is_own(point)).count() >= CHANGES_MAX {
            self.waiting.iter().position(is_own).map(|oldest| self.waiting.remove(oldest));
        }
        if self.waiting.len() >= POINTS_MAX {
            self.waiting.pop_front();
        }
        self.waiting.push_back(Point { at_s: now.as_secs() as i64, device: device.to_owned(), what });
    }

    /// Ends a 15-minute interval. A sensor that is unreadable at this moment gets no entry for the interval.
    pub(super) fn end_quarter(&mut self, now: Duration) {
        for (name, measured) in std::mem::take(&mut self.sensors) {
            self.add(now, &name, What::Measured(measured));
            self.sensors.insert(name, Measured::with(None, measured.last));
        }
    }

    /// Removes all entries and converts their times. `zero_s` is the Unix time at which this process started.
    pub(super) fn take(&mut self, zero_s: i64) -> Vec<Point> {
        self.waiting.drain(..).map(|point| Point { at_s: zero_s + point.at_s, ..point }).collect()
    }

    /// Adds the entries that are not written yet.
    pub(super) fn tell(&self, device: &str, zero_s: i64, told: &mut Told) {
        let own = self.waiting.iter().filter(|point| point.device == device);
        own.for_each(|point| told.add(zero_s + point.at_s, point.what.clone()));
    }
}

impl Measured {
    fn with(before: Option<&Measured>, value: f64) -> Measured {
        let (low, high) = before.map_or((value, value), |before| (before.low, before.high));
        Measured { last: value, low: low.min(value), high: high.max(value) }
    }
}

impl Told {
    pub(super) fn add(&mut self, at_s: i64, what: What) {
        match what {
            What::Measured(measured) => self.measured.push((at_s, measured)),
            What::Changed(change) => self.changes.push((at_s, change)),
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
            device: solder_control::device::Listed { kind, line, ..Default::default() },
            ..Report::default()
        }
    }

    fn reports<const N: usize>(reports: [(&str, Report); N]) -> BTreeMap<String, Report> {
        reports.into_iter().map(|(name, report)| (name.to_owned(), report)).collect()
    }

    #[test]
    fn a_quarter_has_its_lowest_and_highest_value() {
        let mut series = Series::default();
        for (second, value) in [(0, "21.5"), (100, "20.9"), (200, "22"), (300, "21.6")] {
            series.see(s(second), &reports([("t", report("sensor", value, ""))]));
        }
        series.end_quarter(s(900));
        series.end_quarter(s(1800));
        series.see(s(1900), &reports([("t", report("sensor", UNKNOWN, ""))]));
        series.end_quarter(s(2700));
        let mut told = Told::default();
        series.tell("t", 1_000_000, &mut told);
        let measured = |last, low, high| Measured { last, low, high };
        let expected = [(1_000_900, measured(21.6, 20.9, 22.0)), (1_001_800, measured(21.6, 21.6, 21.6))];
        assert_eq!(told.measured, expected, "a sensor that cannot be read has a gap");
        assert_eq!(series.take(0).len(), 2);
        assert!(series.take(0).is_empty());
    }

    #[test]
    fn changes_have_their_causes() {
        let mut series = Series::default();
        for (second, state, by) in
            [(0, "off", START), (5, "on", "phone"), (6, "on", "phone"), (9, "off", "hall/motion")]
        {
            series.see(s(second), &reports([("lamp", report("", state, by))]));
        }
        let pressed = Report { presses: 1, ..report("", "off", "") };
        series.see(s(10), &reports([("button", report("", "off", ""))]));
        series.see(s(11), &reports([("button", pressed)]));
        let changes = |device| {
            let mut told = Told::default();
            series.tell(device, 0, &mut told);
            let text = |(at, change): &(i64, Change)| format!("{at} {} {}", change.state, change.by);
            told.changes.iter().map(text).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(changes("lamp"), format!("0 off {START}, 5 on phone, 9 off hall/motion"));
        assert_eq!(changes("button"), "10 off , 11 off ", "a short press is a change");
    }

    #[test]
    fn a_lamp_that_blinks_takes_no_room_from_others() {
        let mut series = Series::default();
        series.see(s(0), &reports([("fan", report("", "on", "phone"))]));
        for second in 0..1000 {
            let lamp = report("", if second % 2 == 0 { "on" } else { "off" }, "program");
            series.see(s(second), &reports([("fan", report("", "on", "phone")), ("lamp", lamp)]));
        }
        let points = series.take(0);
        assert_eq!(points.len(), 1 + CHANGES_MAX);
        assert_eq!((&*points[0].device, points[1].at_s, points[20].at_s), ("fan", 980, 999));
    }
}
