//! The terms that all parts of the controller share: deadlines, the agenda, the causes of
//! levels, and how recent or urgent a change is.

mod agenda;
mod cause;
mod note;
mod observation;
mod timer;

pub(super) use self::agenda::Agenda;
pub use self::agenda::{Changes, Cursor};
pub use self::cause::{ANONYMOUS_CLIENT, STARTUP_CAUSE, ShownCause, is_automatic_cause};
pub(super) use self::cause::{Cause, Delay, Demand, StoredCause};
pub(super) use self::note::Note;
pub use self::note::{is_failure_note, is_override_note};
pub(super) use self::observation::{CounterEpoch, MAX_EVENT_AGE, Observation, Origin, Timing};
pub(super) use self::timer::Deadlines;

/// Values are rounded to six decimal places.
const ROUNDING_SCALE: f64 = 1e6;

/// How soon a change must reach the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// It waits for the report budget.
    Telemetry,
    /// Other devices or a restart depend on it, so it may also use the allowance for control
    /// traffic.
    Control,
    /// A client has caused it and waits for it. No budget applies.
    Immediate,
}

/// Drops digits that no sensor has, so that numbers that look the same are equal.
pub(crate) fn rounded(value: f64) -> f64 {
    // Adding zero turns -0 into 0.
    (value * ROUNDING_SCALE).round() / ROUNDING_SCALE + 0.0
}
