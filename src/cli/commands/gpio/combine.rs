//! `gpio combine`: chooses how an output merges the levels that its rules want.
//!
//! Solder cannot guess the mode. A second threshold may mean "or this room", or "but not above
//! this". So the commands that add a rule use this module to ask, or to warn.

use clap::Args;
use serde::{Serialize, Serializer};
use solder_device_logic::{Combine, DeviceName, KeyPart, Overview};

use super::output_key::OutputKey;
use super::{lookup, output_state, rejected, requests, require_current_server};
use crate::support::prompt;
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Session};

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
    require_current_server(overview, "`gpio combine`")?;
    let output = lookup(&args.output, overview)?;
    overview.check_combine(&output).map_err(rejected)?;

    let Some(mode) = args.mode else {
        let stored = output_state(&output, overview)?.combine.as_deref();
        let mode = stored.map(Combine::parse).transpose().map_err(|error| {
            CliError::other(format!("the stored mode is invalid, so `all` applies: {error}"))
                .with_code(ErrorCode::InvalidInput)
        })?;
        return session.printer().print(&CombineReport {
            output: output.to_string(),
            combine: mode.unwrap_or_default(),
            is_edit: false,
        });
    };

    let key = OutputKey::read(output, KeyPart::Combine, session).await?;
    key.put(&mode.to_string(), session).await?;
    print_edit(key.output.to_string(), mode, session)
}

/// Deletes the stored mode, so that the default applies.
pub(super) async fn remove(key: &OutputKey, session: &Session) -> CliResult {
    key.delete(session).await?;
    print_edit(key.output.to_string(), Combine::default(), session)
}

fn print_edit(output: String, combine: Combine, session: &Session) -> CliResult {
    session.printer().print(&CombineReport { output, combine, is_edit: true })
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

/// Whether the output needs a mode once the rule in `key` has this value: a threshold competes with
/// another rule, and no mode is stored.
pub(super) fn is_needed_after(key: &OutputKey, value: &str, overview: &Overview) -> bool {
    let Ok(mut state) = output_state(&key.output, overview).cloned() else { return false };

    if let Some(input) = key.part.input() {
        state.wires.insert(input.to_string(), value.to_owned());
    } else {
        state.schedule = Some(value.to_owned());
    }
    state.needs_combine()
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
    lines.push("For a safety cutoff, press Ctrl-C and use `solder gpio limit` instead.".to_owned());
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

/// Warns that the output's rules compete.
pub(super) fn warn(output: &DeviceName, overview: &Overview) {
    errln!(
        "Warning: {output} has a threshold and another rule. Unless you choose how they combine, \
         the latest change wins."
    );
    match overview.check_combine(output) {
        Ok(()) => errln!(
            "Run `solder gpio combine {output} any` (or all, or latest). For a safety cutoff, use \
             `solder gpio limit`."
        ),
        Err(error) => errln!("{error}."),
    }
}
