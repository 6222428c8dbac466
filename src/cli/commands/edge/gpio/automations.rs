//! Edits and lists automations: `gpio wire`, `gpio schedule`, `gpio wires` and `gpio automations`.
//!
//! An automation is a rule that switches an output, and is stored in one key of that output. A
//! *wire* lets an input, such as a button, switch the output. A *threshold* is a wire from a
//! sensor, with limits. A *schedule* is a list of daily time windows. A *gate* (`--while`) keeps
//! the output off unless another device has a given state. `Overview` is the server's report on all
//! devices.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use solder_base::input;
use solder_control::device::{
    Automation, AutomationError, AutomationStatus, Days, Gate, Gesture, IfUnknown, KeyPart,
    Overview, Rule, Threshold, TimeOfDay, Trigger, Window, Wire,
};

use super::automation_key::{AutomationKey, find_device};
use super::list::filter_board;
use crate::{CliError, CliResult, Format, Output, Session, values};

const THRESHOLD: &str = "Thresholds";

/// `gpio automations` and `access revoke` list a schedule as an input with this name.
const SCHEDULE_INPUT: &str = "schedule";

#[derive(Subcommand)]
pub(crate) enum WiresCommand {
    /// List wires and thresholds.
    List(ListArgs),
    /// Let an input or a sensor switch an output, like 'solder gpio wire'.
    Add(Box<WireArgs>),
    /// Remove a wire or a threshold.
    Remove(RemoveArgs),
}

/// The commands of `gpio automations`.
#[derive(Subcommand)]
pub(crate) enum RulesCommand {
    /// List all automations with their next change.
    List(ListArgs),
    /// Add a wire, a threshold or a schedule.
    #[command(subcommand)]
    Add(NewRule),
    /// Remove a wire, a threshold or a schedule.
    Remove(RemoveArgs),
}

#[derive(Subcommand)]
pub(crate) enum NewRule {
    /// Let an input or a sensor switch an output, like 'solder gpio wire'.
    Wire(Box<WireArgs>),
    /// Switch an output on during a daily time window, like 'solder gpio schedule'.
    Schedule(ScheduleArgs),
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// List only what switches this board's outputs.
    board: Option<String>,
}

#[derive(Args)]
pub(crate) struct RemoveArgs {
    /// The input or sensor, as BOARD/NAME. The word 'schedule' selects the output's schedule.
    input: String,
    /// The output, as BOARD/NAME.
    output: String,
}

/// A number, and the unit that was typed after it.
#[derive(Clone)]
struct Limit {
    value: f64,
    unit: String,
}

impl Limit {
    fn parse(given: &str) -> Result<Limit, AutomationError> {
        let text = input::unquote(given);
        let last_digit = text.rfind(|char: char| char.is_ascii_digit());
        let (number, unit) = text.split_at(last_digit.map_or(text.len(), |at| at + 1));
        Ok(Limit { value: Threshold::parse_limit(number)?, unit: unit.trim().to_owned() })
    }
}

#[derive(Args)]
pub(crate) struct WireArgs {
    /// The input or sensor, as BOARD/NAME.
    input: String,
    /// The output, as BOARD/NAME.
    output: String,
    /// Toggle the output with each press. By default, the output is on while the input is on.
    #[arg(long, conflicts_with = "hold")]
    toggle: bool,
    /// The event that toggles the output: press, short-press, long-press, double-press, or change
    /// (for a rocker switch).
    #[arg(long, value_name = "EVENT", requires = "toggle", conflicts_with = "invert", value_parser = Gesture::parse)]
    on: Option<Gesture>,
    /// Switch the output on with a press, and off this long after the input is released.
    #[arg(long, value_name = "DURATION", value_parser = values::nonzero_duration)]
    hold: Option<Duration>,
    /// Treat the input as pressed while it is off.
    #[arg(long)]
    invert: bool,
    /// Ignore the input for this time after each change.
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    debounce: Option<Duration>,
    /// What to do with the output while the input has failed or its board is offline: switch it
    /// off, switch it on, or hold its level.
    #[arg(long, value_name = "off|on|hold", conflicts_with = "toggle", value_parser = IfUnknown::parse)]
    if_unknown: Option<IfUnknown>,
    #[command(flatten)]
    change: ChangeArgs,
    /// Switch the output on when the sensor falls below this value.
    #[arg(long, value_name = "NUMBER", group = "limit", help_heading = THRESHOLD, allow_hyphen_values = true, value_parser = Limit::parse)]
    #[arg(conflicts_with_all = ["toggle", "hold", "invert", "debounce"])]
    below: Option<Limit>,
    /// Switch the output on when the sensor rises above this value.
    #[arg(long, value_name = "NUMBER", group = "limit", help_heading = THRESHOLD, allow_hyphen_values = true, value_parser = Limit::parse)]
    #[arg(conflicts_with_all = ["toggle", "hold", "invert", "debounce"])]
    above: Option<Limit>,
    /// Switch the output off again when the sensor reaches this value.
    #[arg(long, value_name = "NUMBER", requires = "limit", help_heading = THRESHOLD, allow_hyphen_values = true, value_parser = Limit::parse)]
    until: Option<Limit>,
    /// Keep the output on for at least this time.
    #[arg(long, value_name = "DURATION", requires = "limit", help_heading = THRESHOLD, value_parser = values::duration)]
    min_on: Option<Duration>,
    /// Keep the output off for at least this time.
    #[arg(long, value_name = "DURATION", requires = "limit", help_heading = THRESHOLD, value_parser = values::duration)]
    min_off: Option<Duration>,
    /// Keep the output off unless a device has this state, for example 'attic/window off'.
    #[arg(long = "while", value_name = "CONDITION", requires = "limit", help_heading = THRESHOLD, value_parser = Gate::parse)]
    gate: Option<Gate>,
}

#[derive(Args)]
pub(crate) struct ScheduleArgs {
    /// The output, as BOARD/NAME.
    output: String,
    /// Start of the window, for example 18:00, sunrise or sunset-30m.
    #[arg(long, value_name = "TIME", requires = "to", conflicts_with_all = ["pause", "resume"], value_parser = TimeOfDay::parse)]
    #[arg(required_unless_present = "change")]
    from: Option<TimeOfDay>,
    /// End of the window. It may be on the next day.
    #[arg(long, value_name = "TIME", requires = "from", value_parser = TimeOfDay::parse)]
    to: Option<TimeOfDay>,
    /// Days on which the window starts, for example mon-fri or sat,sun [default: daily].
    #[arg(long, requires = "from", value_parser = Days::parse)]
    days: Option<Days>,
    /// Keep the output off in all windows unless a device has this state, for example 'garden/rain
    /// off'.
    #[arg(long = "while", value_name = "CONDITION", requires = "from", value_parser = Gate::parse)]
    gate: Option<Gate>,
    /// Replace the whole schedule, instead of adding a window.
    #[arg(long, requires = "from", conflicts_with = "change")]
    replace: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Args)]
#[group(id = "change", multiple = false)]
struct ChangeArgs {
    /// Pause the automation and keep its settings.
    #[arg(long)]
    pause: bool,
    /// Resume a paused automation.
    #[arg(long)]
    resume: bool,
    /// Remove the automation.
    #[arg(long)]
    remove: bool,
}

/// Prints the automations. Unless `is_all`, omits schedules and the `STATUS` column, as
/// `gpio wires` does.
pub(super) fn print(
    overview: &Overview,
    args: &ListArgs,
    is_all: bool,
    session: &Session,
) -> CliResult {
    let overview = filter_board(overview, args.board.as_deref());
    let mut rows = vec![["INPUT", "OUTPUT", "RULE", "STATUS"].map(str::to_owned)];
    let mut items = Vec::new();

    for (output, state) in &overview.devices {
        let mut rules: Vec<_> =
            state.wires.iter().map(|(input, rule)| (input.clone(), rule)).collect();
        if is_all && let Some(schedule) = &state.schedule {
            rules.push((KeyPart::Schedule.automation_id(), schedule));
        }

        for (input, rule) in rules {
            let progress = if is_all { state.progress.get(&input) } else { None };
            let mut item = json!({ "input": input, "output": output, "does": rule });
            if let Some(progress) = progress {
                item["now"] = json!(progress);
            }
            items.push(item);

            let now = progress.map_or_else(|| state.reason.clone(), describe);
            rows.push([input, output.clone(), rule.clone(), now]);
        }
    }

    let mut output = Output::new();
    if session.style.format == Format::Json {
        output.line(Value::from(items));
        return Ok(());
    }

    let columns = if is_all { 4 } else { 3 };
    let rows: Vec<&[String]> = rows.iter().map(|row| &row[..columns]).collect();
    output.list(&rows, session.style.format);
    for note in &overview.notes {
        output.single_line(format_args!("Note: {note}"));
    }
    Ok(())
}

fn describe(AutomationStatus { wants, until, note }: &AutomationStatus) -> String {
    match (note.is_empty(), until.is_empty()) {
        (false, _) => format!("wants {wants}: {note}"),
        (true, true) => wants.clone(),
        (true, false) => format!("{wants} until {until}"),
    }
}

impl WireArgs {
    /// Builds a threshold if `--below` or `--above` is given, and otherwise a plain wire.
    fn rule(&self) -> CliResult<Rule> {
        match self.below.as_ref().or(self.above.as_ref()) {
            Some(start) => Ok(Rule::Threshold(self.threshold(start.value)?)),
            None => Ok(Rule::Wire(self.wire())),
        }
    }

    fn wire(&self) -> Wire {
        let trigger = match self.hold {
            Some(duration) => Trigger::Hold(duration),
            None if self.toggle => Trigger::Toggle,
            None => Trigger::Follow,
        };

        Wire {
            trigger,
            gesture: self.on.unwrap_or_default(),
            inverts: self.invert,
            debounce: self.debounce.unwrap_or_default(),
            if_unknown: self.if_unknown,
        }
    }

    fn threshold(&self, start: f64) -> CliResult<Threshold> {
        let end = self.until.as_ref().map(|until| until.value);
        let limits = Threshold::new(self.below.is_some(), start, end).map_err(|error| {
            // The error shows an example in the stored syntax. Rewrite its words as flags.
            let message = error.to_string().replace("example ", "example --");
            CliError::usage(message.replace(" until ", " --until "))
        })?;

        Ok(Threshold {
            min_on: self.min_on.unwrap_or_default(),
            min_off: self.min_off.unwrap_or_default(),
            if_unknown: self.if_unknown.unwrap_or(IfUnknown::Off),
            ..limits
        })
    }

    /// Rejects a limit whose unit differs from the sensor's unit, because values are not converted.
    fn check_units(&self, sensor: &str, overview: &Overview) -> CliResult {
        let unit = overview.devices.get(sensor).map_or("", |state| &state.unit);
        if unit.is_empty() {
            return Ok(());
        }

        let normalize = |unit: &str| unit.replace('°', "").to_lowercase();
        for limit in [&self.below, &self.above, &self.until].into_iter().flatten() {
            let typed = normalize(&limit.unit);
            if !typed.is_empty() && typed != normalize(unit) {
                return Err(CliError::usage(format!(
                    "{sensor} measures in {unit}, not in {}. Convert the values",
                    limit.unit
                )));
            }
        }
        Ok(())
    }
}

/// Sets, pauses, resumes or removes the wire or threshold from an input to an output.
pub(super) async fn wire(args: WireArgs, overview: &Overview, session: &Session) -> CliResult {
    let rule = args.rule()?;
    let ChangeArgs { pause, resume, remove } = args.change;
    if (pause || resume) && rule != Rule::Wire(Wire::default()) {
        return Err(CliError::usage(
            "--pause and --resume cannot change other settings. Omit the other flags",
        ));
    }

    let part = match &*args.input {
        SCHEDULE_INPUT if pause || resume || remove => KeyPart::Schedule,
        input => KeyPart::Wire(find_device(input, remove, overview)?),
    };
    args.check_units(&part.automation_id(), overview)?;

    let key = AutomationKey::read(&args.output, part, remove, overview, session).await?;
    if remove {
        return key.delete(session).await;
    }

    let automation = if pause || resume {
        Automation { is_paused: pause, ..key.automation()? }
    } else {
        Automation { rule, gate: args.gate, is_paused: false }
    };
    key.write(automation, overview, session).await
}

pub(super) async fn remove(args: RemoveArgs, overview: &Overview, session: &Session) -> CliResult {
    let allow_unknown = true;
    let part = match &*args.input {
        SCHEDULE_INPUT => KeyPart::Schedule,
        input => KeyPart::Wire(find_device(input, allow_unknown, overview)?),
    };

    let key = AutomationKey::read(&args.output, part, allow_unknown, overview, session).await?;
    key.delete(session).await
}

/// Edits the schedule of an output.
///
/// - Without a window, removes, pauses or resumes the whole schedule.
/// - With a window, adds it unless it exists. `--replace` starts from an empty schedule.
/// - With a window and `--remove`, removes the first matching window. Without `--days`, any days
///   match.
///
/// A schedule that has no windows left is deleted.
pub(super) async fn schedule(
    args: ScheduleArgs,
    overview: &Overview,
    session: &Session,
) -> CliResult {
    let ScheduleArgs { output, from, to, days, gate, replace, change } = args;
    let window = from.zip(to).map(|(from, to)| Window::new(from, to, days.unwrap_or(Days::ALL)));
    let window = window.transpose().map_err(CliError::usage)?;

    let key =
        AutomationKey::read(&output, KeyPart::Schedule, change.remove, overview, session).await?;
    let mut automation = match window {
        None if change.remove => return key.delete(session).await,
        None => Automation { is_paused: change.pause, ..key.automation()? },
        Some(_) if replace || (key.value.is_none() && !change.remove) => {
            Automation { rule: Rule::Schedule(Vec::new()), gate: None, is_paused: false }
        }
        Some(_) => key.automation()?,
    };
    automation.gate = gate.or(automation.gate);

    if let (Rule::Schedule(windows), Some(window)) = (&mut automation.rule, window) {
        let days_for =
            |other: &Window| days.unwrap_or(if change.remove { other.days } else { Days::ALL });
        let is_same = |other: &Window| *other == Window { days: days_for(other), ..window };
        match (windows.iter().position(is_same), change.remove) {
            (None, false) => windows.push(window),
            (None, true) => {
                return Err(CliError::other(format!("{} has no window {window}", key.output)));
            }
            (Some(index), true) => {
                windows.remove(index);
            }
            (Some(_), false) => {}
        }
    }

    if automation.rule == Rule::Schedule(Vec::new()) {
        return key.delete(session).await;
    }
    key.write(automation, overview, session).await
}
