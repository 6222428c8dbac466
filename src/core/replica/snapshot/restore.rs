//! Restores a snapshot into a new data directory.
//!
//! The restore builds a database (`store_builder`) and a WAL that starts after it.
//!
//! A restore creates a new cluster, which members of the old cluster must not mistake for theirs.
//! It continues the snapshot's history and has the same users and roles. Alarms are dropped, since
//! they concerned the old boards.
//!
//! *Internal keys* hold the cluster's own data, such as access tokens and invitations. The caller
//! may replace them, and the users, with newer ones.

use std::path::Path;

use fastrand::Rng;
use solder_base::types::{
    Bugs, Bytes, ClusterId, EntryId, HardState, Index, Membership, NodeId, Revision,
};
use solder_mvcc::store::LmdbOptions;
use solder_wal::{self as wal, Record, StoreCheckpoint, Wal, WalDirectory, WalError};

use super::store_builder::fill_store;
use super::{BlockSource, Head, InternalKeys, SnapshotError};

/// Settings of a restore.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The new cluster. All boards that are restored as one cluster must get the same id, and the
    /// same members.
    pub cluster: ClusterId,
    pub membership: Membership,
    /// The new cluster's member table: the encoded name, URLs and other details of each member.
    pub members: Vec<(NodeId, Bytes)>,
    /// The member that gets this directory.
    pub member: NodeId,
    /// Adds this number to the newest revision, so that revisions which clients saw after the
    /// snapshot are not reused.
    pub bump_revision: u64,
    /// Marks the newest revision as compacted, so that watches and reads of history must start
    /// over.
    pub mark_compacted: bool,
    /// If set, the restore fails if the store is larger than this.
    pub quota_bytes: Option<u64>,
    /// If set, the snapshot must belong to this cluster, and its present and former members are
    /// marked as removed in the new one. Otherwise the new cluster would accept their certificates,
    /// which come from the same CA.
    pub source_cluster: Option<ClusterId>,
    /// The cluster's internal keys, to replace those in the snapshot. `None` keeps the snapshot's
    /// keys.
    pub internal_keys: Option<InternalKeys>,
    /// The row of users and roles (`USERS_ROW`), to replace the one in the snapshot. An empty row
    /// means no users. `None` keeps the snapshot's row.
    pub users: Option<Bytes>,
    pub lmdb: LmdbOptions,
    pub wal_segment_bytes: u32,
}

/// The result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreReport {
    pub applied: EntryId,
    pub revision: Revision,
    pub records: u64,
}

/// Creates `db` and `wal` in the existing directory `dir`. The caller must sync the directories, or
/// delete them after an error.
///
/// Fails if the snapshot is damaged or the disk is full.
pub fn restore(
    snapshot: &mut dyn BlockSource,
    dir: &Path,
    options: &RestoreOptions,
    rng: Rng,
) -> Result<RestoreReport, SnapshotError> {
    let head = snapshot.head()?;
    let options = &options.with_old_members_removed(&head, snapshot.path())?;

    let report = fill_store(snapshot, &head, &dir.join("db"), options)?;
    add_wal(&dir.join("wal"), options, report.applied, rng)?;
    Ok(report)
}

/// Creates the restored member's WAL in the new directory `path`.
fn add_wal(
    path: &Path,
    options: &RestoreOptions,
    applied: EntryId,
    rng: Rng,
) -> Result<(), SnapshotError> {
    let wal_options = wal::Options {
        segment_bytes: options.wal_segment_bytes,
        cluster: options.cluster,
        member: options.member,
        bugs: Bugs::default(),
    };

    let disk = WalDirectory::open(path)
        .map_err(|error| SnapshotError::io(path, "cannot be created", error))?;
    create_wal(disk, wal_options, &options.membership, applied, rng)?;
    Ok(())
}

impl RestoreOptions {
    /// If `source_cluster` is set, checks that the snapshot belongs to it, and marks its members as
    /// removed in the returned options, unless they are also members of the new cluster.
    fn with_old_members_removed(
        &self,
        head: &Head,
        path: &Path,
    ) -> Result<RestoreOptions, SnapshotError> {
        let mut options = self.clone();
        let Some(cluster) = self.source_cluster else { return Ok(options) };
        if head.cluster != cluster {
            return Err(SnapshotError::OtherCluster {
                path: path.to_path_buf(),
                of: head.cluster,
                cluster,
            });
        }

        let old = &head.membership;
        for id in old.members().chain(old.removed.iter().copied()) {
            if !self.membership.contains(id) {
                options.membership.removed.insert(id);
            }
        }
        Ok(options)
    }
}

/// Creates a WAL in an empty directory. It starts after `applied`, the store's last entry.
pub fn create_wal(
    disk: WalDirectory,
    options: wal::Options,
    members: &Membership,
    applied: EntryId,
    rng: Rng,
) -> Result<(), WalError> {
    let checkpoint = StoreCheckpoint { applied: Index(0), catching_up: false, members };
    let (mut wal, _) = Wal::open(disk, options, checkpoint, rng)?;

    let state = HardState { term: applied.term, vote: None };
    wal.write(&[Record::HardState(state), Record::LogStart(applied)], members)?;
    wal.sync()
}
