//! `solder join --from-backup`. See [`solder_backup::join::from_backup`].

use std::path::Path;

use serde::Serialize;
use solder_backup::board_part::{BoardPart, Installation, LocalBoard, PartPlan, PartReport};
use solder_backup::file::Backup;
use solder_backup::join::from_backup::{
    Action, JoinAttempt, choose_action, is_other_cluster, read_part,
};
use solder_backup::join::invitation;
use solder_backup::rollback::roll_back;
use solder_backup::server::Server;
use solder_backup::survey::running::RunningCluster;

use super::{JoinArgs, JoinReport, confirm_if_used, read_url};
use crate::commands::cluster::board_flags::print_start_advice;
use crate::commands::cluster::restore::board_report;
use crate::commands::cluster::snapshot::reject_stdin;
use crate::support::prompt;
use crate::{CliError, CliResult, Format, Output, Printer, Program, Report, sections};

#[derive(Serialize)]
struct BackupJoinReport {
    #[serde(flatten)]
    join: JoinReport,
    dry_run: bool,
    action: Action,
    board: Option<PartReport>,
}

impl Report for BackupJoinReport {
    fn write_text(&self, output: &mut Output, format: Format) {
        self.join.write_text(output, format);
        if let Some(board) = &self.board {
            board_report::write(board, output);
        }
        if self.dry_run {
            output.line("Nothing was changed, because this is a dry run");
        }
    }
}

pub(super) fn run(file: &Path, args: JoinArgs, server: Server, printer: Printer) -> CliResult {
    reject_stdin(file)?;
    let parts = Program::running().backup_parts;
    let command = args.command();
    let board = LocalBoard::find(server, sections(), parts, &command)?;
    if !args.dry_run && board.server.unit().is_none() {
        board.server.check_replaceable(&board.settings.data_dir, &command)?;
    }
    let board = board.with_settings_from(file)?;

    let skip_hash_check = false;
    let backup = Backup::read(file, skip_hash_check, parts)?;
    let part = read_part(file, &board, args.fresh)?;
    let plan = PartPlan::new(&part, &backup.contents, &board)?;

    let ca = part.record.ca(file)?;
    // If only the leader can reach the backup's board, `leave` undoes the join.
    let check_offline =
        || RunningCluster::find(&board.settings, &backup, ca.as_ref())?.check_name_is_free(&part);

    let is_static = args.is_static || part.has_static_members;
    if is_static && args.url.is_some() {
        let message = "the backup's board uses a static member list. Omit the invite URL";
        return Err(CliError::usage(message));
    }
    let has_no_url = is_static || (args.dry_run && args.url.is_none());
    let url = if has_no_url { None } else { Some(read_url(args.url)?) };
    let action = url
        .as_ref()
        .map_or(Action::Join, |(_, url)| choose_action(&plan, &board.settings, url, args.fresh));

    if action == Action::Join {
        check_offline()?;
    }
    if is_static && !args.fresh && !args.dry_run {
        confirm_if_same_board(&part, &board)?;
    }
    if action == Action::Join
        && let Some((_, parsed)) = &url
    {
        invitation::check(parsed)?;
        if is_other_cluster(&board.settings, &backup, ca.as_ref(), parsed)? {
            warn_of_other_cluster(file, &part.record.name);
            if !args.yes && !args.dry_run {
                prompt::require_consent("Join anyway?", "To join anyway, pass --yes")?;
            }
        }
    }
    if args.dry_run || action == Action::Nothing {
        return print_plan(&plan, action, args.dry_run, printer);
    }

    let mut attempt =
        JoinAttempt { installation: Installation::new(plan), replacement: None, action, ca };
    let result = attempt.run(url.as_ref().map(|(url, parsed)| (url.as_str(), parsed)));
    let JoinAttempt { installation, replacement, .. } = attempt;
    let (joined, settings) = match result {
        Ok(done) => done,
        Err(error) => {
            return Err(roll_back(
                &board.server,
                replacement,
                Some(installation),
                error,
                "restored",
            ));
        }
    };

    let report = installation.finish(&settings.data_dir);
    board_report::warn(&report.warnings);
    let old_data =
        replacement.and_then(|old| old.commit(sections())).map(|old| old.display().to_string());
    if let Some(old) = &old_data {
        errln!("This board's old data is in {old}. Delete it when you no longer need it");
    }
    let join = JoinReport { joined: !joined.is_pending, message: joined.message, old_data };
    let report = BackupJoinReport { join, dry_run: false, action, board: Some(report) };
    printer.print_change(&report, true)?;
    if !is_static {
        print_start_advice(&board.server);
    }
    Ok(())
}

/// Without an invite URL, nothing tells whether the backup's board is already a member again.
fn confirm_if_same_board(part: &BoardPart, board: &LocalBoard) -> CliResult {
    let dir = &board.settings.data_dir;
    if !part.record.is_from(dir) && part.record.stage(dir).is_none() {
        return Ok(());
    }
    confirm_if_used(&board.server, &board.settings)
}

fn warn_of_other_cluster(file: &Path, name: &str) {
    let file = file.display();
    errln!(
        "Warning: this URL seems to belong to another cluster than the backup. A join takes no keys \
         from the backup, so {name} would lose its rules\n\
         To bring the backup's cluster back instead, run `sudo solder restore '{file}'`. To copy \
         the rules after the join, run `sudo solder export devices/{name}/ --backup '{file}' | \
         solder import -`"
    );
}

fn print_plan(plan: &PartPlan<'_>, action: Action, dry_run: bool, printer: Printer) -> CliResult {
    let name = &plan.part.record.name;
    let message = match action {
        Action::Join if plan.part.has_static_members => {
            format!("This board would move its data to a backup, and wait to be added as {name}")
        }
        Action::Join => format!(
            "This board would move its data to a backup, and join as {name}. A member with that \
             name would be removed once it has been offline for a minute"
        ),
        Action::Install => {
            format!("{name} would keep its data, and restart with the backup's files")
        }
        Action::Nothing => {
            format!("{name} is a member of the cluster, and already has this backup")
        }
    };

    let joined = action == Action::Nothing;
    let join = JoinReport { joined, message, old_data: None };
    let board = (!joined).then(|| plan.report());
    if let Some(board) = &board {
        board_report::warn(&board.warnings);
    }
    printer.print_change(&BackupJoinReport { join, dry_run, action, board }, false)
}
