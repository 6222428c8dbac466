//! `gpio combine`: chooses how an output merges the levels that its rules want.
//!
//! Solder cannot guess the mode. A second threshold may mean "or this room", or "but not above
//! this". So the commands that add a rule use this module to ask, or to explain. An output with
//! named rules needs no choice, because it always has the mode `any`.

use clap::Args;
use serde::{Serialize, Serializer};
use solder_cli::{Format, Output, Report, Session, prompt};
use solder_device_logic::{
    Automation, Combine, DeviceName, DeviceState, KeyPart, OutputKey, Overview, describe_stored,
};
use solder_process::terminal::escape_line;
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

/// Asks the user for a mode. Returns `None` if the reply is empty, or if there is no terminal.
pub(super) fn ask(output: &DeviceName) -> CliResult<Option<Combine>> {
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

/// Lists the automations that remain after `key` has changed to `value`, if the output's level
/// depends on how they combine.
pub(super) fn note_mode(key: &OutputKey, value: Option<&str>, overview: &Overview) {
    let Some(state) = key.state_after(value, overview) else { return };
    let Some(mode) = state.conflicting_mode() else { return };

    errln!(
        "Note: {} combines these automations with `{mode}` ({}):\n{}\nTo change that, use `solder \
         gpio combine`. For a safety cutoff, use `solder gpio limit`.",
        key.output,
        meaning(mode),
        list_automations(&state)
    );
}

/// Says how to replace the automations that keep an output from getting a named rule.
pub(super) fn replacement_advice(output: &DeviceName, state: &DeviceState) -> String {
    let output = quote(output);
    format!(
        "{}\nHold the output off with `solder gpio set {output} off --keep`, and remove each \
         automation with --remove. Add a rule for each reason to be on, and a limit for each safety \
         cutoff. Then run `solder gpio set {output} auto`.",
        list_automations(state)
    )
}

/// Buttons send commands, so the mode does not apply to them.
fn list_automations(state: &DeviceState) -> String {
    let mut lines = Vec::new();
    for (part, value) in state.automation_keys() {
        if !Automation::parse(&part, value).is_ok_and(|automation| automation.is_button()) {
            lines.push(format!(
                "  {}: {}",
                part.automation_id(),
                escape_line(&describe_stored(&part, value))
            ));
        }
    }
    lines.join("\n")
}
