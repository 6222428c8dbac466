//! What a rule sees of its input, and how recent a change is.
//!
//! `Timing` says how an observation has arrived. The rule derives an `Origin` from that for its own
//! change, and the output's safety settings decide by the origin whether it may switch on.

use std::time::Duration;

use solder_base::types::LeaseId;

use crate::{Level, Report, Trust};

/// A press or a command that is older than this is dropped, because acting on it would surprise
/// people.
pub(crate) const MAX_EVENT_AGE: Duration = Duration::from_secs(10);

/// How recent a change is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    /// It has just happened.
    Live,
    /// It was only discovered afterwards, such as after an outage. Wires follow the level of a late
    /// change, but do not count it as a press.
    Late,
}

/// The state of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Observation {
    pub(crate) level: Level,
    /// The trust in a virtual switch.
    pub(crate) trust: Trust,
    /// The input is on another board, and has `Report::timed`.
    pub(crate) is_timed: bool,
    pub(crate) is_output: bool,
    /// How often the input has come on.
    pub(crate) presses: u64,
    /// See `Report::gestures`.
    pub(crate) gestures: [u64; 3],
    pub(crate) epoch: CounterEpoch,
    /// The earliest time of the changes in another board's report, if that is known.
    pub(crate) changed_at: Option<Duration>,
}

impl Observation {
    /// The input has been released as often as pressed, unless it is on now.
    pub(crate) fn releases(self) -> u64 {
        if self.level.is_on() { self.presses.saturating_sub(1) } else { self.presses }
    }

    /// Tells whether the counters can be compared with those of an earlier observation.
    pub(crate) fn continues(self, previous: Observation) -> bool {
        let is_real = self.trust == Trust::Current && previous.trust == Trust::Current;
        is_real && self.epoch == previous.epoch && self.presses >= previous.presses
    }

    /// `None`: the report has no level.
    pub(crate) fn from_report(report: &Report, lease: LeaseId) -> Option<Observation> {
        Some(Observation {
            trust: report.trust,
            is_timed: report.timed,
            level: Level::parse(&report.state)?,
            is_output: report.device.is_output(),
            presses: report.presses,
            gestures: report.gestures,
            epoch: CounterEpoch { lease, late_reports: report.late },
            changed_at: None,
        })
    }
}

/// Identifies a series of reports. Presses are compared only within one series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CounterEpoch {
    pub(crate) lease: LeaseId,
    /// See `Report::late`.
    pub(crate) late_reports: u64,
}

impl CounterEpoch {
    /// The counts of this board's inputs never pass through a report, so their epoch is constant.
    pub(crate) const LOCAL: CounterEpoch = CounterEpoch { lease: LeaseId::NONE, late_reports: 0 };
}

/// Why a rule has changed its level. This decides which safety settings apply to the
/// change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The input has just changed.
    Live,
    /// A condition or a followed output has just changed.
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
    pub(crate) fn is_fresh(self, is_in_failsafe: bool) -> bool {
        match self {
            Origin::Live => true,
            Origin::CatchUp | Origin::Superseded => false,
            Origin::Timely | Origin::Fallback => !is_in_failsafe,
        }
    }
}
