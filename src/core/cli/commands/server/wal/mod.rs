//! `solder wal dump|verify DIR`: inspects the write-ahead log. Both only read, and are safe while
//! the server runs.

mod report;

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use clap::Subcommand;
use solder_base::system::act_as_owner;
use solder_wal::{Inspector, WalDirectory, WalItem, WalSummary};

use self::report::{ItemReport, SummaryReport};
use crate::{CliError, CliResult, ErrorCode, Output, Printer};

/// How long to wait for a running server to finish writing a batch.
const WRITER_WAIT: Duration = Duration::from_millis(50);

#[derive(Subcommand)]
pub(crate) enum WalCommand {
    /// Print the WAL, one record per line.
    Dump {
        /// A data directory, or its `wal` subdirectory.
        directory: PathBuf,
    },
    /// Check the WAL for damage
    ///
    /// The exit status is 1 if the WAL is damaged.
    Verify {
        /// A data directory, or its `wal` subdirectory.
        directory: PathBuf,
    },
}

pub(crate) fn run(command: WalCommand, printer: Printer) -> CliResult {
    let (WalCommand::Dump { directory } | WalCommand::Verify { directory }) = &command;
    let inner = directory.join("wal");
    let is_data_dir = inner.is_dir() || directory.join("db").is_dir();
    let wal = if is_data_dir { &inner } else { directory };

    // The second guard applies if root owns the data directory, but not the WAL.
    let failed = |error| CliError::file(directory, &error);
    let _owner = act_as_owner(directory).map_err(failed)?;
    let _wal_owner = act_as_owner(wal).map_err(failed)?;

    match command {
        WalCommand::Dump { .. } => dump(wal, printer),
        WalCommand::Verify { .. } => verify(wal, printer),
    }
}

fn inspect(wal: &Path, item: &mut dyn FnMut(WalItem<'_>)) -> CliResult<WalSummary> {
    let mut disk = WalDirectory::open_read_only(wal).map_err(|error| {
        CliError::other(format!("cannot read {}: {error}", wal.display()))
            .with_code(ErrorCode::of_io(&error))
    })?;
    let mut inspector = Inspector { on_item: item, pause: &mut || thread::sleep(WRITER_WAIT) };
    let summary = inspector.inspect(&mut disk)?;

    if summary.segments == 0 {
        return Err(CliError::other(format!("there is no WAL in {}", wal.display()))
            .with_code(ErrorCode::NotFound));
    }
    Ok(summary)
}

fn dump(wal: &Path, printer: Printer) -> CliResult {
    let mut output = Output::stdout();
    let mut printed = Ok(());
    inspect(wal, &mut |item| {
        if printed.is_ok() {
            printed = printer.write(&ItemReport::new(&item), &mut output);
        }
    })?;
    printed
}

/// Fails on damage. A bad header copy and an incomplete last batch are only warnings, because the
/// server repairs both when it starts.
fn verify(wal: &Path, printer: Printer) -> CliResult {
    let mut warnings = Vec::new();
    let summary = inspect(wal, &mut |item| {
        if let WalItem::HeaderCopy { .. } | WalItem::Torn(_) = item {
            warnings.push(item.to_string());
        }
    })?;

    printer.print(&SummaryReport::new(&summary, warnings))
}
