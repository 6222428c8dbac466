//! `solder recover`: continues with the data that this board has. See [`solder_backup::recover`].

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use solder_backup::board_part::LocalBoard;
use solder_backup::recover::{Conversion, Examination, Loss, RecoverAttempt, salvage_for_backup};
use solder_backup::rollback::roll_back;
use solder_backup::save::{check_replaceable, write_full_backup};
use solder_backup::server::Server;
use solder_backup::survey::SurveyReport;
use solder_backup::survey::probe::{ClusterProbe, ProbedBoard};
use solder_base::system::with_suffix;
use solder_config::Settings;
use solder_datadir::board;
use solder_engine::remedy::{self, Card, Responders, Setup, THIS_BOARD};

use super::{board_report, tokens};
use crate::commands::cluster::backup;
use crate::commands::cluster::board_flags::{BoardFlags, print_start_advice};
use crate::support::prompt;
use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Printer, Program, Report, child, sections,
};

/// Text output lists this many losses, so that the question stays on the same screen.
const LOSSES_SHOWN_MAX: usize = 40;

#[derive(Args)]
pub(crate) struct RecoverArgs {
    /// List what would be lost. The server keeps running.
    #[arg(long)]
    dry_run: bool,
    /// Confirm that the other boards are powered off, and accept the loss of damaged data. Fails if
    /// a reachable board has newer data.
    #[arg(long, short)]
    yes: bool,
    /// The access tokens that stay valid: all, none, or their names [default: ask, or all in a
    /// script].
    #[arg(long, value_name = "NAMES")]
    accesses: Option<String>,
    /// Keep the damaged keys that are readable, but may have been changed or deleted.
    #[arg(long)]
    keep_doubtful: bool,
    /// Leave this board unchanged, and save what is readable as a full backup. Use this if the SD
    /// card rejects writes. The file's disk needs space for two copies of the data.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dry_run", "accesses"])]
    save: Option<PathBuf>,
    #[command(flatten)]
    board: BoardFlags,
}

#[derive(Default, Serialize)]
struct RecoverReport {
    dry_run: bool,
    losses: Vec<LossReport>,
    /// The file of `--save`.
    file: Option<String>,
    /// The backup of the data directory from before the recovery.
    old_data: Option<String>,
    #[serde(flatten)]
    survey: Option<SurveyReport>,
    #[serde(skip)]
    text: String,
}

impl RecoverReport {
    fn new(losses: &[Loss], text: impl Into<String>) -> RecoverReport {
        let losses = losses.iter().map(LossReport::new).collect();
        RecoverReport { losses, text: text.into(), ..RecoverReport::default() }
    }
}

impl Report for RecoverReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(&self.text);
    }
}

#[derive(Serialize)]
struct LossReport {
    kind: &'static str,
    key: Option<String>,
    /// The line for people, whose wording may change.
    text: String,
}

impl LossReport {
    fn new(loss: &Loss) -> LossReport {
        let key = loss.key().map(|key| String::from_utf8_lossy(key).into_owned());
        LossReport { kind: loss.kind(), key, text: loss.to_string() }
    }
}

pub(crate) fn run(args: &RecoverArgs, printer: Printer) -> CliResult {
    let server = args.board.find_server()?;
    if let Some(file) = &args.save {
        return save(file, server, args, printer);
    }

    let settings = server.settings(sections())?;
    let dir = &settings.data_dir;
    if !args.dry_run {
        server.check_replaceable(dir, "recover")?;
    }
    require_data(dir, &server)?;

    let setup = server.setup(dir);
    let mut found = Examination::take(&settings, args.keep_doubtful)?;
    found.check(setup, args.yes)?;
    print_examination(&found);
    if args.dry_run {
        let report =
            RecoverReport::new(&found.losses, "Nothing was changed, because this is a dry run");
        return printer.print(&RecoverReport { dry_run: true, ..report });
    }

    if !args.yes && !found.probe.others.is_empty() {
        prompt::require_consent(
            "Are all other boards stopped, powered off, or permanently lost?",
            "Power off the other boards, then confirm that with --yes",
        )?;
    }
    confirm_losses(&found.losses, args)?;
    let choice = tokens::prompt_before_recovery(args.accesses.clone(), &found.tokens)?;
    if !args.yes {
        // A board may have come back while the user was thinking.
        found.refresh(&settings)?;
        found.check(setup, args.yes)?;
    }

    let attempt = RecoverAttempt {
        server: &server,
        settings: &settings,
        parts: Program::running().backup_parts,
        token_choice: choice.as_deref().unwrap_or("all"),
        keep_doubtful: args.keep_doubtful,
        accepted_losses: &found.losses,
    };
    let (conversion, old_data) = run_or_roll_back(&attempt)?;
    print_result(conversion, old_data, &found, &server, &settings, printer)
}

fn require_data(dir: &Path, server: &Server) -> CliResult {
    // A directory that this user cannot read gets its own error later.
    if !matches!(dir.join("db").try_exists(), Ok(false)) {
        return Ok(());
    }

    let hint = if server.unit().is_some() { "Recover" } else { "Check --data-dir, recover" };
    Err(CliError::other(format!(
        "{} has no data. {hint} on another board, or restore a backup",
        dir.display()
    ))
    .with_code(ErrorCode::NotFound))
}

fn confirm_losses(losses: &[Loss], args: &RecoverArgs) -> CliResult {
    if losses.is_empty() || args.yes {
        return Ok(());
    }
    prompt::require_consent(
        "Continue without this data?",
        "To continue without this data, pass --yes. Otherwise, restore a backup",
    )
}

/// Also returns the path of the old data.
fn run_or_roll_back(attempt: &RecoverAttempt<'_>) -> CliResult<(Conversion, Option<PathBuf>)> {
    let RecoverAttempt { server, settings, .. } = *attempt;
    let undo = |replacement, error| roll_back(server, replacement, None, error, "recovered");

    // A lost SSH connection or Ctrl-C must not leave the board without its service.
    let mut signals = child::stop_signals()?;
    let (conversion, replacement) = attempt.run().map_err(|error| undo(None, error))?;

    let is_alone = true;
    match server.start(settings, is_alone, &mut signals) {
        Ok(_) => Ok((conversion, replacement.commit(sections()))),
        Err(error) => Err(undo(Some(replacement), error)),
    }
}

fn save(file: &Path, server: Server, args: &RecoverArgs, printer: Printer) -> CliResult {
    check_replaceable(file)?;
    let command = format!("recover --save '{}'", file.display());
    let board = LocalBoard::find(server, sections(), Program::running().backup_parts, &command)?;
    let dir = &board.settings.data_dir;
    require_data(dir, &board.server)?;

    let scratch = with_suffix(file, ".salvage");
    let salvage = salvage_for_backup(dir, &scratch, board.parts, args.keep_doubtful)?;
    print_losses(salvage.losses());
    confirm_losses(salvage.losses(), args)?;

    let part = backup::collect(&board)?;
    write_full_backup(file, &part, |mut output| Ok(salvage.write_snapshot(&mut output, file)?))?;
    for omitted in &part.not_saved {
        errln!("Not saved: {omitted}");
    }

    let file = file.display().to_string();
    let restore = board.server.setup(dir).command_line(format_args!("restore '{file}'"));
    let text = format!("Saved {file}. Keep this file secret. On the new SD card, run `{restore}`");
    printer.print(&RecoverReport { file: Some(file), ..RecoverReport::new(salvage.losses(), text) })
}

fn print_examination(found: &Examination) {
    let ClusterProbe { own, others, .. } = &found.probe;
    if found.is_damaged {
        errln!("This board's data is damaged, and will be rebuilt from what is readable.");
        print_losses(&found.losses);
    }

    if !others.is_empty() {
        errln!(
            "This board has the cluster's log up to entry {}. The other boards:",
            own.last.index
        );
        for ProbedBoard { name, state, .. } in others {
            match state.as_ref().map(|state| state.memory.last) {
                Ok(last) if found.has_less_than(last) => errln!(
                    "  {name}: running, with NEWER data (entry {}). Recover there to keep it",
                    last.index
                ),
                Ok(_) => {
                    errln!("  {name}: running, with no newer data. It will have to join again")
                }
                Err(reason) => errln!("  {name}: unreachable ({reason})"),
            }
        }
        errln!(
            "Writes that only the other boards have received will be lost, even if they were \
             acknowledged."
        );
        errln!("If the other boards are still running, the cluster will split in two.");
    }

    errln!(
        "Earlier values of keys and pending device commands will be dropped. Outputs that are off \
         will stay off, and others with safety settings will start at their safe level."
    );
}

fn print_losses(losses: &[Loss]) {
    errln!("{}", if losses.is_empty() { "No keys are lost." } else { "Lost or doubtful:" });
    for loss in losses.iter().take(LOSSES_SHOWN_MAX) {
        errln!("  {loss}");
    }
    if let Some(more @ 1..) = losses.len().checked_sub(LOSSES_SHOWN_MAX) {
        errln!("  and {more} more, which `--dry-run -w json` lists");
    }
}

fn print_result(
    Conversion { tokens, outdated_users, survey }: Conversion,
    old_data: Option<PathBuf>,
    found: &Examination,
    server: &Server,
    settings: &Settings,
    printer: Printer,
) -> CliResult {
    let state = if server.unit().is_some() { " and accepts writes" } else { "" };
    let text = format!("recovered: this board is now a one-board cluster{state}");
    printer.print(&RecoverReport {
        old_data: old_data.as_ref().map(|old| old.display().to_string()),
        survey: Some(survey.clone()),
        ..RecoverReport::new(&found.losses, text)
    })?;

    if let Some(old) = old_data {
        errln!("A backup of the old data directory is in {}.", old.display());
    }
    board_report::warn_of_revocations(&survey);
    if !outdated_users.is_empty() {
        errln!(
            "A board with newer data has deleted or changed these users: {}. Repeat those changes.",
            outdated_users.join(", ")
        );
    }

    let dir = &settings.data_dir;
    print_next_steps(&found.probe, &tokens, server.setup(dir), dir);
    print_start_advice(server);
    Ok(())
}

/// `tokens` are the access tokens that stay valid.
fn print_next_steps(probe: &ClusterProbe, tokens: &[String], setup: Setup<'_>, dir: &Path) {
    if !tokens.is_empty() {
        errln!("These access tokens are still valid: {}.", tokens.join(", "));
    }

    if !tokens.is_empty() && probe.has_ca_key == Some(false) {
        errln!("This board did not have the CA key, so it created a new CA:");
        errln!(
            "  Laptops with `solder login` keep working. If a laptop reports a certificate error, \
             run `solder access revoke NAME`, and then the command that it prints."
        );
        errln!(
            "  Phones and browsers must accept the new certificate. They need a new token if they \
             have never opened this board's web UI."
        );
        let ca = board::tls_dir(dir).join("ca.crt");
        errln!("  curl and other programs need the new CA certificate, {}.", ca.display());
    }

    let names: Vec<&str> = probe.others.iter().map(|board| &*board.name).collect();
    let how = remedy::choose(Card::Unknown, None, Responders::Successor(THIS_BOARD))
        .with_invitations(probe.has_ca_key.is_some());
    if !names.is_empty() {
        errln!(
            "To add a board again ({}), {}.",
            names.join(", "),
            how.advice(setup.of_other_boards())
        );
    }
}
