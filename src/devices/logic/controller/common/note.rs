//! The notes with which a report explains a rule or a condition.

use std::time::Duration;

use solder_base::input::write_duration;

use super::cause::Cause;
use crate::{DeviceName, Level, Window};

const OVERRIDE_PREFIX: &str = "overridden by ";

const UNKNOWN: &str = "is unknown";
const STALE: &str = "is out of date";
const OTHER_UNIT: &str = "has another unit than the condition";
const NO_CLOCK: &str = "the board's clock is not synchronized";
const NO_LOCATION: &str = "the board has no `location` for sunrise and sunset";

/// Why a rule or a condition does not want "on", or why its output has another level.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub(crate) enum Note {
    #[display("{_0} {UNKNOWN}")]
    UnknownInput(DeviceName),
    #[display("{_0} {STALE}")]
    StaleInput(DeviceName),
    #[display("{_0} depends on an MQTT topic without `availability` or `max-age`")]
    OutlivesSender(DeviceName),
    #[display("{_0} {OTHER_UNIT}")]
    OtherUnit(DeviceName),
    #[display("{device} is {level}")]
    WrongLevel { device: DeviceName, level: Level },
    #[display("{_0} is too high")]
    TooHigh(DeviceName),
    #[display("{_0} is too low")]
    TooLow(DeviceName),
    #[display("the time is outside {_0}")]
    OutsideWindow(Window),
    #[display("'{test}' has not been true for {} yet", write_duration(*time))]
    NotLongEnough { test: String, time: Duration },
    #[display("waiting for min-on")]
    MinOn,
    #[display("waiting for min-off")]
    MinOff,
    #[display("{NO_CLOCK}")]
    NoClock,
    #[display("{NO_LOCATION}")]
    NoLocation,
    #[display("no window opens within a year, because each would end before it starts")]
    NeverOpens,
    #[display("its setting `{setting}` keeps it off after an interruption")]
    NoCatchUp { setting: &'static str },
    #[display("{OVERRIDE_PREFIX}{}", _0.name())]
    Overridden(Cause),
}

/// Tells whether the note of a rule says that the rule is overridden. Reports store notes as text.
pub fn is_override_note(note: &str) -> bool {
    note.starts_with(OVERRIDE_PREFIX)
}

/// Tells whether the note of a rule says that one of its conditions cannot be checked.
pub fn is_failure_note(note: &str) -> bool {
    [UNKNOWN, STALE, OTHER_UNIT, NO_CLOCK, NO_LOCATION].iter().any(|end| note.ends_with(end))
}
