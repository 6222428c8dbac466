//! Errors in the text of a rule, a limit or a `combine` key. Each message says what is valid.

use solder_base::input::DurationError;

use super::automation::WINDOWS_MAX;
use super::gate::GATES_MAX;
use super::{Gesture, TimeOfDay};

/// An invalid automation. An `excerpt` is the start of the offending text.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AutomationError {
    #[error(transparent)]
    InvalidDuration(#[from] DurationError),
    #[error("{excerpt:?} is not valid for if-unknown: write off, on or hold")]
    InvalidIfUnknown { excerpt: String },
    #[error("{excerpt:?} is not a way to combine rules: write any, all or latest")]
    InvalidCombine { excerpt: String },

    // Conditions.
    #[error(
        "{excerpt:?} is not a condition: write for example 'attic/window off', 'bath/floor below \
         28 until 30' or 'sunset to 23:00'"
    )]
    InvalidGate { excerpt: String },
    #[error("a rule or a limit has at most {GATES_MAX} conditions")]
    TooManyGates,
    #[error("a limit needs a condition: write for example while attic/window off")]
    EmptyLimit,

    // Wires.
    #[error(
        "unknown wire option {excerpt:?}: write follow, toggle, set off or hold 30s, optionally \
         with invert, debounce 20ms or if-unknown off"
    )]
    UnknownWireOption { excerpt: String },
    #[error("{option} needs a time: write for example {option} 30s")]
    MissingDuration { option: String },
    #[error("a wire cannot act on {excerpt:?}: write one of {}", Gesture::names().join(", "))]
    UnknownGesture { excerpt: String },
    #[error(
        "only a toggle wire or a set wire without invert can have `on`: write for example toggle \
         on long-press"
    )]
    GestureWithoutToggle,
    #[error("a set wire or a toggle wire acts only on presses: write it without if-unknown")]
    ToggleWithIfUnknown,
    #[error("a wire cannot set {excerpt:?}: write for example set off, set on or set 40%")]
    InvalidSetLevel { excerpt: String },

    // Thresholds.
    #[error("a threshold has either below or above: write for example below 20 until 21")]
    AmbiguousSide,
    #[error("{excerpt:?} is not a number: write for example 20 or 20.5")]
    InvalidLimit { excerpt: String },
    #[error("{excerpt:?} is not valid in a threshold: write for example below 20 until 21")]
    InvalidThresholdOption { excerpt: String },
    #[error(
        "a threshold needs the value at which the output goes off again: write for example {}",
        example_threshold(*is_below, *start)
    )]
    MissingHysteresis { is_below: bool, start: f64 },
    #[error(
        "the output goes off at {end}, which must be {} {start}: write for example {}",
        if *is_below { "above" } else { "below" },
        example_threshold(*is_below, *start)
    )]
    ReversedHysteresis { is_below: bool, start: f64, end: f64 },

    // Schedules.
    #[error(
        "{excerpt:?} is not a time of day: write for example 18:00, sunrise or sunset-30m (at most \
         6h)"
    )]
    InvalidTimeOfDay { excerpt: String },
    #[error("{excerpt:?} are not days of the week: write for example mon-fri or sat,sun")]
    InvalidDays { excerpt: String },
    #[error("{excerpt:?} is not a window: write for example 18:00 to 23:00 on mon-fri")]
    InvalidWindow { excerpt: String },
    #[error("the window starts and ends at {at}: for the whole day, write 00:00 to 24:00")]
    EmptyWindow { at: TimeOfDay },
    #[error("{to} is not after {from}: write for example sunset to sunset+2h")]
    ReversedWindow { from: TimeOfDay, to: TimeOfDay },
    #[error("a schedule has at most {WINDOWS_MAX} windows")]
    TooManyWindows,
}

fn example_threshold(is_below: bool, start: f64) -> String {
    if is_below {
        format!("below {start} until {}", (start + 1.0).round())
    } else {
        format!("above {start} until {}", (start - 1.0).round())
    }
}
