//! The results of the commands that act on a device: `gpio set`, `pulse`, `press` and `cancel`.
//!
//! The JSON fields have the names of the fields in the response to `PUT /devices/BOARD/NAME`.

use std::time::Duration;

use serde::Serialize;
use serde_json::Value;
use solder_base::input::write_duration;
use solder_cli::{Format, Output, Report};
use solder_device_logic::{Action, Command, Control, Level, Priority, PriorityRow};

use super::numeric_value;
use super::requests::UserCommand;

/// The server's response to a device command.
#[derive(Serialize)]
pub(super) struct CommandResponse {
    pub(super) device: String,
    /// The reported state. For a pending command, a phrase such as `on once hall is back`.
    #[serde(skip)]
    state: String,
    /// The unit of a virtual number.
    #[serde(skip_serializing_if = "Option::is_none")]
    unit: Option<String>,
    /// The command applies when the board is back online.
    pending: bool,
    pulsed: bool,
    /// The cluster has the new state, and not only the device's board.
    shared: bool,
    /// The server is in contact with the cluster.
    quorum: bool,
    /// What each priority (safety, limit, override, rules, last command) wants for the output now.
    /// `None` if its board does not report that.
    #[serde(skip_serializing_if = "Option::is_none")]
    control: Option<Control>,
}

impl CommandResponse {
    pub(super) fn decode(json: &Value) -> CommandResponse {
        let device = json["device"].as_str().unwrap_or_default().to_owned();
        let state = json["state"].as_str().unwrap_or_default().to_owned();

        CommandResponse {
            pending: json["pending"] == true,
            unit: json["unit"].as_str().map(str::to_owned),
            pulsed: json["pulsed"] == true,
            shared: json["shared"] != false,
            quorum: json["quorum"] != false,
            control: serde_json::from_value(json["control"].clone()).ok(),
            device,
            state,
        }
    }

    /// The setting `longest-on`, if it ends a timed command early.
    fn longest_on(&self) -> Option<Duration> {
        self.control.as_ref()?.longest_on_ms.map(Duration::from_millis)
    }

    /// See `PriorityRow::then`.
    fn after_timed_off(&self, command: &UserCommand) -> Option<&str> {
        let Some(Command::Action(Action::Timed(Level::OFF, _))) = command.parsed else {
            return None;
        };

        let held = self.row(Priority::Override).filter(|held| !held.end().is_empty())?;
        Some(held.then.as_str()).filter(|then| !then.is_empty())
    }

    fn row(&self, priority: Priority) -> Option<&PriorityRow> {
        self.control.as_ref()?.row(priority)
    }
}

/// The result of `gpio set` or `gpio pulse` for one output.
#[derive(Serialize)]
pub(super) struct CommandReport<'a> {
    #[serde(flatten)]
    response: &'a CommandResponse,
    command: &'a str,
    /// `None` while the command is pending.
    state: Option<&'a str>,
    value: Option<f64>,
    /// The event that ends the override, such as `the next command`. An override is a command that
    /// holds a level against the output's rules.
    until: Option<&'a str>,
    /// When the override ends at the latest, in RFC 3339 format. `None` until the board has checked
    /// its clock.
    until_time: Option<&'a str>,
    /// What follows `off --for`, such as `on` or `stays off`.
    then: Option<&'a str>,
    /// How long a timed command holds its level at most.
    duration_ms: Option<u128>,
    #[serde(skip)]
    parsed: Option<&'a Command>,
}

impl<'a> CommandReport<'a> {
    pub(super) fn new(command: &'a UserCommand, response: &'a CommandResponse) -> Self {
        let state = (!response.pending).then_some(response.state.as_str());
        let held = response.row(Priority::Override);
        let duration_ms = match command.parsed {
            Some(Command::Action(Action::Timed(_, duration))) => {
                Some(duration.min(response.longest_on().unwrap_or(duration)).as_millis())
            }
            _ => None,
        };

        CommandReport {
            response,
            command: &command.text,
            state,
            value: state.and_then(numeric_value),
            until: held.map(|held| held.until.as_str()).filter(|event| !event.is_empty()),
            until_time: held.map(|held| held.until_time.as_str()).filter(|time| !time.is_empty()),
            then: response.after_timed_off(command),
            duration_ms,
            parsed: command.parsed.as_ref(),
        }
    }

    /// Describes the output's level, and how long the command holds it.
    fn describe_level(&self) -> String {
        let state = &self.response.state;
        if let Some(longest) = self.response.longest_on() {
            let longest = write_duration(longest);
            return format!("{state} for at most {longest} in total, because of its longest-on");
        }

        let end = self.response.row(Priority::Override).map(PriorityRow::end).unwrap_or_default();
        let has_rules = self.response.row(Priority::Rules).is_some();

        match self.parsed {
            // Without rules, the duration already says when the command ends.
            Some(Command::Action(action @ Action::Timed(..))) if end.is_empty() || !has_rules => {
                match self.then {
                    Some(then) => format!("{action}, then {then}"),
                    None => action.to_string(),
                }
            }
            _ if end.is_empty() => state.clone(),
            _ => format!("{state} {end}"),
        }
    }
}

impl Report for CommandReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        let CommandResponse { device, state, pending, pulsed, shared, quorum, .. } = self.response;
        let result = if *pulsed {
            format!("{device} was pulsed")
        } else if *pending {
            format!("{device} is {state}")
        } else if let Some(unit) = &self.response.unit {
            format!("{device} is {state} {unit}")
        } else {
            format!("{device} is {}", self.describe_level())
        };

        let problem = match (shared, quorum) {
            (true, _) => return output.line(result),
            (false, true) => "the cluster has not confirmed it yet",
            (false, false) => {
                "this board is cut off from the cluster or cannot use its storage, and will sync \
                 when it can"
            }
        };
        output.line(format_args!("{result}. Applied locally: {problem}"));
    }
}

/// The result of `gpio press`.
#[derive(Serialize)]
pub(super) struct PressReport {
    pub(super) device: String,
    pub(super) duration_ms: u128,
}

impl Report for PressReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("{} was pressed", self.device));
    }
}

/// The result of `gpio cancel`.
#[derive(Serialize)]
pub(super) struct CancelReport {
    device: String,
    pending: bool,
}

impl CancelReport {
    pub(super) fn new(device: String) -> CancelReport {
        CancelReport { device, pending: false }
    }
}

impl Report for CancelReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(format_args!("{} no longer has a pending command", self.device));
    }
}
