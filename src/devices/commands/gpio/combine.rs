//! `gpio combine`: chooses how an output merges the levels that its rules want.
//!
//! Solder cannot guess the mode. A second threshold may mean "or this room", or "but not above
//! this". So the commands that add a rule use this module to ask, or to warn. An output with
//! named rules needs no choice, because it always has the mode `any`.

use clap::Args;
use serde::{Serialize, Serializer};
use solder_cli::{Format, Output, Report, Session, prompt};
use solder_device_logic::{
    Combine, DeviceName, DeviceState, Feature, KeyPart, OutputKey, Overview,
};
use solder_process::{CliError, CliResult, ErrorCode};

use super::{lookup, output_key, output_state, rejected, requests};
use crate::suggestions::quote;

#[derive(Args)]
pub(crate) struct CombineArgs {
    /// The output, as BOARD/NAME.
    pub(super) output: String,
    /// any: on while any rule wants it on. all: on while all rules want it on. latest: the rule
    /// that changed last decides.
    #[arg(value_parser = Combine::parse)]
    mode: Option<Combine>,
}

#[derive(Serialize)]
struct CombineReport {
    output: String,
    #[serde(serialize_with = "serialize_mode")]
    combine: Combine,
    /// The command has set the mode, instead of only reading it.
    #[serde(skip)]
    is_edit: bool,
}

impl Report for CombineReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        if self.is_edit {
            output.line(describe_mode(&self.output, self.combine));
        } else {
            output.line(self.combine);
        }
    }
}

fn serialize_mode<S: Serializer>(mode: &Combine, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(mode)
}

pub(super) async fn run(args: CombineArgs, session: &Session) -> CliResult {
    let overview = &requests::overview(session).await?;
    let output = lookup(&args.output, overview)?;
    overview.check_combine(&output).map_err(rejected)?;

    let Some(mode) = args.mode else {
        let state = output_state(&output, overview)?;
        state.combine.as_deref().map(Combine::parse).transpose().map_err(|error| {
            CliError::other(format!("the stored mode is invalid, so `all` applies: {error}"))
                .with_code(ErrorCode::InvalidInput)
        })?;
        return session.printer().print(&CombineReport {
            output: output.to_string(),
            combine: state.mode(),
            is_edit: false,
        });
    };

    let key = output_key::read(output, KeyPart::Combine, session).await?;
    let plan = output_key::plan(&key, Some(&mode.to_string()), overview)?;
    let changed = output_key::commit(&plan, session).await?;
    print_edit(key.output.to_string(), mode, changed, session)
}

/// Deletes the stored mode, so that the default applies.
pub(super) async fn remove(key: &OutputKey, overview: &Overview, session: &Session) -> CliResult {
    let changed = output_key::commit(&output_key::plan(key, None, overview)?, session).await?;
    let mode = key.state_after(None, overview).map(|state| state.mode());
    print_edit(key.output.to_string(), mode.unwrap_or_default(), changed, session)
}

fn print_edit(output: String, combine: Combine, changed: bool, session: &Session) -> CliResult {
    session.printer().print_change(&CombineReport { output, combine, is_edit: true }, changed)
}

pub(super) fn describe_mode(output: &str, mode: Combine) -> String {
    format!("{output} combines its rules with {mode}: {}", meaning(mode))
}

fn meaning(mode: Combine) -> &'static str {
    match mode {
        Combine::Any => "on while any rule wants it on",
        Combine::All => "on while all rules want it on",
        Combine::Latest => "the rule that changed last decides",
    }
}

pub(super) fn supports_named_rules(output: &DeviceName, overview: &Overview) -> bool {
    overview.boards.get(&output.board).is_some_and(|board| board.supports(Feature::Rules))
}

/// Says what the other rules do under `all` or `latest`, now that the rule in `key` is withdrawn.
/// `paused` is its new value, or `None` if it was removed.
pub(super) fn explain_withdrawal(key: &OutputKey, paused: Option<&str>, overview: &Overview) {
    let output = &key.output;
    let Ok(mode) = output_state(output, overview).map(DeviceState::mode) else { return };
    let Some(after) = key.state_after(paused, overview) else { return };
    let active = after.active_automations().filter(|(_, rule)| !rule.is_button()).count();
    if mode == Combine::Any || active == 0 {
        return;
    }

    let has_inactive = active < after.unnamed_rule_count() + after.rules.len();
    let start = format!("{output} combines its rules with `{mode}`");
    if !supports_named_rules(output, overview) {
        errln!(
            "Warning: {start}, and its board runs an older version of Solder, so the other rules \
             may switch it on now. To keep it off, run `solder gpio set {} off --keep`.",
            quote(output)
        );
    } else if mode == Combine::All && has_inactive {
        errln!("Note: {start}, so no rule switches it on while one is paused or invalid.");
    } else {
        errln!(
            "Warning: {start}, so the other rules can switch it on without this one: at their next \
             change, or within an hour if one is a threshold."
        );
    }
}

/// Asks the user for a mode. Returns `None` if the reply is empty, if there is no terminal, or if
/// an older version leaves no choice.
pub(super) fn ask(output: &DeviceName, overview: &Overview) -> CliResult<Option<Combine>> {
    if overview.check_combine(output).is_err() {
        return Ok(None);
    }

    let mut lines = vec![format!("{output} will have a threshold and another rule.")];
    for mode in [Combine::Any, Combine::All, Combine::Latest] {
        lines.push(format!("  {:<8}{}", mode.to_string(), meaning(mode)));
    }
    lines.push(
        "Or press Ctrl-C, and use `solder gpio rule`. For a safety cutoff, use \
         `solder gpio limit`."
            .to_owned(),
    );
    lines.push("How should the rules combine? [any/all/latest, Enter to decide later]".to_owned());

    let reply = prompt::read_reply(&lines.join("\n")).unwrap_or_default();
    if reply.is_empty() {
        return Ok(None);
    }
    match Combine::parse(&reply) {
        Ok(mode) => Ok(Some(mode)),
        Err(error) => Err(CliError::usage(format!("{error}. Nothing was changed"))),
    }
}

/// Explains `latest` if the new rule in `key` makes the output depend on that default. Without a
/// threshold it is often what the user wants, so there is no prompt.
pub(super) fn note_default_mode(key: &OutputKey, value: &str, overview: &Overview) {
    let output = &key.output;
    let Some(state) = key.state_after(Some(value), overview) else { return };

    let depends_on_default = state.combine.is_none() && state.conflicting_mode().is_some();
    if depends_on_default && !state.momentary && overview.check_combine(output).is_ok() {
        errln!(
            "Note: {output} has several rules, and {}. To keep it {}, run `solder gpio combine {} \
             any`.",
            meaning(Combine::Latest),
            meaning(Combine::Any),
            quote(output)
        );
    }
}

/// Warns that the output's rules compete.
pub(super) fn warn(output: &DeviceName, overview: &Overview) {
    errln!(
        "Warning: {output} has a threshold and another rule. Unless you choose how they combine, \
         the latest change wins."
    );
    match overview.check_combine(output) {
        Ok(()) if supports_named_rules(output, overview) => errln!(
            "Replace them with `solder gpio rule`: the output is then on while any rule wants it. \
             For a safety cutoff, use `solder gpio limit`."
        ),
        Ok(()) => errln!(
            "Run `solder gpio combine {output} any` (or all, or latest). For a safety cutoff, use \
             `solder gpio limit`."
        ),
        Err(error) => errln!("{error}."),
    }
}
