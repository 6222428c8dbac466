//! Validates, stores and removes one rule. `gpio wire` and `gpio schedule` share these steps.
//!
//! A rule is a wire, a threshold or a schedule. An `Automation` is a rule with its conditions, and
//! is stored in one key of the output that it switches.

use clap::Args;
use serde::Serialize;
use solder_device_logic::{
    Automation, Combine, DeviceName, Form, Gate, KeyPart, Overview, Trigger,
};

use super::output_key::OutputKey;
use super::{combine, conditions, lookup, lookup_stored, output_state, rejected};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Session, store};

#[derive(Args)]
#[group(id = "change", multiple = false)]
pub(super) struct ChangeArgs {
    /// Pause the automation and keep its settings.
    #[arg(long)]
    pub(super) pause: bool,
    /// Resume a paused automation.
    #[arg(long)]
    pub(super) resume: bool,
    /// Remove the automation.
    #[arg(long)]
    pub(super) remove: bool,
}

impl ChangeArgs {
    /// Resolves a device of the rule. A rule can be paused or removed after its devices are gone.
    pub(super) fn lookup(&self, name: &str, overview: &Overview) -> CliResult<DeviceName> {
        if self.pause || self.remove {
            lookup_stored(name, overview)
        } else {
            lookup(name, overview)
        }
    }
}

/// The result of an edit. `input`, `output` and `does` are the fields of `gpio automations`.
#[derive(Serialize)]
struct RuleReport<'a> {
    input: String,
    output: String,
    /// `None` if the rule was removed.
    does: Option<&'a str>,
    removed: bool,
    paused: bool,
    /// The rule competes with another rule, and nobody has chosen how they combine.
    needs_combine: bool,
    #[serde(skip)]
    source: String,
    /// The mode that the user has chosen at the prompt.
    #[serde(skip)]
    chosen_mode: Option<Combine>,
}

impl<'a> RuleReport<'a> {
    fn new(key: &OutputKey, does: Option<&'a str>) -> Self {
        RuleReport {
            input: key.part.automation_id(),
            output: key.output.to_string(),
            does,
            removed: does.is_none(),
            paused: false,
            needs_combine: false,
            source: source(key),
            chosen_mode: None,
        }
    }
}

impl Report for RuleReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        let RuleReport { source, output: device, .. } = self;
        match self.does {
            Some(rule) => output.line(format_args!("{source} switches {device}: {rule}")),
            None => output.line(format_args!("{source} no longer switches {device}")),
        }
        if let Some(mode) = self.chosen_mode {
            output.line(combine::describe_mode(device, mode));
        }
    }
}

/// Parses the automation in `key`. Fails if it is missing or invalid.
pub(super) fn stored(key: &OutputKey) -> CliResult<Automation> {
    Automation::parse(&key.part, key.require_value()?).map_err(|error| {
        CliError::other(format!("the stored automation is invalid and must be removed: {error}"))
            .with_code(ErrorCode::InvalidInput)
    })
}

/// Returns the conditions in `key`. A missing or invalid automation has none.
pub(super) fn stored_conditions(key: &OutputKey) -> Vec<Gate> {
    stored(key).map(|automation| automation.gates).unwrap_or_default()
}

/// Deletes the rule, and prints the result.
pub(super) async fn remove(key: &OutputKey, overview: &Overview, session: &Session) -> CliResult {
    key.delete(session).await?;
    session.printer().print(&RuleReport::new(key, None))?;

    // Other rules release the output. For a follow wire, whose output is on while its input is on,
    // that depends on the board's config file.
    let Ok(Automation { form: Form::Wire(wire), .. }) = stored(key) else { return Ok(()) };
    let output = &key.output;
    let Ok(state) = output_state(output, overview) else { return Ok(()) };
    let verb = match wire.trigger {
        Trigger::Toggle | Trigger::Set(_) => "keeps",
        Trigger::Follow if state.limit.is_some() => return Ok(()),
        Trigger::Follow => "may keep",
        Trigger::Hold(_) => return Ok(()),
    };
    errln!("{output} {verb} its level. To switch it off, run `solder gpio set {output} off`.");
    Ok(())
}

pub(super) async fn set_paused(
    key: &OutputKey,
    is_paused: bool,
    overview: &Overview,
    session: &Session,
) -> CliResult {
    let automation = Automation { is_paused, ..stored(key)? };
    write(key, &automation, overview, session).await
}

/// Validates and stores the automation, and prints the result. If it competes with the output's
/// other rules, asks how they combine, or warns if nobody replies.
pub(super) async fn write(
    key: &OutputKey,
    automation: &Automation,
    overview: &Overview,
    session: &Session,
) -> CliResult {
    validate(key, automation, overview)?;

    let output = &key.output;
    let text = automation.to_string();
    let needs_mode = !automation.is_paused && combine::is_needed_after(key, &text, overview);
    let mode = if needs_mode { combine::ask(output, overview)? } else { None };

    // In one transaction, so that the rule never runs under the wrong mode.
    let mut ops = Vec::new();
    if let Some(mode) = mode {
        ops.push(store::put(output.key(&KeyPart::Combine), mode.to_string().as_str(), 0));
    }
    ops.push(key.put_op(&text));
    key.commit(ops, session).await?;

    let needs_combine = needs_mode && mode.is_none();
    session.printer().print(&RuleReport {
        paused: automation.is_paused,
        needs_combine,
        chosen_mode: mode,
        ..RuleReport::new(key, Some(&text))
    })?;

    if needs_combine {
        combine::warn(output, overview);
    }
    conditions::warn_about_changes(&stored_conditions(key), &automation.gates);
    warn_if_level_is_held(key, automation, overview);
    Ok(())
}

fn validate(key: &OutputKey, automation: &Automation, overview: &Overview) -> CliResult {
    let output = &key.output;

    // The boards will parse the stored text, so it must pass their checks.
    Automation::parse(&key.part, &automation.to_string()).map_err(CliError::usage)?;
    overview.check_automation(output, &key.part, automation).map_err(rejected)?;

    if let Form::Wire(wire) = automation.form
        && wire.if_unknown.is_some()
        && is_momentary(output, overview)
    {
        return Err(CliError::other(format!(
            "{output} is momentary, so only presses switch it. Leave out --if-unknown"
        ))
        .with_code(ErrorCode::Rejected));
    }
    Ok(())
}

/// Points out that a plain follow wire leaves the output on when its input fails.
fn warn_if_level_is_held(key: &OutputKey, automation: &Automation, overview: &Overview) {
    let Form::Wire(wire) = automation.form else { return };
    let output = &key.output;

    let holds_level = wire.trigger == Trigger::Follow && wire.if_unknown.is_none();
    if holds_level && !automation.is_paused && !is_momentary(output, overview) {
        errln!(
            "If {} fails or goes offline, {output} will hold its level. Add --if-unknown off to \
             switch it off instead.",
            source(key)
        );
    }
}

/// Whether the output gives a pulse instead of keeping a level.
fn is_momentary(output: &DeviceName, overview: &Overview) -> bool {
    overview.devices.get(&output.to_string()).is_some_and(|state| state.momentary)
}

/// What switches the output, for messages.
fn source(key: &OutputKey) -> String {
    key.part.input().map_or("the schedule".to_owned(), DeviceName::to_string)
}
