//! Restores a snapshot into a new data directory.
//!
//! ```text
//!   DIR.partial/RESTORING        marks the directory as unfinished: a later attempt may remove it
//!              /made/..          the caller's files
//!                   /db, wal     the store, in synced slices; a log that begins after it
//!   DIR                          the final name, once everything is synced
//! ```
//!
//! DIR may already exist, for example as a mount point or in a parent directory that is not writable. The restore then
//! works inside it:
//!
//! ```text
//!   DIR/restore.partial/..       as above; RESTORING lists the files that are about to move
//!   DIR/db, wal, ..              moved there one by one, folders first: the file that makes it a data directory comes last
//! ```
//!
//! A restore creates a new cluster, which members of the old cluster must not mistake for theirs. It continues the
//! snapshot's history and has the same users and roles. Alarms are dropped, since they concerned the old boards.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use solder_base::{
    system::{rename, sync_directory},
    types::{
        Bugs, Bytes, ClusterId, EntryId, HardState, Index, KeyRev, LeaseId, Membership, NodeId, Revision,
        USERS, is_private,
    },
};

use super::{Block, Head, OwnKey, OwnKeys, Reader, SnapshotError};
use crate::{
    store::{
        self, Lease, Lmdb, LmdbOptions, ReceiveEnd, RevRecord, Store, TransferBase, TransferSlice,
        TransferTail,
    },
    wal::{self, Directory, Known, Record, Wal, WalError},
};

/// The size of one transaction of records: a compromise between LMDB's memory and the number of syncs.
const SLICE_BYTES: u64 = 256 << 10;

/// The name of the marker file of an unfinished restore.
const MARK: &str = "RESTORING";

/// Settings of a restore.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The new cluster. All boards that are restored as one cluster must get the same id, and the same members.
    pub cluster: ClusterId,
    pub membership: Membership,
    /// The rows of the members.
    pub members: Vec<(NodeId, Bytes)>,
    /// The member that gets this directory.
    pub member: NodeId,
    /// Adds this number to the newest revision, so that revisions which clients saw after the snapshot are not reused.
    pub bump_revision: u64,
    /// Marks the newest revision as compacted, so that watches and reads of history must start over.
    pub mark_compacted: bool,
    pub skip_hash_check: bool,
    /// If set, the snapshot must belong to this cluster, and its present and former members are marked as removed in
    /// the new one. Otherwise the new cluster would accept their certificates, which come from the same CA.
    pub only_of: Option<ClusterId>,
    /// The cluster's internal keys, to replace those in the snapshot. `None` keeps the snapshot's keys.
    pub own_keys: Option<OwnKeys>,
    /// The `USERS` row, to replace the one in the snapshot. An empty row means no users. `None` keeps the snapshot's
    /// row.
    pub users: Option<Bytes>,
    pub lmdb: LmdbOptions,
    pub wal_segment_bytes: u32,
}

/// The result of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    pub applied: EntryId,
    pub revision: Revision,
    pub records: u64,
}

/// Restores `snapshot` into `dir`, which must be absent or empty (except for `lost+found`). `begin` is called with the
/// new, empty directory to add the caller's files. It must sync those files, but need not sync the directory.
///
/// Fails if the snapshot is damaged or the disk is full. No data directory is created in that case.
pub fn restore(
    snapshot: &Path,
    dir: &Path,
    options: &RestoreOptions,
    rng: fastrand::Rng,
    begin: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<Restored, SnapshotError> {
    let mut reader = Reader::open(snapshot, options.skip_hash_check)?;
    let head = reader.head()?;
    let options = &options.without_those_of(&head, snapshot)?;
    let partial = Partial::begin(dir, check_free(dir)?)?;
    let made = partial.made();
    begin(&made).map_err(|error| SnapshotError::io(&made, "cannot be begun", error))?;
    let restored = fill_store(&mut reader, &head, &made.join("db"), options)?;
    let wal = wal::Options {
        segment_bytes: options.wal_segment_bytes,
        cluster: options.cluster,
        member: options.member,
        bugs: Bugs::default(),
    };
    let path = made.join("wal");
    let disk = Directory::open(&path).map_err(|error| SnapshotError::io(&path, "cannot be made", error))?;
    make_log(disk, wal, &options.membership, restored.applied, rng)?;
    partial.finish(dir).map_err(|error| SnapshotError::io(dir, "cannot be finished", error))?;
    Ok(restored)
}

impl RestoreOptions {
    fn without_those_of(&self, head: &Head, path: &Path) -> Result<RestoreOptions, SnapshotError> {
        let mut options = self.clone();
        let Some(cluster) = self.only_of else { return Ok(options) };
        if head.cluster != cluster {
            return Err(SnapshotError::OtherCluster { path: path.to_path_buf(), of: head.cluster, cluster });
        }
        let old = head.membership.members().chain(head.membership.removed.iter().copied());
        let strangers: Vec<NodeId> = old.filter(|id| !self.membership.contains(*id)).collect();
        options.membership.removed.extend(strangers);
        Ok(options)
    }
}

/// Returns whether the directory already exists. Fails if it is not empty.
fn check_free(dir: &Path) -> Result<bool, SnapshotError> {
    let failed = |error| SnapshotError::io(dir, "cannot be read", error);
    let taken = || Err(SnapshotError::Exists { path: dir.to_path_buf() });
    let files = match fs::read_dir(dir) {
        Ok(files) => files,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) if error.kind() == ErrorKind::NotADirectory => return taken(),
        Err(error) => return Err(failed(error)),
    };
    let begun = moved(&dir.join(INSIDE));
    for file in files {
        let name = file.map_err(failed)?.file_name();
        let is_free = name == LOST_AND_FOUND || name == INSIDE || name == LOCK;
        if !is_free && !begun.iter().any(|begun| **begun == *name) {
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
const INSIDE: &str = "restore.partial";

/// The files that an interrupted attempt has moved to their final place, or was about to.
fn moved(partial: &Path) -> Vec<String> {
    let names = fs::read_to_string(partial.join(MARK)).unwrap_or_default();
    names.lines().map(str::to_owned).collect()
}

/// Looks for an unfinished restore in a data directory. If the directory is complete (`is_whole`), only the cleanup was missing,
/// and is done now. Returns false if the restore has to be run again.
pub fn forget_unfinished(dir: &Path, is_whole: bool) -> bool {
    let partial = dir.join(INSIDE);
    if !partial.join(MARK).exists() {
        return true;
    }
    if is_whole {
        // If it cannot be removed, it does no harm.
        let _ = fs::remove_dir_all(&partial);
    }
    is_whole
}

/// The staging directory of a restore. It is removed on drop, unless the next attempt needs its marker file.
struct Partial {
    path: PathBuf,
    is_inside: bool,
}

impl Partial {
    fn begin(dir: &Path, is_inside: bool) -> Result<Partial, SnapshotError> {
        let mut name = dir.file_name().unwrap_or_default().to_os_string();
        name.push(".partial");
        let path = if is_inside { dir.join(INSIDE) } else { dir.with_file_name(name) };
        if path.join(MARK).exists() {
            let moved = moved(&path).into_iter().map(|name| dir.join(name)).filter(|moved| moved.exists());
            for old in moved.chain([path.clone()]) {
                let removed = if old.is_dir() { fs::remove_dir_all(&old) } else { fs::remove_file(&old) };
                removed.map_err(|error| SnapshotError::io(&old, "cannot be removed", error))?;
            }
        }
        make_directory(&path).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => SnapshotError::Exists { path: path.clone() },
            _ => SnapshotError::io(&path, "cannot be made", error),
        })?;
        let partial = Partial { path, is_inside };
        File::create_new(partial.path.join(MARK))
            .and_then(|_| make_directory(&partial.made()))
            .map_err(|error| SnapshotError::io(&partial.path, "cannot be written to", error))?;
        Ok(partial)
    }

    fn made(&self) -> PathBuf {
        self.path.join("made")
    }

    /// Gives the directory its final name. Its content is durable before that, and the name is durable when this returns.
    fn finish(self, dir: &Path) -> io::Result<()> {
        let made = self.made();
        sync_directory(&made.join("db"))?;
        sync_directory(&made.join("wal"))?;
        sync_directory(&made)?;
        if self.is_inside {
            return self.move_out(dir);
        }
        fs::rename(&made, dir)?;
        sync_directory(dir.parent().unwrap_or(dir))
    }

    fn move_out(&self, dir: &Path) -> io::Result<()> {
        let mut made = Vec::new();
        for file in fs::read_dir(self.made())? {
            let file = file?;
            made.push((!file.file_type()?.is_dir(), file.file_name().to_string_lossy().into_owned()));
        }
        made.sort();
        let names: String = made.iter().map(|(_, name)| format!("{name}\n")).collect();
        let mut mark = File::create(self.path.join(MARK))?;
        mark.write_all(names.as_bytes())?;
        mark.sync_all()?;
        sync_directory(&self.path)?;
        // The sort has put the folders first.
        for (_, name) in made {
            rename(&self.made().join(&name), &dir.join(&name))?;
        }
        Ok(())
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // If only some files have been moved, the next attempt needs the mark to remove them.
        let is_left = fs::read_dir(self.made()).is_ok_and(|mut files| files.next().is_some());
        if !is_left || moved(&self.path).is_empty() {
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
    reader: &mut Reader,
    head: &Head,
    db: &Path,
    options: &RestoreOptions,
) -> Result<Restored, SnapshotError> {
    let mut filling = Filling::begin(head, db, options)?;
    let given = options.users.iter().filter(|row| !row.is_empty());
    filling.users.extend(given.map(|row| (USERS, row.clone())));
    let replaces_own = options.own_keys.is_some();
    while let Some(block) = reader.next_block()? {
        let kept = match block {
            Block::Head(_) => unreachable!("there is one, and it was first"),
            // These are the old cluster's rows, except for the users.
            Block::Members(rows) => {
                let of_snapshot = rows.into_iter().filter(|(id, _)| *id == USERS && options.users.is_none());
                filling.users.extend(of_snapshot);
                true
            }
            Block::Leases(leases) => {
                filling.leases.extend(leases);
                true
            }
            Block::Records(records) if replaces_own => filling.records_of_clients(records)?,
            Block::Records(records) => filling.add_records(records)?,
        };
        if !kept {
            return Err(reader.broken("no store has such records"));
        }
    }
    filling.end(head, options)?.ok_or_else(|| reader.broken("no store is like this"))
}

/// A store that is being restored. It uses the catch-up mechanism, with the snapshot file as the sender.
struct Filling {
    store: Store,
    cursor: KeyRev,
    applied: EntryId,
    /// Records that are not written yet.
    waiting: Vec<RevRecord>,
    waiting_bytes: u64,
    leases: Vec<(LeaseId, Lease)>,
    /// The leases of the snapshot's internal keys, which are dropped along with those keys.
    left_out: BTreeSet<LeaseId>,
    /// The row of users and roles, if there is one.
    users: Vec<(NodeId, Bytes)>,
    records: u64,
}

impl Filling {
    fn begin(head: &Head, db: &Path, options: &RestoreOptions) -> Result<Filling, SnapshotError> {
        let lmdb = Arc::new(Lmdb::open(db, &options.lmdb)?);
        let mut store = Store::open(lmdb, store::Options::default())?;
        store.init(options.cluster, Membership::default())?;
        // A snapshot has no compacted records, so compaction is complete up to this position and has not gone beyond
        // it.
        let place = KeyRev { main: head.compacted.max(Revision(0)), sub: 0 };
        let cursor =
            store.receive_begin(TransferBase { done: place, reach: place, applied: head.applied })?;
        Ok(Filling {
            store,
            cursor,
            applied: head.applied,
            waiting: Vec::new(),
            waiting_bytes: 0,
            leases: Vec::new(),
            left_out: BTreeSet::new(),
            users: Vec::new(),
            records: 0,
        })
    }

    fn records_of_clients(&mut self, records: Vec<RevRecord>) -> Result<bool, SnapshotError> {
        let (own, others): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| is_private(&record.key));
        self.left_out.extend(own.iter().map(|record| record.lease));
        self.add_records(others)
    }

    /// Adds records to the store. Returns false if they are invalid.
    fn add_records(&mut self, records: Vec<RevRecord>) -> Result<bool, SnapshotError> {
        for record in records {
            self.waiting_bytes += record.weight_bytes();
            self.waiting.push(record);
            if self.waiting_bytes >= SLICE_BYTES && !self.keep()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn keep(&mut self) -> Result<bool, SnapshotError> {
        let records = std::mem::take(&mut self.waiting);
        self.waiting_bytes = 0;
        let Some(last) = records.last() else { return Ok(true) };
        self.records += records.len() as u64;
        let (after, next) = (self.cursor, last.rev);
        let slice = TransferSlice { after, records, next, done: false, applied: self.applied };
        self.cursor = self.store.receive_slice(&slice)?;
        Ok(self.cursor == next)
    }

    /// Finishes the store. Returns `None` if the content is invalid.
    fn end(mut self, head: &Head, options: &RestoreOptions) -> Result<Option<Restored>, SnapshotError> {
        let Some(revision) = self.add_own_keys(head, options)? else { return Ok(None) };
        if !self.keep()? {
            return Ok(None);
        }
        let tail = self.tail(head, options, revision);
        let ended = self.store.receive_finish(&tail)?;
        let (applied, revision) = (self.store.applied(), self.store.revision());
        let restored = Restored { applied, revision, records: self.records };
        Ok((ended == ReceiveEnd::Done).then_some(restored))
    }

    /// Adds the cluster's internal keys in a new, last revision. Returns the newest revision, or `None` if it overflows
    /// or the records are invalid.
    fn add_own_keys(
        &mut self,
        head: &Head,
        options: &RestoreOptions,
    ) -> Result<Option<Revision>, SnapshotError> {
        let bumped =
            i64::try_from(options.bump_revision).ok().and_then(|bump| head.revision.0.checked_add(bump));
        let Some(own) = &options.own_keys else { return Ok(bumped.map(Revision)) };
        self.leases.retain(|(id, _)| !self.left_out.contains(id));
        self.leases.extend(own.leases.iter().copied());
        self.leases.sort_by_key(|(id, _)| *id);
        self.leases.dedup_by_key(|(id, _)| *id);
        let newest = bumped.and_then(|bumped| bumped.checked_add(i64::from(!own.rows.is_empty())));
        let Some(revision) = newest.map(Revision) else { return Ok(None) };
        let record = |(sub, row): (u32, &OwnKey)| RevRecord {
            rev: KeyRev { main: revision, sub },
            key: row.key.clone(),
            value: row.value.clone(),
            create: revision,
            version: 1,
            lease: row.lease,
            tombstone: false,
        };
        let records = (0..).zip(&own.rows).map(record).collect();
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
pub fn make_log(
    disk: Directory,
    options: wal::Options,
    members: &Membership,
    applied: EntryId,
    rng: fastrand::Rng,
) -> Result<(), WalError> {
    let known = Known { applied: Index(0), catching_up: false, members };
    let (mut wal, _) = Wal::open(disk, options, known, rng)?;
    let state = HardState { term: applied.term, vote: None };
    wal.write(&[Record::HardState(state), Record::LogStart(applied)], members)?;
    wal.sync()
}
