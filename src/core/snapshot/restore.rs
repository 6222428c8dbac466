//! Restores a snapshot into a new data directory.
//!
//! ```text
//!   DIR.partial/RESTORING        marks the directory as unfinished: a later attempt may remove it
//!              /made/..          the caller's files
//!                   /db, wal     the store, in synced slices; a log that begins after it
//!   DIR                          the final name, once everything is synced
//! ```
//!
//! DIR may already exist, for example as a mount point or in a parent directory that is not
//! writable. The restore then works inside it:
//!
//! ```text
//!   DIR/restore.partial/..       as above; RESTORING lists the files that are about to move
//!   DIR/db, wal, ..              moved there one by one, folders first; the file that makes it a data directory
//!                                comes last
//! ```
//!
//! A restore creates a new cluster, which members of the old cluster must not mistake for theirs.
//! It continues the snapshot's history and has the same users and roles. Alarms are dropped, since
//! they concerned the old boards.
//!
//! *Internal keys* hold the cluster's own data, such as access tokens and invitations. The caller
//! may replace them, and the users, with newer ones.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use solder_base::system::{rename_durably, sync_directory, with_suffix};
use solder_base::types::{
    Bugs, Bytes, ClusterId, EntryId, HardState, Index, KeyRev, LeaseId, Membership, NodeId,
    Revision, USERS_ROW, is_private,
};

use super::{Block, BlockReader, Head, InternalKey, InternalKeys, SnapshotError};
use crate::store::{
    self, Lease, Lmdb, LmdbOptions, ReceiveResult, RevRecord, Store, TransferBase, TransferSlice,
    TransferTail,
};
use crate::wal::{self, Record, StoreCheckpoint, Wal, WalDirectory, WalError};

/// The size of one transaction of records: a compromise between LMDB's memory and the number of
/// syncs.
const SLICE_BYTES: u64 = 256 << 10;

/// The name of the marker file of an unfinished restore.
const MARKER_FILE: &str = "RESTORING";

/// Settings of a restore.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The new cluster. All boards that are restored as one cluster must get the same id, and the
    /// same members.
    pub cluster: ClusterId,
    pub membership: Membership,
    /// The rows of the members.
    pub members: Vec<(NodeId, Bytes)>,
    /// The member that gets this directory.
    pub member: NodeId,
    /// Adds this number to the newest revision, so that revisions which clients saw after the
    /// snapshot are not reused.
    pub bump_revision: u64,
    /// Marks the newest revision as compacted, so that watches and reads of history must start
    /// over.
    pub mark_compacted: bool,
    pub skip_hash_check: bool,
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

/// Restores `snapshot` into `dir`, which must be absent or empty (except for `lost+found`).
/// `add_files` is called with the new, empty directory to add the caller's files. It must sync
/// those files, but need not sync the directory.
///
/// Fails if the snapshot is damaged or the disk is full. No data directory is created in that case.
pub fn restore(
    snapshot: &Path,
    dir: &Path,
    options: &RestoreOptions,
    rng: fastrand::Rng,
    add_files: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<RestoreReport, SnapshotError> {
    let mut reader = BlockReader::open(snapshot, options.skip_hash_check)?;
    let head = reader.head()?;
    let options = &options.with_old_members_removed(&head, snapshot)?;
    let dir_exists = check_empty(dir)?;
    let staging = StagingDir::create(dir, dir_exists)?;
    let staged = staging.data_dir();
    add_files(&staged)
        .map_err(|error| SnapshotError::io(&staged, "cannot be initialized", error))?;
    let restored = fill_store(&mut reader, &head, &staged.join("db"), options)?;
    let wal = wal::Options {
        segment_bytes: options.wal_segment_bytes,
        cluster: options.cluster,
        member: options.member,
        bugs: Bugs::default(),
    };
    let path = staged.join("wal");
    let disk = WalDirectory::open(&path)
        .map_err(|error| SnapshotError::io(&path, "cannot be created", error))?;
    create_wal(disk, wal, &options.membership, restored.applied, rng)?;
    staging.finish(dir).map_err(|error| SnapshotError::io(dir, "cannot be finished", error))?;
    Ok(restored)
}

impl RestoreOptions {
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
        let old = head.membership.members().chain(head.membership.removed.iter().copied());
        let former: Vec<NodeId> = old.filter(|id| !self.membership.contains(*id)).collect();
        options.membership.removed.extend(former);
        Ok(options)
    }
}

/// Returns whether the directory already exists. Fails if it is not empty. `lost+found`, `LOCK` and
/// the remains of an interrupted restore do not count.
fn check_empty(dir: &Path) -> Result<bool, SnapshotError> {
    let failed = |error| SnapshotError::io(dir, "cannot be read", error);
    let taken = || Err(SnapshotError::Exists { path: dir.to_path_buf() });
    let files = match fs::read_dir(dir) {
        Ok(files) => files,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) if error.kind() == ErrorKind::NotADirectory => return taken(),
        Err(error) => return Err(failed(error)),
    };
    let leftovers = moved_files(&dir.join(STAGING_DIR));
    for file in files {
        let name = file.map_err(failed)?.file_name();
        let is_ignored = name == LOST_AND_FOUND || name == STAGING_DIR || name == LOCK;
        if !is_ignored && !leftovers.iter().any(|leftover| **leftover == *name) {
            return taken();
        }
    }
    Ok(true)
}

/// Exists in the root of ext4 file systems.
const LOST_AND_FOUND: &str = "lost+found";

/// Left behind by a failed start.
const LOCK: &str = "LOCK";

/// The name of the staging directory inside DIR, if DIR already exists.
const STAGING_DIR: &str = "restore.partial";

/// The files that an interrupted attempt has moved to their final place, or was about to.
fn moved_files(staging: &Path) -> Vec<String> {
    let names = fs::read_to_string(staging.join(MARKER_FILE)).unwrap_or_default();
    // Root deletes these files, but the service's user may have written the marker.
    let is_plain_name = |name: &&str| Path::new(name).file_name() == Some(name.as_ref());
    names.lines().filter(is_plain_name).map(str::to_owned).collect()
}

/// Looks for an unfinished restore in a data directory. If the directory is complete
/// (`is_complete`), only the cleanup was missing, and is done now. Returns false if the restore has
/// to be run again.
pub fn clean_up_unfinished(dir: &Path, is_complete: bool) -> bool {
    let staging = dir.join(STAGING_DIR);
    if !staging.join(MARKER_FILE).exists() {
        return true;
    }
    if is_complete {
        // A leftover staging directory is harmless.
        let _ = fs::remove_dir_all(&staging);
    }
    is_complete
}

/// The staging directory of a restore. It is removed on drop, unless the next attempt needs its
/// marker file.
struct StagingDir {
    path: PathBuf,
    /// The staging directory is inside the data directory, which already exists, rather than next
    /// to it.
    is_inside: bool,
}

impl StagingDir {
    /// Removes the remains of an interrupted attempt, then creates the staging directory with an
    /// empty marker file.
    fn create(dir: &Path, is_inside: bool) -> Result<StagingDir, SnapshotError> {
        let path = if is_inside { dir.join(STAGING_DIR) } else { with_suffix(dir, ".partial") };
        if path.join(MARKER_FILE).exists() {
            let moved = moved_files(&path)
                .into_iter()
                .map(|name| dir.join(name))
                .filter(|moved| moved.exists());
            for old in moved.chain([path.clone()]) {
                let removed =
                    if old.is_dir() { fs::remove_dir_all(&old) } else { fs::remove_file(&old) };
                removed.map_err(|error| SnapshotError::io(&old, "cannot be removed", error))?;
            }
        }
        make_directory(&path).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => SnapshotError::Exists { path: path.clone() },
            _ => SnapshotError::io(&path, "cannot be created", error),
        })?;
        let staging = StagingDir { path, is_inside };
        File::create_new(staging.path.join(MARKER_FILE))
            .and_then(|_| make_directory(&staging.data_dir()))
            .map_err(|error| SnapshotError::io(&staging.path, "cannot be written to", error))?;
        Ok(staging)
    }

    fn data_dir(&self) -> PathBuf {
        self.path.join("made")
    }

    /// Gives the directory its final name. Its content is durable before that, and the name is
    /// durable when this returns.
    fn finish(self, dir: &Path) -> io::Result<()> {
        let staged = self.data_dir();
        sync_directory(&staged.join("db"))?;
        sync_directory(&staged.join("wal"))?;
        sync_directory(&staged)?;
        if self.is_inside {
            return self.move_out(dir);
        }
        fs::rename(&staged, dir)?;
        sync_directory(dir.parent().unwrap_or(dir))
    }

    /// Moves the staged files into `dir`. Their names are first synced to the marker file, so that
    /// the next attempt can remove them after a crash.
    fn move_out(&self, dir: &Path) -> io::Result<()> {
        let mut staged = Vec::new();
        for file in fs::read_dir(self.data_dir())? {
            let file = file?;
            staged.push((
                !file.file_type()?.is_dir(),
                file.file_name().to_string_lossy().into_owned(),
            ));
        }
        staged.sort();
        let names: String = staged.iter().map(|(_, name)| format!("{name}\n")).collect();
        let mut mark = File::create(self.path.join(MARKER_FILE))?;
        mark.write_all(names.as_bytes())?;
        mark.sync_all()?;
        sync_directory(&self.path)?;
        // The sort has put the folders first.
        for (_, name) in staged {
            rename_durably(&self.data_dir().join(&name), &dir.join(&name))?;
        }
        Ok(())
    }
}

impl Drop for StagingDir {
    fn drop(&mut self) {
        // If only some files have been moved, the next attempt needs the mark to remove them.
        let has_staged_files =
            fs::read_dir(self.data_dir()).is_ok_and(|mut files| files.next().is_some());
        if !has_staged_files || moved_files(&self.path).is_empty() {
            // If this fails, too, the remains are marked, and the next attempt removes them.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Creates a directory that only its owner can read, since values may be secrets.
fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

fn fill_store(
    reader: &mut BlockReader,
    head: &Head,
    db: &Path,
    options: &RestoreOptions,
) -> Result<RestoreReport, SnapshotError> {
    let mut builder = StoreBuilder::new(head, db, options)?;
    let given = options.users.iter().filter(|row| !row.is_empty());
    builder.users.extend(given.map(|row| (USERS_ROW, row.clone())));
    let replaces_internal = options.internal_keys.is_some();
    while let Some(block) = reader.next_block()? {
        let is_valid = match block {
            Block::Head(_) => unreachable!("the only head block comes first"),
            // These are the old cluster's rows, except for the users.
            Block::Members(rows) => {
                let users =
                    rows.into_iter().filter(|(id, _)| *id == USERS_ROW && options.users.is_none());
                builder.users.extend(users);
                true
            }
            Block::Leases(leases) => {
                builder.leases.extend(leases);
                true
            }
            Block::Records(records) if replaces_internal => builder.add_client_records(records)?,
            Block::Records(records) => builder.add_records(records)?,
        };
        if !is_valid {
            return Err(reader.corrupt("the records are invalid"));
        }
    }
    builder.finish(head, options)?.ok_or_else(|| reader.corrupt("the contents are inconsistent"))
}

/// A store that is being restored. It is filled like a store that receives a copy from another
/// board, with the snapshot file as the sender: first slices of records, then a tail with the
/// remaining state.
struct StoreBuilder {
    store: Store,
    cursor: KeyRev,
    applied: EntryId,
    /// Records that are not written yet.
    buffer: Vec<RevRecord>,
    buffer_bytes: u64,
    leases: Vec<(LeaseId, Lease)>,
    /// The leases of the snapshot's internal keys, which are dropped along with those keys.
    dropped_leases: BTreeSet<LeaseId>,
    /// The row of users and roles, if there is one.
    users: Vec<(NodeId, Bytes)>,
    records: u64,
}

impl StoreBuilder {
    fn new(
        head: &Head,
        db: &Path,
        options: &RestoreOptions,
    ) -> Result<StoreBuilder, SnapshotError> {
        let lmdb = Arc::new(Lmdb::open(db, &options.lmdb)?);
        let mut store = Store::open(lmdb, store::Options::default())?;
        store.init(options.cluster, Membership::default())?;
        // A snapshot has no compacted records, so compaction is complete up to this position and
        // has not gone beyond it.
        let position = KeyRev { main: head.compacted.max(Revision(0)), sub: 0 };
        let cursor = store.receive_begin(TransferBase {
            done: position,
            reach: position,
            applied: head.applied,
        })?;
        Ok(StoreBuilder {
            store,
            cursor,
            applied: head.applied,
            buffer: Vec::new(),
            buffer_bytes: 0,
            leases: Vec::new(),
            dropped_leases: BTreeSet::new(),
            users: Vec::new(),
            records: 0,
        })
    }

    /// Like `add_records`, but leaves out the internal keys and notes their leases in
    /// `dropped_leases`.
    fn add_client_records(&mut self, records: Vec<RevRecord>) -> Result<bool, SnapshotError> {
        let (internal, others): (Vec<_>, Vec<_>) =
            records.into_iter().partition(|record| is_private(&record.key));
        self.dropped_leases.extend(internal.iter().map(|record| record.lease));
        self.add_records(others)
    }

    /// Adds records to the store. Returns false if they are invalid.
    fn add_records(&mut self, records: Vec<RevRecord>) -> Result<bool, SnapshotError> {
        for record in records {
            self.buffer_bytes += record.weight_bytes();
            self.buffer.push(record);
            if self.buffer_bytes >= SLICE_BYTES && !self.flush()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes the buffered records. Returns false if they are invalid, which the store signals by
    /// not moving its cursor.
    fn flush(&mut self) -> Result<bool, SnapshotError> {
        let records = std::mem::take(&mut self.buffer);
        self.buffer_bytes = 0;
        let Some(last) = records.last() else { return Ok(true) };
        self.records += records.len() as u64;
        let (after, next) = (self.cursor, last.rev);
        let slice = TransferSlice { after, records, next, done: false, applied: self.applied };
        self.cursor = self.store.receive_slice(&slice)?;
        Ok(self.cursor == next)
    }

    /// Finishes the store. Returns `None` if the content is invalid.
    fn finish(
        mut self,
        head: &Head,
        options: &RestoreOptions,
    ) -> Result<Option<RestoreReport>, SnapshotError> {
        let Some(revision) = self.add_internal_keys(head, options)? else { return Ok(None) };
        if !self.flush()? {
            return Ok(None);
        }
        let tail = self.tail(head, options, revision);
        let ended = self.store.receive_finish(&tail)?;
        let (applied, revision) = (self.store.applied(), self.store.revision());
        let restored = RestoreReport { applied, revision, records: self.records };
        Ok((ended == ReceiveResult::Done).then_some(restored))
    }

    /// Adds the cluster's internal keys in a new, last revision. Returns the newest revision, or
    /// `None` if it overflows or the records are invalid.
    fn add_internal_keys(
        &mut self,
        head: &Head,
        options: &RestoreOptions,
    ) -> Result<Option<Revision>, SnapshotError> {
        let bumped = i64::try_from(options.bump_revision)
            .ok()
            .and_then(|bump| head.revision.0.checked_add(bump));
        let Some(internal) = &options.internal_keys else { return Ok(bumped.map(Revision)) };
        self.leases.retain(|(id, _)| !self.dropped_leases.contains(id));
        self.leases.extend(internal.leases.iter().copied());
        self.leases.sort_by_key(|(id, _)| *id);
        self.leases.dedup_by_key(|(id, _)| *id);
        // The internal keys take one more revision, unless there are none.
        let newest =
            bumped.and_then(|bumped| bumped.checked_add(i64::from(!internal.rows.is_empty())));
        let Some(revision) = newest.map(Revision) else { return Ok(None) };
        let record = |(sub, row): (u32, &InternalKey)| RevRecord {
            rev: KeyRev { main: revision, sub },
            key: row.key.clone(),
            value: row.value.clone(),
            create: revision,
            version: 1,
            lease: row.lease,
            tombstone: false,
        };
        let records = (0..).zip(&internal.rows).map(record).collect();
        Ok(self.add_records(records)?.then_some(revision))
    }

    fn tail(&mut self, head: &Head, options: &RestoreOptions, revision: Revision) -> TransferTail {
        TransferTail {
            cluster: options.cluster,
            at: head.applied,
            revision,
            compacted: if options.mark_compacted { revision } else { head.compacted },
            last: self.cursor,
            state_hash: head.state_hash,
            membership: options.membership.clone(),
            members: [&options.members[..], &self.users].concat(),
            alarms: Vec::new(),
            leases: std::mem::take(&mut self.leases),
        }
    }
}

/// Creates a WAL in an empty directory. It starts after `applied`, the store's last entry.
pub fn create_wal(
    disk: WalDirectory,
    options: wal::Options,
    members: &Membership,
    applied: EntryId,
    rng: fastrand::Rng,
) -> Result<(), WalError> {
    let checkpoint = StoreCheckpoint { applied: Index(0), catching_up: false, members };
    let (mut wal, _) = Wal::open(disk, options, checkpoint, rng)?;
    let state = HardState { term: applied.term, vote: None };
    wal.write(&[Record::HardState(state), Record::LogStart(applied)], members)?;
    wal.sync()
}
