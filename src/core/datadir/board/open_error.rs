//! `OpenError`, the error for a member that cannot start.

use std::io;
use std::path::{Path, PathBuf};

use solder_base::types::ClusterId;
use solder_engine::UnsupportedLevel;
use solder_engine::remedy::{self, Card, Responders, Setup};
use solder_mvcc::store::StoreError;
use solder_peer::IdentityError;
use solder_replica::boot::LogGap;
use solder_replica::snapshot::SnapshotError;
use solder_wal::{WalDamage, WalError};

use super::identity::{DATA_FORMAT, IdentityDamage};
use super::options::Options;

/// Why a member does not start: one line with the problem, the file, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(
        "{path} {problem}: {error}. Check the path, its owner and permissions, and that the disk \
         is mounted read-write"
    )]
    Io { path: PathBuf, problem: &'static str, error: io::Error },
    #[error("{path} is not a directory. Use another --data-dir")]
    NotADirectory { path: PathBuf },
    #[error(
        "{path} is not empty and is not a Solder data directory (it contains {file:?} but no \
         member.toml). Use another --data-dir"
    )]
    ForeignDirectory { path: PathBuf, file: String },
    #[error(
        "the data directory {path} is in use by {}. Stop that process, or use another --data-dir",
        describe_process(*pid)
    )]
    InUse { path: PathBuf, pid: Option<u32> },
    #[error(
        "{path} is damaged ({damage}), and Solder cannot rebuild it. To fix this, {rejoin} here. \
         With a static member list, remove this member and add it again. On a single board, \
         {restore}",
        rejoin = remedy::choose(Card::Unusable, None, Responders::Quorum("another board")),
        restore = remedy::choose(Card::Unusable, None, Responders::None)
    )]
    DamagedIdentity { path: PathBuf, damage: IdentityDamage },
    #[error("{path} is damaged or missing. To repair it, start Solder with `auto-repair = true`")]
    IdentityRepairOff { path: PathBuf },
    #[error(
        "{path} has format {format}, but this version of Solder supports formats up to \
         {DATA_FORMAT}. Install the newer version again. To go back, restore a backup from before \
         the upgrade with `sudo solder restore FILE`"
    )]
    UnsupportedFormat { path: PathBuf, format: u32 },
    #[error(
        "cannot upgrade the data in {path}: {error}. The data is unchanged. Make sure that the \
         disk is writable and has free space, and start Solder again"
    )]
    CannotRaiseFormat { path: PathBuf, error: io::Error },
    #[error(transparent)]
    UnsupportedLevel(#[from] UnsupportedLevel),
    #[error(
        "{path} belongs to cluster {found}, but member.toml belongs to cluster {expected}. This \
         data directory contains files from another data directory"
    )]
    ClusterMismatch { path: PathBuf, found: ClusterId, expected: ClusterId },
    #[error("{damage}. To fix this, {fix}")]
    LostWal { damage: WalDamage, fix: String },
    #[error("{path}: {reason}")]
    NoStore { path: PathBuf, reason: UnusableStore },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Wal(#[from] WalError),
    #[error(transparent)]
    LogGap(#[from] LogGap),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Keys(#[from] IdentityError),
}

/// Why a directory has no store that the operation could use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableStore {
    #[error("a restore was interrupted. Run `solder snapshot restore` again to start over")]
    InterruptedRestore,
    #[error("no store found. Check that this is a data directory")]
    Missing,
    #[error("the store is still catching up. Let it finish, then defragment")]
    IncompleteForDefragment,
    #[error("this board has no data to create a cluster from. Remove --force-new-cluster")]
    MissingForNewCluster,
    #[error(
        "this board has not received its cluster's data yet. Use --force-new-cluster on a board \
         that has the data"
    )]
    EmptyForNewCluster,
    #[error(
        "the store is incomplete, because this board was still catching up. Use \
         --force-new-cluster on another board"
    )]
    IncompleteForNewCluster,
}

impl OpenError {
    /// Returns whether the database or the WAL is damaged, so that another attempt would fail too.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            OpenError::LostWal { .. }
                | OpenError::LogGap(_)
                | OpenError::Store(StoreError::Corrupt { .. })
                | OpenError::Wal(WalError::Damaged(_))
        )
    }

    pub(crate) fn io(path: &Path, problem: &'static str, error: io::Error) -> OpenError {
        OpenError::Io { path: path.to_owned(), problem, error }
    }

    pub fn no_store(path: &Path, reason: UnusableStore) -> OpenError {
        OpenError::NoStore { path: path.to_owned(), reason }
    }
}

/// What keeps the most data of a damaged board, if no other board has a copy.
pub fn salvage_advice(setup: Setup<'_>) -> String {
    format!("run {}, which first lists what would be lost", setup.command("recover"))
}

/// Like [`salvage_advice`], for an SD card that accepts no writes.
pub fn new_card_advice(setup: Setup<'_>) -> String {
    format!(
        "change to a directory on another disk, and run `{}`. On the new card, run {}",
        setup.command_line("recover --save rescued.backup"),
        setup.command("restore rescued.backup")
    )
}

/// `has_others`: the cluster may have other members.
pub fn lost_wal_advice(options: &Options, has_others: bool) -> String {
    let setup = options.setup();
    if !has_others {
        return salvage_advice(setup);
    }

    let survivor = Responders::Survivor("a learner that has the data");
    let recover = format!(
        "stop Solder here, and {}. Then {} here. If no other board has the data, {}",
        remedy::choose(Card::Unusable, None, survivor).advice(setup.of_other_boards()),
        remedy::choose(Card::Unusable, None, Responders::Successor("that board"))
            .with_invitations(options.membership.uses_board_keys)
            .advice(setup),
        salvage_advice(setup)
    );
    if options.recovery.auto_repair {
        return recover;
    }
    format!("restart Solder with `auto-repair = true` if other voters have the data, or {recover}")
}

fn describe_process(pid: Option<u32>) -> String {
    match pid {
        Some(pid) => format!("process {pid}"),
        None => "another process".to_owned(),
    }
}
