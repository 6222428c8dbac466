//! `solder restore`: restores this board from a backup. See [`solder_backup::restore`].

pub(super) mod board_report;
pub(super) mod next_steps;
mod preview;
pub(crate) mod recover;
mod tokens;

use std::path::PathBuf;

use clap::Args;
use solder_backup::board_part::{BoardPart, Installation, LocalBoard, PartPlan};
use solder_backup::file::Backup;
use solder_backup::restore::{RestoreAttempt, RestoreSummary, RestoredBoard};
use solder_backup::rollback::roll_back;
use solder_backup::survey::running::RunningCluster;
use solder_backup::{ca_copy, revision};
use solder_engine::remedy::{Remedy, Setup};

use super::board_flags::{BoardFlags, print_start_advice};
use crate::support::prompt;
use crate::support::systemd::poll;
use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Printer, Program, Report, child, sections,
};

#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// A file from 'solder backup' or 'etcdctl snapshot save'. If FILE.authority exists,
    /// the cluster's CA is restored too.
    file: PathBuf,
    /// Verify the file and show what would change. The server keeps running.
    #[arg(long)]
    dry_run: bool,
    /// Start a second cluster, even if the backup's cluster still has a quorum.
    #[arg(long)]
    new_cluster: bool,
    /// Restore only the store, the access tokens and the CA from a full backup. This board keeps
    /// its name, files, services and units.
    #[arg(long)]
    data_only: bool,
    /// Do not ask before installing the files of a full backup, or before discarding the newer data
    /// of a running board. A script needs this flag only for the latter.
    #[arg(long, short = 'y')]
    yes: bool,
    /// The access tokens that stay valid: all, none, or their names. Without this flag, Solder
    /// prompts for them. In a script, a full backup keeps all that are not known to be revoked.
    #[arg(long, value_name = "NAMES")]
    accesses: Option<String>,
    /// Use the backup's users and passwords, even if that brings back deleted users or turns
    /// authentication off.
    #[arg(long)]
    auth_from_backup: bool,
    /// Keep the backup's history, so that earlier values stay readable. The revision still rises.
    /// Restart all watchers, because they are not told that changes were undone.
    #[arg(long)]
    keep_history: bool,
    /// Raise the backup's revision by at least N. With a static member list, pass the same number
    /// on every board.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(1..=revision::BUMP_MAX))]
    bump_revision: Option<i64>,
    /// Accept a snapshot whose checksum is missing or wrong.
    #[arg(long)]
    skip_hash_check: bool,
    #[command(flatten)]
    board: BoardFlags,
}

pub(crate) fn run(args: &RestoreArgs, printer: Printer) -> CliResult {
    let file = &args.file;
    super::snapshot::reject_stdin(file)?;

    let command = format!("restore '{}'", file.display());
    let parts = Program::running().backup_parts;
    let mut board = LocalBoard::find(args.board.find_server()?, sections(), parts, &command)?;
    if !args.dry_run {
        board.server.check_replaceable(&board.settings.data_dir, &command)?;
    }
    if !args.data_only {
        board = board.with_settings_from(file)?;
    }
    let LocalBoard { server, settings, .. } = &board;

    let backup = Backup::read(file, args.skip_hash_check, parts)?;
    let part = BoardPart::read_for(&board, file)?;
    let has_ca =
        part.as_ref().is_some_and(|part| part.record.has_ca()) || ca_copy::path(file).exists();
    let saved_ca = has_ca.then(|| ca_copy::load(file, &backup.cluster)).transpose()?;

    let part = part.filter(|part| !args.data_only && takes_part(&board, part));
    if part.is_none() {
        server.check_no_unfinished_restore(&settings.data_dir)?;
        server.settings(sections())?;
    }

    let running = RunningCluster::find(settings, &backup, saved_ca.as_ref())?;
    if let Some(part) = part.as_ref().filter(|part| !part.record.is_from(&settings.data_dir)) {
        running.check_name_is_free(part)?;
    }
    if !args.new_cluster {
        check_remedy(running.remedy(file), server.setup(&settings.data_dir), args)?;
    }

    let plan =
        part.as_ref().map(|part| PartPlan::new(part, &backup.contents, &board)).transpose()?;
    let attempt = RestoreAttempt {
        auth_from_backup: args.auth_from_backup,
        keep_history: args.keep_history,
        bump_revision: args.bump_revision,
        prompt: tokens::prompt_until_valid,
        parts,
        server,
        settings: settings.clone(),
        backup: &backup,
        saved_ca,
        installation: plan.map(Installation::new),
        replacement: None,
    };
    if args.dry_run {
        return preview::print(args, &attempt, printer);
    }

    if let Some(Installation { plan, .. }) = &attempt.installation
        && !plan.is_empty()
        && !args.yes
    {
        confirm_installation(plan)?;
    }
    run_or_roll_back(attempt, args, printer)
}

/// Stops a restore that would split a cluster, and asks if a recovery would keep more data.
fn check_remedy(remedy: Remedy<'_>, setup: Setup<'_>, args: &RestoreArgs) -> CliResult {
    match remedy {
        Remedy::Restore | Remedy::Stay => Ok(()),
        Remedy::Rejoin { .. } | Remedy::RejoinStatic { .. } => Err(CliError::other(format!(
            "the backup's cluster is running and has a quorum, so a restore would split it. \
             Nothing was changed\n\
             To replace a board's SD card, {} here\n\
             To start a second cluster with the backup's data anyway, pass --new-cluster",
            remedy.advice(setup)
        ))
        .with_code(ErrorCode::Rejected)),
        Remedy::Recover { on } => {
            errln!(
                "Warning: {on} is running without a quorum. To keep its writes since the backup, \
                 {}, and let this board join it",
                remedy.advice(setup.of_other_boards())
            );
            if args.yes || args.dry_run {
                return Ok(());
            }
            prompt::require_consent("Restore anyway?", "To restore anyway, pass --yes")
        }
    }
}

/// A board that is in use under another name must not drive its pins with the backup's devices.
fn takes_part(board: &LocalBoard, part: &BoardPart) -> bool {
    let Some(own) = board.other_name(part) else { return true };
    errln!(
        "The backup is from {}, but this board is set up as {own}. It keeps its own name, files \
         and services, and gets only the cluster's data",
        part.record.name
    );
    false
}

/// Nothing in a file proves who wrote it. A compromised server could send a full backup to a client
/// that requests a snapshot, and only the operator knows where the file came from.
fn confirm_installation(plan: &PartPlan) -> CliResult {
    let question = format!(
        "The backup contains the files and units of {}, which may run as root. Install them only if \
         you made the file with `solder backup` on a board, or with its timer.\nInstall them?",
        plan.part.record.name.escape_debug()
    );
    if prompt::confirm(&question) != Some(false) {
        return Ok(());
    }

    Err(CliError::other(
        "nothing was changed. Use --dry-run to list the files, or --data-only to leave them out",
    )
    .with_code(ErrorCode::Interrupted))
}

fn run_or_roll_back(
    mut attempt: RestoreAttempt<'_>,
    args: &RestoreArgs,
    printer: Printer,
) -> CliResult {
    // Ask for the tokens to keep, or validate `--accesses`, before the service is down. The
    // running server's tokens are the right ones to offer only if the backup is from its cluster.
    let mut choice = args.accesses.clone();
    let is_own_backup = attempt.backup.lists_board(&attempt.settings.data_dir);
    if attempt.server.unit().is_some_and(|unit| unit.is_running)
        && (is_own_backup || choice.is_some())
    {
        let client = poll::client(&attempt.settings)?;
        choice = tokens::prompt_early(choice, &client, attempt.backup.token_names())?;
    }

    // A lost SSH connection or Ctrl-C must not leave the board without its service.
    let mut signals = child::stop_signals()?;
    let result = attempt.run(choice, &mut signals);
    let RestoreAttempt { server, settings, installation, replacement, .. } = attempt;
    let mut restored = match result {
        Ok(restored) => restored,
        Err(error) => {
            return Err(roll_back(server, replacement, installation, error, "restored"));
        }
    };

    let report = &mut restored.report;
    report.board = installation.map(|installation| installation.finish(&settings.data_dir));
    report.old_data =
        replacement.and_then(|old| old.commit(sections())).map(|old| old.display().to_string());
    print_result(&restored, printer)?;
    print_start_advice(server);
    Ok(())
}

impl Report for RestoreSummary {
    fn write_text(&self, output: &mut Output, _: Format) {
        let RestoreSummary { keys, revision, .. } = self;
        let noun = if *keys == 1 { "key" } else { "keys" };
        output.line(format_args!("restored: {keys} {noun}, as of revision {revision}"));
        if let Some(board) = &self.board {
            board_report::write(board, output);
        }
    }
}

fn print_result(restored: &RestoredBoard<'_>, printer: Printer) -> CliResult {
    let report = &restored.report;
    printer.print_change(report, true)?;
    if let Some(old_data) = &report.old_data {
        errln!("The old data is in {old_data}. Delete it when you no longer need it");
    }

    if restored.outcome.replaced.is_none() && !restored.outcome.auth.is_enabled {
        errln!(
            "This board had no readable data, so authentication is off, as in the backup. If \
             you turned it on after the backup, add the users and run `solder auth enable` \
             again"
        );
    }
    board_report::warn_of_revocations(&report.survey);
    board_report::warn(&restored.warnings);
    if let Some(board) = &report.board {
        board_report::warn(&board.warnings);
    }
    next_steps::print(&restored.outcome);

    if restored.has_unchosen_tokens {
        errln!("To keep access tokens from the backup, restore again with `--accesses NAMES`");
    }
    if report.awaits_quorum {
        errln!(
            "The cluster starts when a majority of the boards in --initial-cluster has been \
             restored"
        );
    }
    Ok(())
}
