//! `gpio why`: shows what each priority wants for an output, and which priority decides.
//!
//! ```text
//! house/boiler is off: a limit needs house/floor below 28 until 30
//!    PRIORITY        WANTS  REASON
//!    1 safety        -
//! -> 2 limit         off    house/floor below 28 until 30: false (40 °C)
//!    3 override      -
//!    4 rules         on     rule warm: on while house/bath is below 20. Now on until 20 (house/bath: 18 °C)
//!    5 last command  -
//! ```
//!
//! The output's board makes the decision, and reports it as a `Control` with one `PriorityRow` for
//! each priority. The first priority that wants a level decides. This module only adds the stored
//! rules and the current readings.

use std::collections::BTreeSet;

use serde::{Serialize, Serializer};
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::CliResult;
use solder_device_logic::{
    Combine, Control, DeviceName, DeviceState, Health, KeyPart, Overview, Priority, PriorityRow,
    RuleCondition, RuleConditionStatus, describe_stored,
};

use super::automations::{describe_progress, with_readings};
use super::get::{DeviceReport, require_online};
use super::list::describe_cause;
use super::own_board::{self, KnownDevices};
use super::{conditions, limit, lookup, output_state, rounded_with_unit};

const PRIORITIES: [(Priority, &str); 5] = [
    (Priority::Safety, "1 safety"),
    (Priority::Limit, "2 limit"),
    (Priority::Override, "3 override"),
    (Priority::Rules, "4 rules"),
    (Priority::Command, "5 last command"),
];

pub(super) async fn run(name: &str, session: &Session) -> CliResult {
    let KnownDevices { ref overview, has_all_boards } =
        own_board::read_for(&[name], session).await?;

    let output = &lookup(name, overview)?;
    let state = output_state(output, overview)?;
    let control = control_of(state);
    session.printer().print(&Explanation { output, state, control, overview, has_all_boards })?;

    // The text says that the state is the last known state, but the JSON is that of `gpio get`.
    if session.style.format == Format::Json { require_online(output, state) } else { Ok(()) }
}

/// Returns `None` if the board is offline.
fn control_of(state: &DeviceState) -> Option<Control> {
    if state.health == Health::Offline {
        return None;
    }
    if state.control.is_some() {
        return state.control.clone();
    }

    // A board omits the table while nothing but the last command wants a level.
    let level = state.state.clone();
    let last_command = PriorityRow {
        priority: Priority::Command,
        level: level.clone(),
        reason: state.by.clone(),
        ..PriorityRow::default()
    };
    Some(Control {
        level,
        decided_by: Priority::Command,
        rows: vec![last_command],
        ..Control::default()
    })
}

struct Explanation<'a> {
    output: &'a DeviceName,
    state: &'a DeviceState,
    /// `None` if the board's decision is unknown. The table then shows only what is stored.
    control: Option<Control>,
    overview: &'a Overview,
    has_all_boards: bool,
}

/// The JSON is that of `gpio get`, which includes the board's decision and the stored rules.
impl Serialize for Explanation<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        DeviceReport::new(self.output, self.state).serialize(serializer)
    }
}

impl Report for Explanation<'_> {
    fn write_text(&self, output: &mut Output, format: Format) {
        output.single_line(self.headline());
        output.list(&self.table(), format);
        for note in self.notes() {
            output.single_line(format_args!("Note: {note}"));
        }
    }
}

impl Explanation<'_> {
    fn headline(&self) -> String {
        let output = self.output;
        let DeviceState { state: level, reason, .. } = self.state;
        if !self.state.is_known() {
            let reason = if reason.is_empty() { "its board has not set it yet" } else { reason };
            return format!("{output} has no state: {reason}");
        }
        let Some(control) = &self.control else {
            return format!("{output} was last seen as {level}: {reason}");
        };

        let mut headline = format!("{output} is {level}");
        if control.level != *level {
            headline = format!("{headline}, but should be {}", control.level);
        }
        match control.row(control.decided_by).map(describe_row) {
            Some(reason) if !reason.is_empty() => format!("{headline}: {reason}"),
            _ => headline,
        }
    }

    /// The headings, and a row for each priority. Each further reason has a row of its own.
    fn table(&self) -> Vec<[String; 3]> {
        let mut rows = vec![["   PRIORITY", "WANTS", "REASON"].map(str::to_owned)];
        for (priority, name) in PRIORITIES {
            let wants = match self.row(priority) {
                Some(row) if !row.level.is_empty() => &row.level,
                _ if self.control.is_none() => "?",
                _ => "-",
            };

            let mut reasons = self.reasons(priority).into_iter();
            let first_reason = reasons.next().unwrap_or_default();
            rows.push([self.label(priority, name), wants.to_owned(), first_reason]);
            rows.extend(reasons.map(|reason| [String::new(), String::new(), reason]));
        }
        rows
    }

    fn row(&self, priority: Priority) -> Option<&PriorityRow> {
        self.control.as_ref()?.row(priority)
    }

    fn label(&self, priority: Priority, name: &str) -> String {
        let decides = self.control.as_ref().is_some_and(|control| control.decided_by == priority);
        let marker = if decides { "->" } else { "  " };
        if priority != Priority::Rules || self.state.mode() == Combine::Any {
            return format!("{marker} {name}");
        }

        match &self.state.combine {
            Some(mode) => format!("{marker} {name} ({mode})"),
            None if self.rules().len() > 1 => format!("{marker} {name} (latest)"),
            None => format!("{marker} {name}"),
        }
    }

    fn reasons(&self, priority: Priority) -> Vec<String> {
        let details = match priority {
            Priority::Limit => self.limit_conditions(),
            Priority::Rules => self.rules(),
            Priority::Safety | Priority::Override | Priority::Command => Vec::new(),
        };
        if details.is_empty() {
            Vec::from_iter(self.row(priority).map(describe_row))
        } else {
            details
        }
    }

    /// The conditions that the board enforces. If it reports none, the stored limit and its status.
    fn limit_conditions(&self) -> Vec<String> {
        match (&self.control, &self.state.limit) {
            (Some(control), _) if !control.limits.is_empty() => {
                control.limits.iter().map(|condition| self.describe_condition(condition)).collect()
            }
            (_, Some(stored)) => {
                let status = limit::status(self.state);
                vec![format!("{}: {status}", describe_stored(&KeyPart::Limit, stored))]
            }
            (_, None) => Vec::new(),
        }
    }

    fn describe_condition(
        &self,
        RuleConditionStatus { condition, holds }: &RuleConditionStatus,
    ) -> String {
        let truth = holds.map_or("unknown".to_owned(), |holds| holds.to_string());
        match self.reading(condition) {
            Some(reading) => format!("{condition}: {truth} ({reading})"),
            None => format!("{condition}: {truth}"),
        }
    }

    /// The state of each device in a condition, or why its only device has no state.
    fn reading(&self, text: &str) -> Option<String> {
        let condition = RuleCondition::parse(text).ok()?;
        if condition.devices().count() > 1 {
            return Some(conditions::readings(&[condition], self.overview))
                .filter(|it| !it.is_empty());
        }

        let state = self.overview.devices.get(&condition.subject()?.to_string())?;
        Some(if state.health == Health::Healthy {
            rounded_with_unit(state)
        } else {
            state.reason.clone()
        })
    }

    /// Each stored rule, and what it wants.
    fn rules(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (part, rule) in self.state.automation_keys() {
            let source = part.automation_id();
            let mut line = format!("{source}: {}", describe_stored(&part, rule));
            if let Some(progress) = self.state.progress.get(&source) {
                line += &format!(". Now {}", describe_progress(progress));
            }
            lines.push(with_readings(line, &part, rule, self.overview));
        }
        lines
    }

    /// Problems that the table does not show.
    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.state.health == Health::Healthy && !self.state.reason.is_empty() {
            notes.push(self.state.reason.clone());
        }
        if let Some(wanted) = &self.state.wanted {
            notes.push(format!("'{}' was requested: {}", wanted.level, wanted.why));
        }
        notes.extend(self.unknown_inputs());
        notes.extend(self.overview.wiring_errors(self.output).iter().map(ToString::to_string));
        if !self.has_all_boards {
            notes.push(
                "the store is unavailable, so other boards' readings are not shown".to_owned(),
            );
        }

        let Some(control) = &self.control else { return notes };
        if control.needs_clock {
            notes.push("a time window is waiting for the board's clock to be set".to_owned());
        }
        // A blocked output needs a person before it can come on, as after `longest-on` has expired.
        if control.blocked.is_some() && control.decided_by != Priority::Limit {
            notes.push(format!(
                "to let the rules decide, run `solder gpio set {} auto`",
                self.output
            ));
        }
        notes
    }

    /// Explains each unknown or offline device that an active rule reads, as its input or in a
    /// condition.
    fn unknown_inputs(&self) -> Vec<String> {
        let mut inputs = BTreeSet::new();
        for (part, automation) in self.state.active_automations() {
            inputs.extend(automation.inputs(&part).map(DeviceName::to_string));
        }

        let mut notes = Vec::new();
        for input in inputs {
            let reason = match self.overview.devices.get(&input) {
                None if !self.has_all_boards => continue,
                None => "it does not exist, or you may not read it",
                Some(state) if state.health == Health::Healthy => continue,
                Some(state) if state.is_usable_set_point() => {
                    let (value, reason) = (rounded_with_unit(state), &state.reason);
                    notes.push(format!("rules use the last value of {input}, {value}: {reason}"));
                    continue;
                }
                Some(state) if state.reason.is_empty() => "its board has not read it yet",
                Some(state) => &state.reason,
            };
            notes.push(format!("{input} is unknown: {reason}"));
        }
        notes
    }
}

/// The reason in a row, and its end if it has one.
fn describe_row(row: &PriorityRow) -> String {
    let reason = describe_cause(&row.reason);
    let end = row.end();
    if end.is_empty() { reason.to_owned() } else { format!("{reason}, {end}") }
}
