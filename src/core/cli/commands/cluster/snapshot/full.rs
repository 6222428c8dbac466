//! `solder backup --full`: saves the whole store and this board's `board_part` in one file.
//!
//! The store comes from this board. A running server sends it in exchange for a proof of access to
//! its data directory, so the command needs no login, no quorum and no CA key.

use std::ffi::OsString;
use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use solder_backup::board_part::{BoardPart, LocalBoard, NotSaved, SavedRecord};
use solder_backup::rotation::{Rotation, RotationOutcome};
use solder_backup::save::write_full_backup;
use solder_cluster::access::{CONSOLE, prove_console, withdraw_console};
use solder_cluster::board;
use solder_config::Settings;
use solder_replica::snapshot::{self, SnapshotScope};

use super::SnapshotCommand;
use super::save::{self, SnapshotSaveArgs};
use crate::commands::client::{self, ClientCommand};
use crate::support::systemd::config_copy::ConfigCopy;
use crate::support::systemd::{Unit, poll};
use crate::{
    CliError, CliResult, ErrorCode, Format, GlobalArgs, Output, Printer, Program, Report, Session,
    sections, tree,
};

#[derive(Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    snapshot: SnapshotSaveArgs,
    /// Also save the access tokens, the CA key (on a voter), and this board's config files,
    /// templates, programs, services and enabled units. Run this with sudo on a board. If its
    /// server is stopped or has no quorum, the backup has this board's copy of the store.
    #[arg(long, conflicts_with_all = ["data_dir", "with_authority"])]
    full: bool,
    /// Treat FILE as a directory. Save BOARD-TIMESTAMP.backup there, and then delete all but this
    /// board's last N backups. Backups of another cluster are never deleted.
    #[arg(long, value_name = "N", requires = "full")]
    keep: Option<NonZeroUsize>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FullBackupReport<'a> {
    file: String,
    size_bytes: u64,
    board: &'a str,
    revision: i64,
    has_ca: bool,
    files: Vec<&'a Path>,
    services: &'a [String],
    units: &'a [String],
    not_saved: &'a [NotSaved],
    deleted: Vec<PathBuf>,
}

impl Report for FullBackupReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        let FullBackupReport { board, file, .. } = self;
        output.line(format_args!("Full backup of {board} saved at {file}. Keep this file secret"));
        for file in self.not_saved {
            output.line(format_args!("Not saved: {file}"));
        }
        for file in &self.deleted {
            output.line(format_args!("Deleted {}", file.display()));
        }
    }
}

pub(crate) fn run(mut args: BackupArgs, globals: GlobalArgs, printer: Printer) -> CliResult {
    if args.full
        && let Some(path) = &args.snapshot.file
    {
        return back_up(path, args.keep, globals, printer);
    }

    args.snapshot.is_backup = true;
    client::run(ClientCommand::Snapshot(SnapshotCommand::Save(args.snapshot)), globals, false)
}

fn back_up(
    path: &Path,
    keep: Option<NonZeroUsize>,
    globals: GlobalArgs,
    printer: Printer,
) -> CliResult {
    let board = find_board(path)?;
    let record = board.owner.run(|| SavedRecord::read(&board.settings.data_dir, board.parts))??;
    let part = BoardPart::collect(&board, record, parse_job)?;

    let rotation = keep.map(|keep| Rotation::begin(path, &part.record.name, keep)).transpose()?;
    let file = rotation.as_ref().map_or(path, Rotation::file).to_owned();
    let backup =
        write_full_backup(&file, &part, |output| write_store(output, &file, &board, globals))?;
    let RotationOutcome { deleted, foreign } =
        rotation.map(Rotation::finish).transpose()?.unwrap_or_default();

    printer.print(&FullBackupReport {
        file: file.display().to_string(),
        size_bytes: fs::metadata(&file).map_err(|error| CliError::file(&file, &error))?.len(),
        board: &part.record.name,
        revision: backup.contents.head.revision.0,
        has_ca: part.record.has_ca(),
        files: part.files(),
        services: &part.record.services,
        units: &part.units,
        not_saved: &part.not_saved,
        deleted,
    })?;

    for file in foreign {
        errln!(
            "Warning: kept {}, which is from another cluster or unreadable. Delete it when you no \
             longer need it",
            file.display()
        );
    }
    if backup.cluster.has_ca() && !part.record.has_ca() {
        errln!(
            "This board has no CA key, because it is not a voter. The backup can replace this \
             board. To restore the cluster with its access tokens, back up a voter too"
        );
    }
    Ok(())
}

fn find_board(path: &Path) -> CliResult<LocalBoard> {
    if save::is_stdout(path) {
        return Err(CliError::usage(
            "a full backup has secret keys, so it is only written to a private file. Pass a file name",
        ));
    }
    let Some(unit) = Unit::find() else {
        return Err(CliError::other(
            "Solder does not run as a service here. Run `sudo solder backup --full` on a board, or \
             save the store and the CA with --with-authority",
        )
        .with_code(ErrorCode::Unsupported));
    };

    let command = format!("backup --full '{}'", path.display());
    let mut board = LocalBoard::find(&unit, sections(), Program::running().backup_parts, &command)?;
    unit.check_no_unfinished_restore()?;
    if let Some(error) = &board.config_error {
        errln!("Warning: saving the last valid config files, because of this error: {error}");
    }

    // A new address or data directory applies only after a restart.
    if unit.is_running
        && let Some(copy) = ConfigCopy::current()
        && let Ok(running) = copy.sources.settings(sections())
    {
        board.settings = running;
    }
    Ok(board)
}

fn write_store(
    mut output: &File,
    name: &Path,
    board: &LocalBoard,
    globals: GlobalArgs,
) -> CliResult {
    let dir = &board.settings.data_dir;
    if !board::is_in_use(dir) {
        board
            .owner
            .run(|| snapshot::stream_offline(dir, &mut output, name, SnapshotScope::Full))??;
        errln!(
            "Warning: the server is stopped, so the backup has this board's local copy of the \
             store and may lack recent writes"
        );
        return Ok(());
    }

    let session = local_session(&board.settings, globals)?;
    let digits = prove_console(dir).map_err(|error| CliError::file(dir, &error))?;
    let proof = format!("{CONSOLE} {digits}").into_bytes().into();
    let received = async_io::block_on(save::receive(output, name, Some(proof), &session));
    withdraw_console(dir);

    received.map_err(|error| match error.cause() {
        Some(_) => error.map_message(|reason| {
            format!(
                "this board's server did not send its store: {reason}\nTry again, or run `sudo \
                 systemctl stop solder` first to read the store from the disk"
            )
        }),
        None => error,
    })
}

/// Ignores a saved login, which may lead to another board. A server that needs a client certificate
/// is reached with the usual flags.
fn local_session(settings: &Settings, globals: GlobalArgs) -> CliResult<Session> {
    let has_endpoints = !globals.endpoints.is_empty();
    let as_etcdctl = false;
    let mut session = Session::new(globals, has_endpoints, as_etcdctl)?;
    if !has_endpoints {
        session.client = poll::client(settings)?;
    }
    Ok(session)
}

fn parse_job(command: &str, file: &Path) -> Option<Vec<(String, OsString)>> {
    let args = vec!["solder".into(), command.into(), format!("@{}", file.display()).into()];
    let args = Program::running().expand_arguments(args).ok()?;
    let matches = tree::as_defined(false).try_get_matches_from(args).ok()?;
    let (_, matches) = matches.subcommand()?;

    let mut arguments = Vec::new();
    for id in matches.ids().map(clap::Id::as_str) {
        let values = matches.try_get_raw(id).into_iter().flatten().flatten();
        arguments.extend(values.map(|value| (id.to_owned(), value.to_owned())));
    }
    Some(arguments)
}
