//! Stores or removes one `Automation`, and explains the result.
//! `gpio rule` and `gpio wire` share these steps.

use clap::Args;
use serde::Serialize;
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_device_logic::{
    Automation, Combine, DeviceName, Form, OutputKey, Overview, RuleCondition, Trigger,
    describe_stored,
};

use super::{conditions, legacy, lookup, lookup_stored, output_key, output_state, windows};
use crate::suggestions::command_for;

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
    /// Resolves a device of the rule. A rule can be paused or removed even if that was deleted.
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
    /// Only for a named rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    /// `None` if the rule was removed.
    does: Option<&'a str>,
    removed: bool,
    paused: bool,
    #[serde(skip)]
    key: &'a OutputKey,
}

impl<'a> RuleReport<'a> {
    fn new(key: &'a OutputKey, does: Option<&'a str>) -> Self {
        RuleReport {
            input: key.part.automation_id(),
            output: key.output.to_string(),
            name: key.part.rule_name(),
            does,
            removed: does.is_none(),
            paused: false,
            key,
        }
    }
}

impl Report for RuleReport<'_> {
    fn write_unchanged(&self, output: &mut Output, format: Format) {
        if self.removed {
            output.line(format_args!(
                "{}. Nothing was changed",
                output_key::describe_absence(self.key)
            ));
        } else {
            self.write_text(output, format);
        }
    }

    fn write_text(&self, output: &mut Output, _: Format) {
        let source = source(self.key);
        let device = &self.output;
        match self.does {
            Some(rule) => {
                let rule = describe_stored(&self.key.part, rule);
                output.line(format_args!("{source} switches {device}: {rule}"));
            }
            None => output.line(format_args!("{source} no longer switches {device}")),
        }
    }
}

/// Parses the automation in `key`. Fails if it is missing or invalid.
pub(super) fn stored(key: &OutputKey) -> CliResult<Automation> {
    Automation::parse(&key.part, output_key::require_value(key)?).map_err(|error| {
        CliError::other(format!("the stored automation is invalid and must be removed: {error}"))
            .with_code(ErrorCode::InvalidInput)
    })
}

/// Returns the conditions in `key`. A missing or invalid automation has none.
pub(super) fn stored_conditions(key: &OutputKey) -> Vec<RuleCondition> {
    stored(key).map(|automation| automation.conditions).unwrap_or_default()
}

/// Deletes the rule, and prints the result.
pub(super) async fn remove(key: &OutputKey, overview: &Overview, session: &Session) -> CliResult {
    let plan = output_key::plan(key, None, overview)?;
    let changed = output_key::commit(&plan, session).await?;
    session.printer().print_change(&RuleReport::new(key, None), changed)?;

    if changed && !plan.stores_any && !stored(key).is_ok_and(|automation| automation.is_button()) {
        legacy::note_mode(key, None, overview);
    }
    warn_if_level_remains(key, overview);
    Ok(())
}

/// Most rules release their output when they are removed. For a follow wire without
/// `if-unknown`, that depends on the board's config file.
fn warn_if_level_remains(key: &OutputKey, overview: &Overview) {
    let Ok(Automation { form: Form::Wire(wire), .. }) = stored(key) else { return };
    let output = &key.output;
    let Ok(state) = output_state(output, overview) else { return };
    let verb = match wire.trigger {
        Trigger::Toggle | Trigger::Set(_) => "keeps",
        Trigger::Follow if wire.if_unknown.is_some() => return,
        Trigger::Follow if state.limit.is_some() || state.mode() != Combine::Latest => return,
        Trigger::Follow => "may keep",
        Trigger::Hold(_) => return,
    };
    errln!("{output} {verb} its level. To switch it off, run `solder gpio set {output} off`.");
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

/// Validates and stores the automation, and prints the result.
pub(super) async fn write(
    key: &OutputKey,
    automation: &Automation,
    overview: &Overview,
    session: &Session,
) -> CliResult {
    let text = automation.to_string();
    let plan = output_key::plan(key, Some(&text), overview)?;
    let changed = output_key::commit(&plan, session).await?;

    let report = RuleReport { paused: automation.is_paused, ..RuleReport::new(key, Some(&text)) };
    session.printer().print_change(&report, changed)?;

    if !automation.is_button() && !plan.stores_any {
        legacy::note_mode(key, Some(&text), overview);
    }
    if let (Some(invalid), Err(_)) = (&key.value, stored(key)) {
        errln!("Warning: this replaces {invalid:?}, which was invalid.");
    }
    conditions::warn_about_changes(&stored_conditions(key), &automation.conditions, overview);
    if !automation.is_paused {
        output_key::warn_if_suspect(key, &plan);
    }
    windows::warn(key, automation, overview, session).await;
    Ok(())
}

/// Says what an edit without `--pause` or `--resume` has done to a paused automation.
pub(super) fn note_pause(key: &OutputKey, new: &Automation) {
    let command = command_for(&key.output, &key.part);
    if new.is_paused {
        errln!("Note: the automation is still paused. To resume it, run `{command} --resume`.");
    } else if stored(key).is_ok_and(|old| old.is_paused) {
        errln!("Warning: the paused automation has resumed. To pause it, run `{command} --pause`.");
    }
}

/// What switches the output, for messages.
pub(super) fn source(key: &OutputKey) -> String {
    key.part.input().map_or(format!("the {}", key.part.automation_id()), DeviceName::to_string)
}
