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
use solder_base::types::KeyRange;
use solder_client::rpc::{DeleteRangeRequest, TxnRequest};
use solder_control::device::{
    Automation, AutomationStatus, Days, DeviceName, Gate, Gesture, IfUnknown, KeyPart, Overview,
    Rule, Threshold, TimeOfDay, Trigger, Window, Wire,
};
use solder_edge::devices::parse_device_name;

use super::list::filter_board;
use super::{lookup, print_notes};
use crate::{CliError, CliResult, Format, Output, Session, store, values};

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
struct Limit(f64, String);

impl Limit {
    fn parse(given: &str) -> Result<Limit, String> {
        let text = input::unquote(given);
        let (number, unit) = text.split_at(
            text.rfind(|char: char| char.is_ascii_digit()).map_or(text.len(), |at| at + 1),
        );
        Ok(Limit(Threshold::parse_limit(number)?, unit.trim().to_owned()))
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
    let (overview, mut rows, mut items) =
        (filter_board(overview, args.board.as_deref()), Vec::new(), Vec::new());
    for (output, state) in &overview.devices {
        let schedule = state
            .schedule
            .iter()
            .filter(|_| is_all)
            .map(|rule| (KeyPart::Schedule.automation_id(), rule));
        for (input, rule) in
            state.wires.iter().map(|(input, rule)| (input.clone(), rule)).chain(schedule)
        {
            let progress = state.progress.get(&input).filter(|_| is_all);
            let mut item = json!({ "input": input, "output": output, "does": rule });
            progress.inspect(|progress| item["now"] = json!(progress));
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
    rows.insert(0, ["INPUT", "OUTPUT", "RULE", "STATUS"].map(str::to_owned));
    let columns = if is_all { 4 } else { 3 };
    output.list(&Vec::from_iter(rows.iter().map(|row| &row[..columns])), session.style.format);
    overview.notes.iter().for_each(|note| output.single_line(format_args!("Note: {note}")));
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
    fn rule(&self) -> Result<Rule, String> {
        let if_unknown = self.if_unknown;
        let Some(Limit(start, _)) = self.below.clone().or(self.above.clone()) else {
            let trigger = self
                .hold
                .map_or(if self.toggle { Trigger::Toggle } else { Trigger::Follow }, Trigger::Hold);
            let (gesture, debounce) =
                (self.on.unwrap_or_default(), self.debounce.unwrap_or_default());
            return Ok(Rule::Wire(Wire {
                trigger,
                gesture,
                inverts: self.invert,
                debounce,
                if_unknown,
            }));
        };
        // The error shows an example in the stored syntax. Rewrite its words as flags.
        let as_flags =
            |error: String| error.replace("example ", "example --").replace(" until ", " --until ");
        Ok(Rule::Threshold(Threshold {
            min_on: self.min_on.unwrap_or_default(),
            min_off: self.min_off.unwrap_or_default(),
            if_unknown: if_unknown.unwrap_or(IfUnknown::Off),
            ..Threshold::new(self.below.is_some(), start, self.until.as_ref().map(|until| until.0))
                .map_err(as_flags)?
        }))
    }
}

/// Sets, pauses, resumes or removes the wire or threshold from an input to an output. A unit that
/// was typed after a limit must match the sensor's unit, because values are not converted.
pub(super) async fn wire(args: WireArgs, overview: &Overview, session: &Session) -> CliResult {
    let rule = args.rule().map_err(CliError::usage)?;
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
    let source = part.automation_id();
    let unit = overview.devices.get(&source).map_or("", |sensor| &sensor.unit);
    let normalize = |unit: &str| unit.replace('°', "").to_lowercase();
    let differs = |typed: &str| {
        !normalize(typed).is_empty() && !unit.is_empty() && normalize(typed) != normalize(unit)
    };
    let limits = [&args.below, &args.above, &args.until];
    if let Some(Limit(_, typed)) = limits.into_iter().flatten().find(|limit| differs(&limit.1)) {
        return Err(CliError::usage(format!(
            "{source} measures in {unit}, not in {typed}. Convert the values"
        )));
    }
    let key = AutomationKey::read(&args.output, part, remove, overview, session).await?;
    let automation = match () {
        () if remove => None,
        () if pause || resume => Some(Automation { is_paused: pause, ..key.automation()? }),
        () => Some(Automation { rule, gate: args.gate, is_paused: false }),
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
    key.write(None, overview, session).await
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
        None if change.remove => return key.write(None, overview, session).await,
        None => Automation { is_paused: change.pause, ..key.automation()? },
        Some(_) if replace || key.value.is_none() && !change.remove => {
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
            (Some(at), true) => _ = windows.remove(at),
            (Some(_), false) => {}
        }
    }
    let has_windows = automation.rule != Rule::Schedule(Vec::new());
    key.write(has_windows.then_some(automation), overview, session).await
}

/// Resolves a device name. `allow_unknown` also accepts unknown devices, so that their automations
/// can be removed.
fn find_device(given: &str, allow_unknown: bool, overview: &Overview) -> CliResult<DeviceName> {
    match lookup(given, overview) {
        Err(_) if allow_unknown => parse_device_name(given).map_err(CliError::usage),
        found => found,
    }
}

/// The key that stores one automation, with the value and mod revision that were read.
struct AutomationKey {
    output: DeviceName,
    part: KeyPart,
    value: Option<String>,
    revision: i64,
}

impl AutomationKey {
    async fn read(
        output: &str,
        part: KeyPart,
        allow_unknown: bool,
        overview: &Overview,
        session: &Session,
    ) -> CliResult<AutomationKey> {
        print_notes(overview.notes.iter().map(String::as_str));
        let output = find_device(output, allow_unknown, overview)?;
        let found = session.range(KeyRange::single(output.key(&part)), "devices").await?.kvs.pop();
        let value = found.as_ref().map(|found| String::from_utf8_lossy(&found.value).into_owned());
        Ok(AutomationKey {
            output,
            part,
            value,
            revision: found.map_or(0, |found| found.mod_revision),
        })
    }

    fn not_found(&self) -> CliError {
        match self.part.input() {
            Some(input) => CliError::other(format!("{input} is not wired to {}", self.output)),
            None => CliError::other(format!("{} has no schedule", self.output)),
        }
    }

    fn automation(&self) -> CliResult<Automation> {
        let invalid = |error| {
            CliError::other(format!(
                "the stored automation is invalid and must be removed: {error}"
            ))
        };
        Automation::parse(&self.part, self.value.as_ref().ok_or_else(|| self.not_found())?)
            .map_err(invalid)
    }

    /// Writes or deletes the key, and prints the result.
    ///
    /// `None` deletes. Otherwise the automation is validated, and written only if the key has not
    /// changed since `read`. Notes on standard error then point out behaviour that may surprise the
    /// user.
    async fn write(
        &self,
        automation: Option<Automation>,
        overview: &Overview,
        session: &Session,
    ) -> CliResult {
        let (key, output) = (self.output.key(&self.part), &self.output);
        let source = self.part.input().map_or("the schedule".to_owned(), DeviceName::to_string);
        let Some(mut automation) = automation else {
            let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
            if session.client.delete_range(&request).await?.deleted == 0 {
                return Err(self.not_found());
            }
            outln!("{source} no longer switches {output}");
            if let Ok(Automation { rule: Rule::Wire(wire), .. }) = self.automation()
                && matches!(wire.trigger, Trigger::Follow | Trigger::Toggle)
            {
                errln!(
                    "{output} keeps its level. To switch it off, run `solder gpio set {output} off`."
                );
            }
            return Ok(());
        };
        if let Some(gate) = &mut automation.gate {
            gate.device = find_device(&gate.device.to_string(), false, overview)?;
        }
        let text = automation.to_string();
        Automation::parse(&self.part, &text).map_err(CliError::usage)?;
        overview.check_automation(output, &self.part, &automation).map_err(CliError::other)?;
        let state = overview.devices.get(&output.to_string());
        // A momentary output gives a pulse instead of keeping a level.
        let is_momentary = state.is_some_and(|state| state.momentary);
        let wire = if let Rule::Wire(wire) = automation.rule { Some(wire) } else { None };
        if is_momentary && wire.is_some_and(|wire| wire.if_unknown.is_some()) {
            return Err(CliError::other(format!(
                "{output} is momentary, so only presses switch it. Leave out --if-unknown"
            )));
        }
        let compare = vec![store::mod_revision_is(&key, self.revision)];
        let request =
            TxnRequest { compare, success: vec![store::put(key, &*text, 0)], failure: Vec::new() };
        if !session.client.txn(&request).await?.succeeded {
            return Err(CliError::other(
                "another client has just changed this automation. Check it, and try again",
            ));
        }
        outln!("{source} switches {output}: {text}");
        let is_schedule = self.part == KeyPart::Schedule;
        let is_other_kind =
            |id: &String| (KeyPart::from_automation_id(id) == KeyPart::Schedule) != is_schedule;
        // Whether a schedule was written for an output that has a threshold, or the reverse.
        let has_both =
            wire.is_none() && state.is_some_and(|state| state.progress.keys().any(is_other_kind));
        if has_both && !automation.is_paused {
            errln!(
                "{output} has a schedule and a threshold. The threshold takes over an hour after each change of the schedule."
            );
        }
        if wire.is_some_and(|wire| wire.trigger == Trigger::Follow && wire.if_unknown.is_none())
            && !is_momentary
            && !automation.is_paused
        {
            errln!(
                "If {source} fails or goes offline, {output} will hold its level. Add --if-unknown off to switch it off instead."
            );
        }
        Ok(())
    }
}
