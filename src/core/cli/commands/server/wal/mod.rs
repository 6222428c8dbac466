//! `solder wal dump|verify|salvage DIR`: inspects or repairs the write-ahead log.
//!
//! `dump` and `verify` only read, and are safe while the server runs. `salvage` needs exclusive
//! access.

mod report;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use clap::Subcommand;
use solder_base::system::{act_as_owner, sync_directory};
use solder_cluster::board::record;
use solder_cluster::remedy::{self, Card, Responders};
use solder_mvcc::store::{FileLock, Store};
use solder_replica::snapshot::{Replay, open_offline};
use solder_wal::{
    Inspector, Salvage, SalvagePlan, Slot, StoreCheckpoint, WalDirectory, WalError, WalItem,
    WalSummary,
};

use self::report::{ItemReport, LossReport, SalvageEvent, SummaryReport};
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
    /// Repair the damaged WAL of a standalone board
    ///
    /// By default, the command only shows which writes would be lost. Pass --give-up to discard
    /// those writes. The cluster must have exactly one voter. Writes that the database already has
    /// are never lost.
    Salvage {
        /// A data directory, or its `wal` subdirectory.
        directory: PathBuf,
        /// Discard the damaged record and everything after it. Solder keeps copies of the files
        /// next to the originals.
        #[arg(long)]
        give_up: bool,
    },
}

pub(crate) fn run(command: WalCommand, printer: Printer) -> CliResult {
    let (WalCommand::Dump { directory }
    | WalCommand::Verify { directory }
    | WalCommand::Salvage { directory, .. }) = &command;
    let paths = WalPaths::new(directory);

    // The second guard applies if root owns the data directory, but not the WAL.
    let failed = |error| CliError::file(directory, &error);
    let _owner = act_as_owner(directory).map_err(failed)?;
    let _wal_owner = act_as_owner(&paths.wal).map_err(failed)?;

    match command {
        WalCommand::Dump { .. } => dump(&paths, printer),
        WalCommand::Verify { .. } => verify(&paths, printer),
        WalCommand::Salvage { give_up, .. } => salvage(&paths, give_up, printer),
    }
}

/// The paths of a WAL directory and of its data directory.
struct WalPaths {
    wal: PathBuf,
    data: PathBuf,
}

impl WalPaths {
    fn new(directory: &Path) -> WalPaths {
        let inner = directory.join("wal");
        if inner.is_dir() || directory.join("db").is_dir() {
            WalPaths { wal: inner, data: directory.into() }
        } else {
            WalPaths { wal: directory.into(), data: directory.join("..") }
        }
    }

    fn read_only(&self) -> CliResult<WalDirectory> {
        WalDirectory::open_read_only(&self.wal).map_err(|error| {
            CliError::other(format!("cannot read {}: {error}", self.wal.display()))
                .with_code(ErrorCode::of_io(&error))
        })
    }

    /// Takes the lock that a running server holds. Returns `None` if there is no lock file, because
    /// no server has run here.
    fn lock(&self) -> CliResult<Option<FileLock>> {
        let path = self.data.join("LOCK");
        let lock = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            lock => lock.map_err(|error| {
                CliError::other(format!("cannot open {}: {error}", path.display()))
                    .with_code(ErrorCode::of_io(&error))
            })?,
        };

        match FileLock::try_lock(lock) {
            Ok(Ok(lock)) => Ok(Some(lock)),
            Ok(Err(_)) => Err(CliError::other(format!(
                "{} is in use. Stop the server first: `sudo systemctl stop solder`",
                self.wal.display()
            ))
            .with_code(ErrorCode::Rejected)),
            Err(error) => Err(CliError::other(format!("cannot lock {}: {error}", path.display()))),
        }
    }
}

fn inspect(paths: &WalPaths, item: &mut dyn FnMut(WalItem<'_>)) -> CliResult<WalSummary> {
    let mut disk = paths.read_only()?;
    let mut inspector = Inspector { on_item: item, pause: &mut || thread::sleep(WRITER_WAIT) };
    let summary = inspector.inspect(&mut disk)?;

    if summary.segments == 0 {
        return Err(CliError::other(format!("there is no WAL in {}", paths.wal.display()))
            .with_code(ErrorCode::NotFound));
    }
    Ok(summary)
}

fn dump(paths: &WalPaths, printer: Printer) -> CliResult {
    let mut output = Output::stdout();
    let mut printed = Ok(());
    inspect(paths, &mut |item| {
        if printed.is_ok() {
            printed = printer.write(&ItemReport::new(&item), &mut output);
        }
    })?;
    printed
}

/// Fails on damage. A bad header copy and an incomplete last batch are only warnings, because the
/// server repairs both when it starts.
fn verify(paths: &WalPaths, printer: Printer) -> CliResult {
    let mut warnings = Vec::new();
    let summary = inspect(paths, &mut |item| {
        if let WalItem::HeaderCopy { .. } | WalItem::Torn(_) = item {
            warnings.push(item.to_string());
        }
    })?;

    printer.print(&SummaryReport::new(&summary, warnings))
}

/// Prints what would be discarded, from the damage to the end of the WAL, and what would be kept.
/// Only with `give_up` does it back up the affected segments and discard those records.
fn salvage(paths: &WalPaths, give_up: bool, printer: Printer) -> CliResult {
    let _lock = paths.lock()?;

    // Without a readable database, every entry in the WAL counts as needed.
    let offline = open_offline(&paths.data, Replay::Nothing).ok().flatten();
    let store = offline.map(|offline| offline.store);
    let checkpoint = store.as_ref().map(|store| (store.cluster(), checkpoint_of(store)));

    let mut discarded = 0;
    let mut printed = Ok(());
    let salvage = Salvage::assess(&mut paths.read_only()?, checkpoint, &mut |item| {
        if printed.is_ok() {
            let item = ItemReport::new(&item);
            printed = printer.print(&SalvageEvent::Discard { item, is_first: discarded == 0 });
        }
        discarded += 1;
    });
    printed?;
    let plan = match salvage.map_err(|error| explain_unsalvageable(&error))? {
        Salvage::Needed(plan) => *plan,
        Salvage::Covered(damage) => {
            return printer.print(&SalvageEvent::Covered { damage: damage.to_string() });
        }
        Salvage::Undamaged => {
            inspect(paths, &mut |_| {})?;
            return printer.print(&SalvageEvent::Undamaged);
        }
    };

    let summary = SummaryReport::new(&plan.kept, Vec::new());
    let lost = LossReport::new(&plan.discarded);
    printer.print(&SalvageEvent::Keep { summary, discarded, lost })?;

    require_single_voter(&plan)?;
    if !plan.kept.members.learners.is_empty() {
        errln!(
            "Warning: a learner of this cluster may still have these writes. To keep them, {}",
            remedy::choose(Card::Unusable, None, Responders::Survivor("the learner"))
        );
    }
    if !give_up {
        return Err(CliError::other(format!(
            "{}. Nothing was changed. To discard the damaged record and everything after it, pass \
             --give-up",
            plan.damage
        ))
        .with_code(ErrorCode::Corrupt));
    }
    execute(plan, paths, printer)
}

fn checkpoint_of(store: &Store) -> StoreCheckpoint<'_> {
    StoreCheckpoint {
        applied: store.applied().index,
        catching_up: store.receive_mark().is_some(),
        members: store.membership(),
    }
}

fn execute(plan: SalvagePlan, paths: &WalPaths, printer: Printer) -> CliResult {
    for slot in plan.slots() {
        let copy = back_up_segment(paths, slot)?;
        printer.print(&SalvageEvent::SavedCopy { file: copy.display().to_string() })?;
    }

    // A copy of a WAL may be salvaged on its own.
    if paths.data.join("db").is_dir() {
        record::count_rewind(&paths.data).map_err(|error| CliError::file(&paths.data, &error))?;
    }

    let mut disk = WalDirectory::open(&paths.wal).map_err(|error| {
        CliError::other(format!("cannot open {}: {error}", paths.wal.display()))
    })?;
    plan.execute(&mut disk, &mut fastrand::Rng::new())?;
    let repaired = inspect(paths, &mut |_| {})?;
    printer.print(&SalvageEvent::Repaired(SummaryReport::new(&repaired, Vec::new())))
}

/// Explains an error that salvage cannot repair.
fn explain_unsalvageable(error: &WalError) -> CliError {
    match error {
        WalError::Damaged(damage) => CliError::other(format!(
            "{damage}. No part of the WAL can be salvaged. Restore this board from a snapshot"
        ))
        .with_code(ErrorCode::Corrupt),
        error => CliError::other(error),
    }
}

/// Allows salvage only if the cluster has exactly one voter. With more voters, a voter that loses
/// committed entries would contradict its earlier votes and acknowledgements.
fn require_single_voter(plan: &SalvagePlan) -> CliResult {
    match plan.kept.members.voters.len() {
        1 => Ok(()),
        0 => Err(CliError::other(format!(
            "{}. The WAL does not show whether this board is the only voter. Restore the board \
             from a snapshot",
            plan.damage
        ))
        .with_code(ErrorCode::Corrupt)),
        voters => Err(CliError::other(format!(
            "{}. This board is one of {voters} voters, so it must not lose WAL entries. Start \
             Solder, which copies them from the other voters. If those have no quorum, {}",
            plan.damage,
            remedy::choose(Card::Unusable, None, Responders::Survivor("an undamaged board"))
        ))
        .with_code(ErrorCode::Corrupt)),
    }
}

/// Keeps a segment's file under an unused name in the same directory, durably.
fn back_up_segment(paths: &WalPaths, slot: Slot) -> CliResult<PathBuf> {
    let file = paths.read_only()?.path(slot);
    let mut names =
        (1_u32..).map(|number| file.with_extension(format!("seg.before-salvage-{number}")));
    let copy =
        names.find(|name| fs::symlink_metadata(name).is_err()).expect("an unused file name exists");

    // Salvage never writes to the file, so a link will do. It needs no space, and works even if
    // blocks are unreadable. FAT has no links.
    let copied = fs::hard_link(&file, &copy)
        .or_else(|_| fs::copy(&file, &copy).and_then(|_| File::open(&copy)?.sync_all()));
    match copied.and_then(|()| sync_directory(&paths.wal)) {
        Ok(()) => Ok(copy),
        Err(error) => {
            // A partial copy is of no use, and the disk may be full.
            let _ = fs::remove_file(&copy);
            Err(CliError::other(format!(
                "cannot copy {} to {}: {error}",
                file.display(),
                copy.display()
            ))
            .with_code(ErrorCode::of_io(&error)))
        }
    }
}
