//! `solder backup`: saves the whole store and this board's `board_part` in one file.
//!
//! The store comes from this board. A running server sends it in exchange for a proof of access to
//! its data directory, so the command needs no login, no quorum and no CA key. If it cannot read the
//! directory, as on another machine, the command saves only the store.

use std::ffi::OsString;
use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use solder_auth::{CONSOLE, prove_console, withdraw_console};
use solder_backup::board_part::{BoardPart, LocalBoard, NotSaved, SavedRecord};
use solder_backup::data_dir;
use solder_backup::rotation::{Rotation, RotationOutcome};
use solder_backup::save::{STDOUT, stream_full_backup, write_full_backup};
use solder_backup::server::Server;
use solder_config::Settings;
use solder_datadir::board;
use solder_replica::snapshot::{self, SnapshotScope};

use super::board_flags::BoardFlags;
use super::snapshot::SnapshotCommand;
use super::snapshot::save::{self, SnapshotSaveArgs};
use crate::commands::client::{self, ClientCommand};
use crate::support::saved_logins::SavedLogins;
use crate::support::systemd::config_copy::ConfigCopy;
use crate::support::systemd::{is_local_endpoint, poll};
use crate::{
    CliError, CliResult, ErrorCode, Format, GlobalArgs, Output, Printer, Program, Report, Session,
    error_format, sections, tree,
};

#[derive(Args)]
pub(crate) struct BackupArgs {
    /// The file to write. An existing file is replaced once the new file is complete. With -, the
    /// backup goes to standard output. Check the exit status in that case, because a failed
    /// transfer leaves partial output.
    file: PathBuf,
    /// Save only the store, which has the keys, leases and users.
    #[arg(long, conflicts_with_all = ["full", "keep"])]
    store_only: bool,
    /// Fail instead of saving only the store, and ignore a saved login.
    #[arg(long)]
    full: bool,
    /// Treat FILE as a directory. Save BOARD-TIMESTAMP.backup there, and then delete all but this
    /// board's last N backups. Backups of another cluster are never deleted. Implies --full.
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    #[command(flatten)]
    board: BoardFlags,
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

pub(crate) fn run(args: BackupArgs, globals: GlobalArgs, printer: Printer) -> CliResult {
    let must_be_full = args.full || args.keep.is_some() || !args.board.flags().is_empty();
    if args.store_only {
        return save_store(args, globals);
    }

    let board = match find_board(&args, must_be_full, &globals) {
        Err(error) if error.code() == ErrorCode::PermissionDenied && !must_be_full => None,
        found => found?,
    };
    // Backups take turns, because a board has one proof of access at a time.
    let _turn = board.as_ref().and_then(|board| {
        File::open(&board.settings.data_dir).ok().filter(|dir| dir.lock().is_ok())
    });
    match board {
        Some(board) if save::is_stdout(&args.file) && args.keep.is_none() => {
            stream(&board, globals)
        }
        Some(board) => back_up(&args.file, args.keep, &board, globals, printer),
        None => {
            save_store(args, globals)?;
            if !error_format::is_json() {
                errln!(
                    "This backup has only the store. It leaves out access tokens, the CA key, \
                     config files, and the definitions of devices and services\n\
                     To save everything, run `sudo solder backup --full FILE` on each board"
                );
            }
            Ok(())
        }
    }
}

fn save_store(args: BackupArgs, globals: GlobalArgs) -> CliResult {
    let save = SnapshotSaveArgs::for_backup(args.file, args.board.data_dir);
    client::run(ClientCommand::Snapshot(SnapshotCommand::Save(save)), globals, false)
}

/// Returns `None` if the command is not for a board on this machine, unless it `must_be_full`.
fn find_board(
    args: &BackupArgs,
    must_be_full: bool,
    globals: &GlobalArgs,
) -> CliResult<Option<LocalBoard>> {
    let endpoints = globals.endpoints.iter().flat_map(|list| list.0.iter().flatten());
    let mut local = endpoints.filter(|endpoint| is_local_endpoint(&endpoint.to_string()));
    let port = local.find_map(|endpoint| endpoint.explicit_port());

    let is_remote = || -> CliResult<bool> {
        if !globals.endpoints.is_empty() {
            return Ok(port.is_none());
        }
        Ok(SavedLogins::login_for_command(globals.login_name.as_deref())?.is_some())
    };
    if !must_be_full && is_remote()? {
        return Ok(None);
    }

    let server = Server::find(&args.board.flags(), port, sections())?;
    let command = format!("backup '{}'", args.file.display());
    let mut board =
        LocalBoard::find(server, sections(), Program::running().backup_parts, &command)?;

    // A new address or data directory applies only after a restart.
    if board.server.unit().is_some_and(|unit| unit.is_running)
        && let Some(copy) = ConfigCopy::current()
        && let Ok(running) = copy.sources.settings(sections())
    {
        board.settings = running;
    }

    // The port may belong to another server, or to an SSH tunnel.
    let listens = |port| board.settings.clients.listen_client.iter().any(|own| own.port() == port);
    let has_data = board::has_data(&board.settings.data_dir);
    if must_be_full && !has_data && board.server.unit().is_none() {
        return Err(CliError::other(format!(
            "found no server on this machine, and no data in {}\n\
             Run this with sudo on a board. For a stopped server, pass --data-dir",
            board.settings.data_dir.display()
        ))
        .with_code(ErrorCode::NotFound));
    }
    let is_addressed = has_data && port.is_none_or(listens);
    Ok((must_be_full || is_addressed).then_some(board))
}

/// Reads everything but the store.
pub(super) fn collect(board: &LocalBoard) -> CliResult<BoardPart> {
    let dir = &board.settings.data_dir;
    board.server.check_no_unfinished_restore(dir)?;
    if let Some(error) = &board.config_error {
        errln!("Warning: saving the last valid config files, because of this error: {error}");
    }

    let record = data_dir::as_owner(dir, || SavedRecord::read(dir, board.parts))?;
    BoardPart::collect(board, record, parse_job)
}

fn stream(board: &LocalBoard, globals: GlobalArgs) -> CliResult {
    let part = collect(board)?;
    stream_full_backup(&part, |output| write_store(output, Path::new(STDOUT), board, globals))?;

    errln!("This is a full backup of {}. Keep it secret", part.record.name);
    for file in &part.not_saved {
        errln!("Not saved: {file}");
    }
    Ok(())
}

fn back_up(
    path: &Path,
    keep: Option<NonZeroUsize>,
    board: &LocalBoard,
    globals: GlobalArgs,
    printer: Printer,
) -> CliResult {
    let part = collect(board)?;
    let rotation = keep.map(|keep| Rotation::begin(path, &part.record.name, keep)).transpose()?;
    let file = rotation.as_ref().map_or(path, Rotation::file).to_owned();
    let backup =
        write_full_backup(&file, &part, |output| write_store(output, &file, board, globals))?;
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

fn write_store(
    mut output: &File,
    name: &Path,
    board: &LocalBoard,
    globals: GlobalArgs,
) -> CliResult {
    let dir = &board.settings.data_dir;
    if !board::is_in_use(dir) {
        snapshot::stream_offline(dir, &mut output, name, SnapshotScope::Full)?;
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
                "this board's server did not send its store: {reason}\nTry again, or stop Solder \
                 first to read the store from the disk"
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
