//! What has switched an output or delays it, and how reports and the key `reason` name it.

use serde::Serialize;
use solder_base::types::Revision;

use crate::{DeviceName, KeyPart, Level};

/// The cause of an output's level before its first command.
pub const STARTUP_CAUSE: &str = "the start of its board";

/// The cause of a command whose client is not known.
pub const ANONYMOUS_CLIENT: &str = "a client";

const WIRE_PREFIX: &str = "wire from ";
const THRESHOLD_PREFIX: &str = "threshold on ";
const INTERLOCK_PREFIX: &str = "interlock with ";

/// The reason why an output should have its level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The name of whatever switched the output before the restart, if that is known.
    Start(Option<String>),
    /// The client's name, and the revision of `set` if the command has come from there.
    Command(String, Option<Revision>),
    Wire(DeviceName),
    /// The named rule, threshold or schedule in this key.
    Automation(KeyPart),
    /// The automation that had switched the output on was paused or removed.
    AutomationEnded,
    /// Like `AutomationEnded`, for the rule with this name.
    RuleWithdrawn(String),
    Deadline,
    Limit,
    LongestOn,
    Rest,
    /// The rules want "on" since an unknown time, and the output must not act on that.
    NoCatchUp,
    Interlock(String),
    Failsafe,
    RestartLoop,
    Shutdown,
    Reload,
    /// A stop or a start has ended the command that had the output on.
    Restart,
    /// The store has gone back in time, so what it holds is no reason to switch the output on.
    Rewind,
}

impl Cause {
    /// The field `by` of reports, and the value of the key `reason`.
    pub(crate) fn name(&self) -> String {
        match self {
            Cause::Start(None) => STARTUP_CAUSE.to_owned(),
            Cause::Start(Some(name)) | Cause::Command(name, _) => name.clone(),
            Cause::Wire(input) => format!("{WIRE_PREFIX}{input}"),
            Cause::Automation(KeyPart::Wire(sensor)) => format!("{THRESHOLD_PREFIX}{sensor}"),
            Cause::Automation(part) => part.automation_id(),
            Cause::AutomationEnded => "the end of an automation".to_owned(),
            Cause::RuleWithdrawn(name) => format!("the pause or removal of rule {name}"),
            Cause::Deadline => "timer".to_owned(),
            Cause::Limit => "a limit".to_owned(),
            Cause::Rest => "its `rest` setting".to_owned(),
            Cause::NoCatchUp => "its safety settings".to_owned(),
            Cause::LongestOn => "rule longest-on".to_owned(),
            Cause::Interlock(other) => format!("{INTERLOCK_PREFIX}{other}"),
            Cause::Failsafe => "rule failsafe".to_owned(),
            Cause::RestartLoop => "the restart protection".to_owned(),
            Cause::Shutdown => "shutdown".to_owned(),
            Cause::Reload => "a reload of the config".to_owned(),
            Cause::Restart => "a restart, which switched it off".to_owned(),
            Cause::Rewind => "a recovery of the store".to_owned(),
        }
    }

    /// The field `cause` of reports.
    pub(crate) fn description(&self) -> String {
        match self {
            Cause::Start(_) => String::new(),
            Cause::Command(_, Some(revision)) => format!("command of revision {revision}"),
            Cause::Command(_, None) => "command".to_owned(),
            Cause::LongestOn => "it was on for the longest time that its board allows".to_owned(),
            Cause::Rest => "it is resting".to_owned(),
            Cause::NoCatchUp => {
                "its `longest-on`, `interlock` or `restore` keeps it off".to_owned()
            }
            Cause::Failsafe => Delay::Failsafe.to_string(),
            Cause::RestartLoop => Delay::RestartLoop.to_string(),
            other => other.name(),
        }
    }
}

/// Tells whether a value of the key `reason` stands for the board's own decision, and not for a
/// client. A press of a button counts as the board's decision.
pub fn is_automatic_cause(name: &str) -> bool {
    const PREFIXES: [&str; 5] =
        [WIRE_PREFIX, THRESHOLD_PREFIX, "rule ", INTERLOCK_PREFIX, "the pause or removal of "];
    let others = [
        Cause::Start(None),
        Cause::Automation(KeyPart::Schedule),
        Cause::AutomationEnded,
        Cause::Deadline,
        Cause::Limit,
        Cause::Rest,
        Cause::NoCatchUp,
        Cause::RestartLoop,
        Cause::Shutdown,
        Cause::Reload,
        Cause::Restart,
        Cause::Rewind,
    ];
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || others.iter().any(|cause| cause.name() == name)
}

/// A cause that was read back from the key `reason`, as far as decisions depend on it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StoredCause {
    /// The output has stopped or started, with its board or in a reload. No command was involved.
    Startup,
    /// The wire with this `KeyPart::automation_id`.
    Wire(String),
    Other,
}

impl StoredCause {
    /// Classifies a result of [`Cause::name`].
    pub(crate) fn parse(name: &str) -> StoredCause {
        let starts =
            [Cause::Start(None), Cause::Shutdown, Cause::Reload, Cause::Restart, Cause::Rewind];
        match name.strip_prefix(WIRE_PREFIX) {
            Some(input) => StoredCause::Wire(input.to_owned()),
            None if starts.iter().any(|cause| cause.name() == name) => StoredCause::Startup,
            None => StoredCause::Other,
        }
    }
}

/// A stored cause, as far as its display depends on it. Reports and histories store causes as text,
/// so that text cannot change.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", content = "name", rename_all = "kebab-case")]
pub enum ShownCause<'a> {
    Startup,
    LongestOn,
    Failsafe,
    AutomationEnded,
    /// The input of a wire or a threshold, as `BOARD/NAME`.
    Input(&'a str),
    /// Another output of the same board.
    Interlock(&'a str),
    /// The name of a client, or a text that needs no translation, such as `rule evening`.
    Other(&'a str),
}

impl<'a> ShownCause<'a> {
    /// Parses the field `by` of a report or a history.
    pub fn parse(by: &'a str) -> ShownCause<'a> {
        let after = |prefix: &str| by.strip_prefix(prefix);

        if by == STARTUP_CAUSE {
            ShownCause::Startup
        } else if by == Cause::LongestOn.name() {
            ShownCause::LongestOn
        } else if by == Cause::Failsafe.name() {
            ShownCause::Failsafe
        } else if by == Cause::AutomationEnded.name() {
            ShownCause::AutomationEnded
        } else if let Some(input) = after(WIRE_PREFIX).or(after(THRESHOLD_PREFIX)) {
            ShownCause::Input(input)
        } else if let Some(output) = after(INTERLOCK_PREFIX) {
            ShownCause::Interlock(output)
        } else {
            ShownCause::Other(after("access ").or(after("user ")).unwrap_or(by))
        }
    }
}

/// What keeps a working output from having its requested level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub(crate) enum Delay {
    #[display("failsafe: the board has not reached the cluster since it started")]
    StartupFailsafe,
    #[display("failsafe: the board lost its quorum, and has not had it back for `failsafe-after`")]
    Failsafe,
    #[display("its board may be in a restart loop")]
    RestartLoop,
    #[display("its program is running")]
    Program,
    #[display("its wires switch it too often")]
    RateLimit,
    #[display("waiting for its interlock")]
    Interlock,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_keep_their_released_encoding() {
        let wire = Cause::Wire(DeviceName::new("hall", "button"));
        for (cause, name, stored) in [
            (Cause::Start(None), "the start of its board", StoredCause::Startup),
            (wire, "wire from hall/button", StoredCause::Wire("hall/button".to_owned())),
            (Cause::Deadline, "timer", StoredCause::Other),
        ] {
            assert_eq!(cause.name(), name);
            assert_eq!(StoredCause::parse(name), stored);
        }
    }
}

/// A level that something asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Demand {
    pub(crate) level: Level,
    pub(crate) cause: Cause,
}

impl Demand {
    pub(crate) fn off(cause: Cause) -> Demand {
        Demand { level: Level::OFF, cause }
    }
}
