//! What a device's report says about its state and its problems. The problems become sentences only
//! when the report is built.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use solder_base::input::write_duration;

use super::cause::{Cause, Delay};
use crate::{
    AutomationError, AutomationStatus, Control, DeviceName, EffectError, Failure, KeyPart, Level,
    Number, Trust, Window,
};

/// What the report says.
#[derive(Default)]
pub(super) struct DeviceStatus {
    pub(super) level: Option<Level>,
    /// See `virtual_switch`. Any other device is always `Current`.
    pub(super) trust: Trust,
    pub(super) measurement: Option<String>,
    pub(super) since: Duration,
    pub(super) by: String,
    pub(super) presses: u64,
    pub(super) gestures: [u64; 3],
    pub(super) progress: BTreeMap<String, AutomationStatus>,
    pub(super) control: Option<Control>,
    pub(super) changes: u64,
    /// Why the hardware cannot be used.
    pub(super) fault: Option<Fault>,
    /// Why the last command failed.
    pub(super) error: Option<Failure>,
    pub(super) ignored: Vec<IgnoredAutomation>,
    pub(super) pending: Option<Pending>,
    /// When a budget or rate limit last delayed the device.
    pub(super) throttled_at: Option<Duration>,
}

impl DeviceStatus {
    /// The field `error` of the report. A fault hides the failure of a command.
    pub(super) fn error_message(&self) -> String {
        match (&self.fault, &self.error) {
            (Some(fault), _) => fault.to_string(),
            (None, Some(failure)) => failure.to_string(),
            (None, None) => String::new(),
        }
    }

    /// The field `why` of the report.
    pub(super) fn delay_message(&self) -> String {
        let delay = self.pending.and_then(|pending| pending.delay);
        delay.map(|delay| delay.to_string()).unwrap_or_default()
    }

    /// The field `note` of the report.
    pub(super) fn note(&self) -> String {
        let mut notes: Vec<String> = self.ignored.iter().map(ToString::to_string).collect();
        match self.trust {
            Trust::Current | Trust::Assumed => {}
            Trust::Overdue | Trust::Stale => notes.push("its inputs are out of date".to_owned()),
            Trust::Unknown | Trust::Unread => {
                notes.push("its inputs are unknown, or its rules are not running".to_owned());
            }
        }
        notes.join("; ")
    }
}

/// Why the hardware of a device cannot be used.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Fault {
    #[error(transparent)]
    Driver(EffectError),
    #[error("the sensor does not respond. Check its connection")]
    SensorTimeout,
    #[error("its value {0:e} is too large")]
    ValueTooLarge(f64),
    #[error("it has no value yet. Set one with `solder gpio set`")]
    NumberUnset,
    #[error("its saved value {0} is outside its range. Set another with `solder gpio set`")]
    NumberOutOfRange(Number),
    #[error("it has not been set for {} (max-age). Check the program that sets it", write_duration(*.0))]
    NumberExpired(Duration),
}

/// A level that an output does not have yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pending {
    pub(super) level: Level,
    /// `None`: the reason is another one, such as a fault.
    pub(super) delay: Option<Delay>,
}

/// Why a rule or a condition does not want "on", or why its output has another level.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub(super) enum Note {
    #[display("{_0} is unknown")]
    UnknownInput(DeviceName),
    #[display("{_0} is out of date")]
    StaleInput(DeviceName),
    #[display("{device} is {level}")]
    GateClosed { device: DeviceName, level: Level },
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
    #[display("the board's clock is not synchronized")]
    NoClock,
    #[display("the board has no `location` for sunrise and sunset")]
    NoLocation,
    #[display("no window opens within a year, because each would end before it starts")]
    NeverOpens,
    #[display("the output's safety settings keep it off until a command or the next change")]
    NoCatchUp,
    #[display("overridden by {}", _0.name())]
    Overridden(Cause),
}

/// An automation that does not run.
#[derive(Debug, PartialEq)]
pub(super) struct IgnoredAutomation {
    pub(super) part: KeyPart,
    pub(super) reason: IgnoreReason,
}

#[derive(Debug, PartialEq, derive_more::Display)]
pub(super) enum IgnoreReason {
    Invalid(AutomationError),
    #[display("this is not an output")]
    NotAnOutput,
    #[display("this output can only be on or off")]
    NotDimmable,
}

impl fmt::Display for IgnoredAutomation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.part {
            KeyPart::Rule(name) => write!(f, "the rule {name} is ignored: {}", self.reason),
            KeyPart::Wire(input) => write!(f, "the wire from {input} is ignored: {}", self.reason),
            _ => write!(f, "the schedule is ignored: {}", self.reason),
        }
    }
}
