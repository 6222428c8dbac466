//! The result of a command, and the reasons why a command fails.
//!
//! A report carries a reason as its message, so that a reader can display a reason that it does not
//! know:
//!
//! ```text
//!   "done"    "late"    {"failed":"a pulse is already running"}    {"unknown":"..."}
//! ```

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use solder_base::input;

use super::{ActionError, DeviceName, Level, Number};

/// Begins the message of `Failure::Limited`. In a report, it is the only mark of that failure, so
/// it must not change.
const LIMITED_PREFIX: &str = "a limit keeps it off: ";

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Done,
    /// The command will never take effect.
    Failed(Failure),
    /// The command may have taken effect, or may still do so.
    Unknown(Failure),
    /// The board cannot tell how old the command is, so it has dropped it. A client that still
    /// waits can send it again.
    Late,
}

impl<E: Into<Failure>> From<Result<(), E>> for Outcome {
    fn from(result: Result<(), E>) -> Outcome {
        match result {
            Ok(()) => Outcome::Done,
            Err(error) => Outcome::Failed(error.into()),
        }
    }
}

/// Why a command has failed, or why its outcome is unknown. In the messages, "it" is the device.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Invalid(#[from] InvalidCommand),
    #[error("another command replaced it")]
    Replaced,
    #[error("a pulse is already running")]
    Pulsing,
    /// `by` names a client or a rule, as `Report::by` does.
    #[error("it was overridden by {by}")]
    Overridden { by: String },
    #[error("the failsafe took over")]
    Failsafe,
    /// `state` says why the condition does not hold, such as `bath/floor is 31`. `summary` says it
    /// without a reading: `bath/floor is too high`.
    #[error("{LIMITED_PREFIX}it needs {condition}, and {state}")]
    Limited { condition: String, state: String, summary: String },
    #[error("its `rest` setting keeps it off for another {}", in_whole_seconds(*remaining))]
    Resting { remaining: Duration },
    #[error("the access token was revoked or has expired")]
    TokenEnded,
    #[error("Solder is shutting down")]
    ShuttingDown,
    #[error("a reload is changing its definition. Try again in a moment")]
    Reloading,
    #[error("the command is still waiting for a program or an interlock")]
    StillWaiting,
    #[error(transparent)]
    Driver(EffectError),
    /// The driver has failed to set the safe level.
    #[error("{error}. Solder keeps trying to switch it {safe_level}")]
    Retrying { error: EffectError, safe_level: Level },
    #[error("its interlock keeps it off, because {other} could not be switched off: {error}")]
    Interlocked { other: String, error: EffectError },
    #[error(
        "it may not stay {state}. The command was applied but not saved, so a power cut, a reboot \
         or a restart without systemd may undo it"
    )]
    NotSaved { state: String },
    /// The report after a command without a claim shows an unexpected state.
    #[error("it is {state}, because something else has switched it")]
    UnexpectedState { state: String },
    /// The message from another board's report.
    #[error("{0}")]
    Reported(String),
}

impl Failure {
    pub fn is_limited(&self) -> bool {
        match self {
            Failure::Reported(message) => message.starts_with(LIMITED_PREFIX),
            failure => matches!(failure, Failure::Limited { .. }),
        }
    }

    /// Returns the failure for those who may see the output, but not the devices that it reads.
    pub fn without_readings(self) -> Failure {
        match self {
            Failure::Limited { condition, summary, .. } => {
                Failure::Limited { condition, state: summary.clone(), summary }
            }
            other => other,
        }
    }
}

fn in_whole_seconds(duration: Duration) -> String {
    input::write_duration(Duration::from_secs(input::ceil_seconds(duration).unsigned_abs()))
}

/// A report is one of the output's keys, so it must not reveal other devices.
impl Serialize for Failure {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.clone().without_readings())
    }
}

impl<'de> Deserialize<'de> for Failure {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Failure, D::Error> {
        String::deserialize(deserializer).map(Failure::Reported)
    }
}

/// A command that does not fit its device, whatever the state of the device is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCommand {
    #[error("`set` is ignored: {0}")]
    MalformedSet(ActionError),
    #[error("`press` is ignored: {0}")]
    MalformedPress(ActionError),
    #[error("its board does not know this command. Upgrade that board")]
    UnknownCall,
    #[error("this board has no such device or line")]
    NoSuchDevice,
    #[error("this board has no such device, and its config does not allow using free lines")]
    FreeLinesDisabled,
    #[error("the device {} uses this line. Use {owner} instead", owner.name)]
    LineInUse { owner: DeviceName },
    #[error("it is an input, which a command cannot change")]
    IsInput,
    #[error("it reads the MQTT topic {topic}, so only a message there can change it")]
    HasTopic { topic: String },
    #[error("its config makes it an output")]
    IsOutput,
    #[error("it has a limit, `off --for` or `off --keep`. Remove that to make it an input")]
    IsGuarded,
    #[error("it can only be on or off, not {0}")]
    NotDimmable(Level),
    #[error("it has no `pulse` in its config. Use `solder gpio set ... on --for 500ms` instead")]
    NotMomentary,
    #[error("it is a momentary output. Use `solder gpio pulse` instead")]
    IsMomentary,
    #[error("it takes a number from {min} to {max}, not {value}")]
    OutOfRange { value: Number, min: Number, max: Number },
    #[error("it is a virtual number. Set it to a value from {min} to {max}")]
    NeedsNumber { min: Number, max: Number },
    #[error("it is not a virtual number. An output takes on, off or a percentage such as 40%")]
    NotANumber,
    #[error("it is a sensor, which cannot be pressed")]
    PressOnSensor,
    #[error("it is an output, which cannot be pressed. Use `solder gpio set` instead")]
    PressOnOutput,
    #[error("it is a free line. Make it an input with `solder gpio set {0} input`")]
    PressOnFreeLine(DeviceName),
}

/// The error of a line, a program, a sensor or a file. The controller does no I/O, so it keeps
/// only the message for its reports.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct EffectError {
    message: String,
    pub(crate) may_have_acted: bool,
}

impl EffectError {
    pub fn new(error: impl fmt::Display) -> EffectError {
        EffectError { message: error.to_string(), may_have_acted: true }
    }

    /// The error of a program that could not be started, and so has switched nothing.
    pub fn not_started(error: impl fmt::Display) -> EffectError {
        EffectError { message: error.to_string(), may_have_acted: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_keep_their_released_encoding() {
        for (outcome, json) in [
            (Outcome::Done, r#""done""#),
            (Outcome::Late, r#""late""#),
            (Outcome::Failed(Failure::Pulsing), r#"{"failed":"a pulse is already running"}"#),
            (Outcome::Unknown(Failure::Failsafe), r#"{"unknown":"the failsafe took over"}"#),
        ] {
            assert_eq!(serde_json::to_string(&outcome).unwrap(), json);

            let decoded: Outcome = serde_json::from_str(json).unwrap();
            assert_eq!(serde_json::to_string(&decoded).unwrap(), json);
        }
    }
}
