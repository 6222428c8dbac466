//! `OpenError`, the error for a member that cannot start.

use std::io;
use std::path::{Path, PathBuf};

use solder_base::types::{ClusterId, Command};
use solder_mvcc::store::StoreError;
use solder_peer::{IdentityError, KeyFile};
use solder_replica::boot::LogGap;
use solder_replica::snapshot::SnapshotError;
use solder_wal::{WalDamage, WalError};

use super::identity::{DATA_FORMAT, IdentityDamage};
use crate::remedy::{self, Card, Responders};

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
    #[error(
        "the cluster uses feature level {cluster_level}, but this version of Solder supports only \
         levels up to {supported}. Install the version that the other members run"
    )]
    UnsupportedLevel { cluster_level: u32, supported: u32 },
    #[error(
        "{path} belongs to cluster {found}, but member.toml belongs to cluster {expected}. This \
         data directory contains files from another data directory"
    )]
    ClusterMismatch { path: PathBuf, found: ClusterId, expected: ClusterId },
    #[error("{damage}. To fix this, {}", lost_wal_advice(data_dir, *auto_repair))]
    LostWal { damage: WalDamage, data_dir: PathBuf, auto_repair: bool },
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

    pub(crate) fn no_store(path: &Path, reason: UnusableStore) -> OpenError {
        OpenError::NoStore { path: path.to_owned(), reason }
    }
}

/// The commands that save the most data from a damaged directory if no other board has a copy.
pub(crate) fn salvage_advice(data_dir: &Path) -> String {
    let (save, restore) = salvage_steps(data_dir);
    format!("{save}. Once it has saved the file, {restore}")
}

/// Like [`salvage_advice`], for an SD card that accepts no writes.
pub(crate) fn new_card_advice(data_dir: &Path) -> String {
    let (save, restore) = salvage_steps(data_dir);
    format!(
        "change to a directory on another disk, and {save}. Copy the saved files, the config \
         files and {} to the new card, with `cp -a` to keep their owner. There, {restore}",
        data_dir.display()
    )
}

/// Returns how to save the data, and how to restore it.
fn salvage_steps(data_dir: &Path) -> (String, String) {
    // Without the CA and the tokens, every client would be locked out after the restore.
    let has_ca = data_dir.join("tls").join(KeyFile::CaKey.name()).exists();
    let (with_ca, keeps_tokens) =
        if has_ca { (" --with-authority", " --accesses all") } else { ("", "") };
    let dir = data_dir.display();

    let save = format!(
        "run `sudo systemctl stop solder` and `sudo solder snapshot salvage salvaged.snap \
         --data-dir {dir}{with_ca}`. If it lists lost data, add --give-up, or restore a backup \
         instead"
    );
    let restore = format!(
        "run `sudo solder restore salvaged.snap{keeps_tokens}`. Without the service, move the \
         data directory to a backup, run `solder snapshot restore salvaged.snap --data-dir \
         {dir}{with_ca}` with this board's --name, and copy `past/` and any `services.toml` back"
    );
    (save, restore)
}

pub(super) fn lost_wal_advice(data_dir: &Path, auto_repair: bool) -> String {
    let recover = format!(
        "stop Solder here, and {}. Then {} here",
        remedy::choose(Card::Unusable, None, Responders::Survivor("a learner that has the data")),
        remedy::choose(Card::Unusable, None, Responders::Successor("that board"))
    );
    let from_other_boards = if auto_repair {
        format!("with other boards, {recover}")
    } else {
        format!(
            "restart Solder with `auto-repair = true` if other voters have the data, or {recover}"
        )
    };
    format!(
        "{from_other_boards}. On a single board, run `sudo systemctl stop solder` and `sudo solder \
         wal salvage {}`, which lists the lost writes. Add --give-up to continue without them, and \
         then run `sudo systemctl start solder`. If the database is damaged too, {}",
        data_dir.display(),
        salvage_advice(data_dir)
    )
}

fn describe_process(pid: Option<u32>) -> String {
    match pid {
        Some(pid) => format!("process {pid}"),
        None => "another process".to_owned(),
    }
}

/// Fails if the cluster's feature level, which says what kinds of log entries it may use, is too
/// new for this version. The member would otherwise fail on the first entry that it does not
/// support.
pub(crate) fn check_level(cluster_level: u32) -> Result<(), OpenError> {
    let supported = Command::supported_level();
    if cluster_level <= supported {
        return Ok(());
    }
    Err(OpenError::UnsupportedLevel { cluster_level, supported })
}
