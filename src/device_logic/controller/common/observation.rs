//! What a rule sees of its input, and how recent a change is.
//!
//! `Timing` says how an observation has arrived. The rule derives an `Origin` from that for its own
//! change, and the output's safety settings decide by the origin whether it may switch on.

use solder_base::types::LeaseId;

use crate::{Level, Trust};

/// How recent a change is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timing {
    /// It has just happened.
    Live,
    /// It was only discovered afterwards, such as after an outage. Wires follow the level of a late
    /// change, but do not count it as a press.
    Late,
}

/// The state of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) level: Level,
    /// The trust in a virtual switch.
    pub(super) trust: Trust,
    /// The input is on another board, and has `Report::timed`.
    pub(super) is_timed: bool,
    pub(super) is_output: bool,
    /// How often the input has come on.
    pub(super) presses: u64,
    /// See `Report::gestures`.
    pub(super) gestures: [u64; 3],
    pub(super) epoch: CounterEpoch,
}

impl Observation {
    /// The input has been released as often as pressed, unless it is on now.
    pub(super) fn releases(self) -> u64 {
        if self.level.is_on() { self.presses.saturating_sub(1) } else { self.presses }
    }

    /// Tells whether the counters can be compared with those of an earlier observation.
    pub(super) fn continues(self, previous: Observation) -> bool {
        let is_real = self.trust == Trust::Current && previous.trust == Trust::Current;
        is_real && self.epoch == previous.epoch && self.presses >= previous.presses
    }
}

/// Identifies a series of reports. Presses are compared only within one series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CounterEpoch {
    pub(super) lease: LeaseId,
    /// See `Report::late`.
    pub(super) late_reports: u64,
}

impl CounterEpoch {
    /// The counts of this board's inputs never pass through a report, so their epoch is constant.
    pub(super) const LOCAL: CounterEpoch = CounterEpoch { lease: LeaseId::NONE, late_reports: 0 };
}

/// Why a wire or an automation has changed its level. This decides which safety rules apply to the
/// change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The input has just changed.
    Live,
    /// A threshold was just crossed, or a window, a gate or a followed output has just changed.
    /// Unlike a press, this does not end a failsafe.
    Timely,
    /// The input changed at an unknown time, or a hold time has ended.
    CatchUp,
    /// The state of the input is unknown, and `if_unknown` applies. Also an automation that a
    /// client has just created.
    Fallback,
    /// A command is newer than the change, so its override continues.
    Superseded,
}

impl Origin {
    /// Tells whether the change is known to have happened just now. During a failsafe, only a press
    /// counts.
    pub(super) fn is_fresh(self, is_in_failsafe: bool) -> bool {
        match self {
            Origin::Live => true,
            Origin::CatchUp | Origin::Superseded => false,
            Origin::Timely | Origin::Fallback => !is_in_failsafe,
        }
    }
}
