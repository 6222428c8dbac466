//! Random conditions for rules and limits, and their text:
//!
//! ```text
//!   b0/float on for 2s             b1/cellar below 1 until 2       12:00:10 to 12:00:40
//!   b0/motion on within 5s         b0/cellar below b1/target       b0/probe above b0/cellar - 1
//! ```

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use fastrand::Rng;
use solder_device_logic::Level;

use super::{BOILER, Forms, INPUTS, MANUAL_OUTPUT, MILD, PROBE, SENSOR, SET_POINT, other_board};
use crate::sim::{BoardId, one_in, pick};
use crate::time::secs;

/// A device that a condition reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub(crate) board: BoardId,
    pub(crate) name: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Condition {
    pub(crate) test: Test,
    pub(crate) timer: Option<Timer>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Test {
    /// The device is on (`true`) or off (`false`).
    Level(Source, bool),
    Value(Source, Comparison),
    /// A period of the day, in seconds after noon.
    Window {
        start_s: i64,
        end_s: i64,
    },
}

/// True from when a value passes `start` until it returns to `until`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Comparison {
    pub(crate) is_below: bool,
    /// If this is set, both bounds are offsets from the value of this device.
    pub(crate) reference: Option<Source>,
    pub(crate) start: i64,
    pub(crate) until: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Timer {
    For(Duration),
    Within(Duration),
}

/// A third of the devices are on the other board.
fn random_board(board_id: BoardId, rng: &mut Rng) -> BoardId {
    pick(rng, &[board_id, board_id, other_board(board_id)])
}

impl Source {
    fn random_number(board_id: BoardId, names: &[&'static str], rng: &mut Rng) -> Source {
        Source { board: random_board(board_id, rng), name: pick(rng, names) }
    }

    pub(crate) fn is_virtual_number(self) -> bool {
        matches!(self.name, SET_POINT | PROBE)
    }
}

impl Condition {
    /// Returns a condition for this board's boiler.
    pub(super) fn random(board_id: BoardId, forms: Forms, rng: &mut Rng) -> Condition {
        let test = Test::random(board_id, rng);
        if forms == Forms::Older || matches!(test, Test::Window { .. }) {
            return Condition { test, timer: None };
        }

        let test = if one_in(rng, 3) { Test::random_of_numbers(board_id, rng) } else { test };
        let time = secs(pick(rng, &[2, 5]));
        let timer = pick(rng, &[None, None, Some(Timer::For(time)), Some(Timer::Within(time))]);
        Condition { test, timer }
    }

    /// Returns a condition that has a `for`, or reads a virtual number of the other board.
    pub(super) fn random_for_outages(board_id: BoardId, rng: &mut Rng) -> Condition {
        let local = |name| Source { board: board_id, name };
        let remote = |name| Source { board: other_board(board_id), name };
        let fixed = Comparison::fixed(rng.bool());
        let delay = Some(Timer::For(secs(5)));

        let (test, timer) = match rng.u8(..7) {
            0 | 1 => (Test::Value(local(SENSOR), fixed), delay),
            2 | 3 => (Test::Level(local(pick(rng, &INPUTS)), rng.bool()), delay),
            4 | 5 => (Test::Value(remote(PROBE), fixed), None),
            _ => {
                let reference = Some(remote(SET_POINT));
                let comparison = Comparison { reference, start: 0, until: None, ..fixed };
                (Test::Value(local(SENSOR), comparison), None)
            }
        };
        Condition { test, timer }
    }

    /// Returns up to `count` conditions. Neighbours test different devices.
    pub(super) fn random_list(
        count: usize,
        board_id: BoardId,
        forms: Forms,
        rng: &mut Rng,
    ) -> Vec<Condition> {
        let mut conditions: Vec<_> =
            (0..count).map(|_| Condition::random(board_id, forms, rng)).collect();
        conditions.dedup_by_key(|condition| condition.subject());
        conditions
    }

    /// Returns the device that the condition tests, or `None` for a window.
    pub(crate) fn subject(&self) -> Option<Source> {
        match self.test {
            Test::Level(source, _) | Test::Value(source, _) => Some(source),
            Test::Window { .. } => None,
        }
    }

    /// Returns the device in the bounds of a comparison.
    pub(crate) fn reference(&self) -> Option<Source> {
        match self.test {
            Test::Value(_, comparison) => comparison.reference,
            _ => None,
        }
    }

    pub(crate) fn sources(&self) -> impl Iterator<Item = Source> {
        self.subject().into_iter().chain(self.reference())
    }
}

impl Test {
    fn random(board_id: BoardId, rng: &mut Rng) -> Test {
        let board = random_board(board_id, rng);
        match rng.u8(..8) {
            draw @ 0..=2 => {
                Test::Value(Source { board, name: SENSOR }, Comparison::fixed(draw < 2))
            }
            3 => {
                let start_s = rng.i64(0..40);
                Test::Window { start_s, end_s: start_s + rng.i64(10..70) }
            }
            // Only the second boiler reads the first, so there is no cycle.
            4 if board < board_id => Test::Level(Source { board, name: BOILER }, rng.bool()),
            4 => Test::Level(Source { board, name: MANUAL_OUTPUT }, rng.bool()),
            _ => Test::Level(Source { board, name: pick(rng, &INPUTS) }, rng.bool()),
        }
    }

    /// Returns a comparison that may read virtual numbers, and usually has a device in its bounds.
    fn random_of_numbers(board_id: BoardId, rng: &mut Rng) -> Test {
        let subject =
            Source::random_number(board_id, &[SENSOR, SENSOR, PROBE, PROBE, SET_POINT], rng);
        let reference =
            Source::random_number(board_id, &[SET_POINT, SET_POINT, SENSOR, PROBE], rng);
        let is_below = rng.bool();
        if reference == subject {
            return Test::Value(subject, Comparison::fixed(is_below));
        }

        let start = pick(rng, &[-1, 0, 0, 1]);
        let width = pick(rng, &[None, None, None, Some(1), Some(2)]);
        let until = width.map(|width| if is_below { start + width } else { start - width });
        Test::Value(subject, Comparison { is_below, reference: Some(reference), start, until })
    }
}

impl Comparison {
    /// Returns `below 1 until 2` or `above 1 until 0`.
    fn fixed(is_below: bool) -> Comparison {
        let start = i64::from(MILD);
        let until = if is_below { start + 1 } else { start - 1 };
        Comparison { is_below, reference: None, start, until: Some(until) }
    }
}

impl Display for Source {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "b{}/{}", self.board, self.name)
    }
}

impl Display for Condition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.timer {
            Some(Timer::For(time)) => write!(f, "{} for {time:?}", self.test),
            Some(Timer::Within(time)) => write!(f, "{} within {time:?}", self.test),
            None => write!(f, "{}", self.test),
        }
    }
}

impl Display for Test {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let time = |seconds: i64| format!("12:{:02}:{:02}", seconds / 60, seconds % 60);
        match *self {
            Test::Level(source, is_on) => write!(f, "{source} {}", Level::from(is_on)),
            Test::Value(source, comparison) => write!(f, "{source} {comparison}"),
            Test::Window { start_s, end_s } => write!(f, "{} to {}", time(start_s), time(end_s)),
        }
    }
}

impl Display for Comparison {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let bound = |number: i64| match (self.reference, number) {
            (None, _) => number.to_string(),
            (Some(device), 0) => device.to_string(),
            (Some(device), 1..) => format!("{device} + {number}"),
            (Some(device), _) => format!("{device} - {}", -number),
        };

        write!(f, "{} {}", if self.is_below { "below" } else { "above" }, bound(self.start))?;
        if let Some(until) = self.until {
            write!(f, " until {}", bound(until))?;
        }
        Ok(())
    }
}
