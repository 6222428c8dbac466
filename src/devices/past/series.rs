//! What was not written yet, on the clock of this process, which may run before the date is known.
//!
//! Not here: I/O, clocks.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use super::{CHANGES_MAX, Told};
use crate::{
    device::controller::START,
    device::{Report, UNKNOWN},
};

/// An hour of a hundred sensors. A board that never learns the date keeps as much.
const POINTS_MAX: usize = 400;

/// A quarter of an hour of a sensor.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Measured {
    /// At its end.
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
    pub(super) fn is_start(&self) -> bool {
        self.by == START
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum What {
    Measured(Measured),
    Changed(Change),
}

/// With its time in Unix seconds.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Point {
    pub(super) at_s: i64,
    pub(super) device: String,
    pub(super) what: What,
}

/// What a device had when it was last looked at.
enum Known {
    Sensor(Option<Measured>),
    /// Its state, with how often it has changed.
    Other((String, u64, u64)),
}

#[derive(Default)]
pub(super) struct Series {
    known: BTreeMap<String, Known>,
    /// The oldest first.
    waiting: VecDeque<(Duration, String, What)>,
}

impl Series {
    pub(super) fn see(&mut self, now: Duration, reports: &BTreeMap<String, Report>) {
        self.known.retain(|name, _| reports.contains_key(name));
        for (name, report) in reports.iter().filter(|(_, report)| !report.line.is_empty()) {
            if report.kind == "sensor" {
                let value = report.state.parse::<f64>().ok().filter(|value| value.is_finite());
                let before = match self.known.get(name) {
                    Some(Known::Sensor(before)) => *before,
                    _ => None,
                };
                self.known
                    .insert(name.clone(), Known::Sensor(value.map(|value| Measured::with(before, value))));
                continue;
            }
            let seen = (report.state.clone(), report.changes, report.presses);
            let is_same = matches!(self.known.get(name), Some(Known::Other(before)) if *before == seen);
            if !is_same {
                self.known.insert(name.clone(), Known::Other(seen));
                let by = if report.state == UNKNOWN { &report.error } else { &report.by };
                let change = Change { state: report.state.clone(), by: by.clone() };
                self.add(now, name, What::Changed(change));
            }
        }
    }

    fn add(&mut self, now: Duration, device: &str, what: What) {
        // Of a lamp that blinks, nobody reads more than its last changes.
        let is_own =
            |(_, name, what): &(Duration, String, What)| name == device && matches!(what, What::Changed(_));
        if matches!(what, What::Changed(_))
            && self.waiting.iter().filter(|one| is_own(one)).count() >= CHANGES_MAX
        {
            let oldest = self.waiting.iter().position(is_own);
            oldest.map(|place| self.waiting.remove(place));
        }
        if self.waiting.len() >= POINTS_MAX {
            self.waiting.pop_front();
        }
        self.waiting.push_back((now, device.to_owned(), what));
    }

    /// A sensor that could not be read at its end has a gap there.
    pub(super) fn end_quarter(&mut self, now: Duration) {
        let mut ended = Vec::new();
        for (name, known) in &mut self.known {
            if let Known::Sensor(Some(measured)) = known {
                ended.push((name.clone(), *measured));
                *measured = Measured::with(None, measured.last);
            }
        }
        for (name, measured) in ended {
            self.add(now, &name, What::Measured(measured));
        }
    }

    /// `zero_s`: the Unix time at which the clock of this process began.
    pub(super) fn take(&mut self, zero_s: i64) -> Vec<Point> {
        let point =
            |(at, device, what): (Duration, String, What)| Point { at_s: date(zero_s, at), device, what };
        self.waiting.drain(..).map(point).collect()
    }

    /// Adds what waits, and what a sensor has now.
    pub(super) fn tell(&self, device: &str, zero_s: i64, told: &mut Told) {
        for (at, _, what) in self.waiting.iter().filter(|(_, name, _)| name == device) {
            told.add(date(zero_s, *at), what.clone());
        }
    }
}

impl Measured {
    fn with(before: Option<Measured>, value: f64) -> Measured {
        let before = before.unwrap_or(Measured { last: value, low: value, high: value });
        Measured { last: value, low: before.low.min(value), high: before.high.max(value) }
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

fn date(zero_s: i64, at: Duration) -> i64 {
    zero_s.saturating_add(i64::try_from(at.as_secs()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn report(kind: &str, state: &str, by: &str) -> Report {
        let [kind, state, by, line] = [kind, state, by, "GPIO17"].map(str::to_owned);
        Report { kind, state, by, line, ..Report::default() }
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
