//! Errors in the text of a rule, a limit or a `combine` key. Each message says what is valid.

use solder_base::input::DurationError;

use super::automation::legacy::WINDOWS_MAX;
use super::condition::CONDITIONS_MAX;
use super::rule::NAME_CHARS_MAX;
use super::{Bound, Gesture, TimeOfDay};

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
    InvalidCondition { excerpt: String },
    #[error("a rule or a limit has at most {CONDITIONS_MAX} conditions")]
    TooManyConditions,
    #[error("a limit needs a condition: write for example while attic/window off")]
    EmptyLimit,
    #[error(
        "{excerpt:?} is not a number or a device: write for example 20.5, without a unit, or \
             pool/temp + 5"
    )]
    InvalidBound { excerpt: String },
    #[error("the time after `for` or `within` is zero: write for example 'hall/door open for 5m'")]
    ZeroTimer,
    #[error("a condition has either `for` or `within`. To use both, put a virtual switch between")]
    TwoTimers,
    #[error("a window cannot have `for` or `within`: write its end instead, as in 06:00 to 06:20")]
    TimerOnWindow,

    // Named rules.
    #[error("{excerpt:?} is not a rule: write for example on while hall/door open for 5m")]
    InvalidRule { excerpt: String },
    #[error("a rule needs a condition: write for example on while sunset to 23:00")]
    EmptyRule,
    #[error("a rule only switches its output on. To keep it off, use `solder gpio limit`")]
    RuleForOff,
    #[error(
        "{excerpt:?} is not a rule name: use up to {NAME_CHARS_MAX} letters, digits and \
             dashes, such as day or frost-guard"
    )]
    InvalidRuleName { excerpt: String },
    #[error("{name} is a safety setting, so a rule cannot have that name")]
    ReservedRuleName { name: String },

    // Wires.
    #[error(
        "unknown wire option {excerpt:?}: write follow, toggle or set off, optionally with \
         invert, debounce 20ms or if-unknown off"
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
        example_threshold(*is_below, &Bound::fixed(*start))
)]
    MissingHysteresis { is_below: bool, start: f64 },
    #[error(
        "the output goes off at {end}, which must be {} {start}: write for example {example}",
        if *is_below { "above" } else { "below" }
    )]
    ReversedHysteresis { is_below: bool, start: String, end: String, example: String },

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

impl AutomationError {
    pub(super) fn reversed_hysteresis(is_below: bool, start: &Bound, end: &Bound) -> Self {
        let example = example_threshold(is_below, start);
        Self::ReversedHysteresis {
            is_below,
            start: start.to_string(),
            end: end.to_string(),
            example,
        }
    }
}

fn example_threshold(is_below: bool, start: &Bound) -> String {
    let (side, gap) = if is_below { ("below", 1.0) } else { ("above", -1.0) };
    let end = Bound { number: (start.number + gap).round(), ..start.clone() };
    format!("{side} {start} until {end}")
}
