//! A sample store, and helpers to save it as a snapshot and to restore that snapshot.
//!
//! A snapshot is a backup file of the whole store. Restoring it creates the data directory of a new
//! cluster: the database in `db`, and a write-ahead log in `wal`.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fastrand::Rng;
use sha2::{Digest, Sha256};
use solder_base::types::{
    AlarmKind, Bugs, ClusterId, Entry, EntryId, HardState, Index, LeaseId, Membership,
    MembershipChange, NodeId, Revision, Term,
};
use solder_mvcc::store::{Backend, LmdbOptions, Options, Store};
use solder_replica::snapshot::{
    BlockReader, RestoreOptions, RestoreReport, SnapshotCursor, SnapshotError, SnapshotScope,
    SnapshotSummary, next_chunk, restore, verify,
};
use solder_wal::{self as wal, Record, StoreCheckpoint, Wal, WalDirectory};
use tempfile::TempDir;
use test_support::store::SimBackend;

use crate::mvcc::store::commands::{
    checkpoint_lease, clear_alarm, compact, delete, grant_lease, membership_payload, put,
    put_with_lease, raise_alarm, revoke_lease,
};
use crate::mvcc::store::fixture::{StoreFixture, open_lmdb, temp_dir};

/// The cluster and the only voter of the store that is saved.
pub(super) const OLD_CLUSTER: ClusterId = ClusterId(0xc1);
pub(super) const OLD_MEMBER: NodeId = NodeId(1);

/// The cluster and the only voter that a restore creates.
pub(super) const NEW_CLUSTER: ClusterId = ClusterId(0xc2);
pub(super) const NEW_MEMBER: NodeId = NodeId(9);

/// Parts of the sample store.
pub(super) const SAMPLE_LEASE: LeaseId = LeaseId(7);
pub(super) const SAMPLE_LEARNER: NodeId = NodeId(1 << 63);
pub(super) const ALARM_MEMBER: NodeId = NodeId(u64::MAX);

pub(crate) const LMDB_OPTIONS: LmdbOptions =
    LmdbOptions { map_bytes: 1 << 20, map_bytes_max: 1 << 30, headroom_bytes: 64 << 10 };

/// Flushes are small, so that garbage collection needs many of them.
fn store_options() -> Options {
    Options { flush_pages_max: 64, ..Options::default() }
}

/// Creates an empty store of `OLD_CLUSTER`, whose entries have term 3.
pub(super) fn empty_store_on(backend: Arc<dyn Backend>) -> StoreFixture {
    let mut fixture = StoreFixture::try_open(backend, store_options()).unwrap();
    fixture.store.init(OLD_CLUSTER, Membership::from_voters([OLD_MEMBER])).unwrap();
    fixture.term = Term(3);
    fixture
}

pub(super) fn empty_store() -> StoreFixture {
    empty_store_on(Arc::new(SimBackend::new()))
}

/// Returns a store with every kind of content. Its NOSPACE alarm is active, so it rejects puts.
pub(super) fn sample_store() -> StoreFixture {
    let mut fixture = empty_store();
    apply_sample_entries(&mut fixture);
    fixture
}

/// Like `sample_store`, but without the alarm.
pub(super) fn writable_sample_store() -> StoreFixture {
    let mut fixture = sample_store();
    clear_sample_alarm(&mut fixture);
    fixture
}

/// Creates history and tombstones on both sides of a compaction, leases, an alarm and a learner.
/// Only the keys "a" and "kept/old" exist at the end.
///
/// A released snapshot has exactly this content, so do not change it.
pub(super) fn apply_sample_entries(fixture: &mut StoreFixture) {
    let long_lease = LeaseId(i64::MIN + 1);
    let revoked_lease = LeaseId(i64::MAX);
    let commands = [
        grant_lease(long_lease, 9_000_000_000),
        grant_lease(SAMPLE_LEASE, 60),
        grant_lease(revoked_lease, 2),
        put_with_lease("a", "1", SAMPLE_LEASE),
        put_with_lease("a", "2", revoked_lease),
        put_with_lease("gone/early", "x", SAMPLE_LEASE),
        delete("gone/early"),
        put_with_lease("kept/old", [0x80; 300], long_lease),
        put("gone/late", "x"),
        compact(Revision(7)),
        put_with_lease("a", "3", SAMPLE_LEASE),
        delete("gone/late"),
        put_with_lease("gone/late", "again", revoked_lease),
        revoke_lease(revoked_lease),
        checkpoint_lease(long_lease, 4_000_000_000),
        raise_alarm(ALARM_MEMBER, AlarmKind::NoSpace),
    ];
    for command in &commands {
        fixture.apply_ok(command);
    }
    fixture.apply_payload(membership_payload(MembershipChange::AddLearner(SAMPLE_LEARNER), "info"));
}

pub(super) fn clear_sample_alarm(fixture: &mut StoreFixture) {
    fixture.apply_ok(&clear_alarm(ALARM_MEMBER, AlarmKind::NoSpace));
}

/// Returns the contents of a snapshot file of the store's current state.
pub(crate) fn snapshot_bytes(store: &Store) -> Vec<u8> {
    snapshot_bytes_in_chunks(store, 1 << 20)
}

/// Like `snapshot_bytes`, but requests at most `chunk_bytes` at a time.
pub(super) fn snapshot_bytes_in_chunks(store: &Store, chunk_bytes: usize) -> Vec<u8> {
    let mut cursor = SnapshotCursor::begin(store, SnapshotScope::Full).unwrap();
    let mut stream = Vec::new();
    while let Some(chunk) = next_chunk(store, &mut cursor, chunk_bytes).unwrap() {
        assert!(chunk.len() <= chunk_bytes);
        stream.extend(chunk);
    }
    with_sha256(stream)
}

/// Turns a snapshot stream into a snapshot file, which ends with the stream's SHA-256.
pub(crate) fn with_sha256(mut stream: Vec<u8>) -> Vec<u8> {
    let digest = Sha256::digest(&stream);
    stream.extend(digest);
    stream
}

/// Restores as the sole voter of `NEW_CLUSTER`, with all optional features turned off.
pub(super) fn restore_options() -> RestoreOptions {
    RestoreOptions {
        cluster: NEW_CLUSTER,
        membership: Membership::from_voters([NEW_MEMBER]),
        members: vec![(NEW_MEMBER, b"new member".into())],
        member: NEW_MEMBER,
        bump_revision: 0,
        mark_compacted: false,
        quota_bytes: None,
        source_cluster: None,
        internal_keys: None,
        users: None,
        lmdb: LMDB_OPTIONS,
        wal_segment_bytes: wal::Options::SEGMENT_BYTES_MIN,
    }
}

pub(super) fn wal_options(cluster: ClusterId, member: NodeId) -> wal::Options {
    let segment_bytes = wal::Options::SEGMENT_BYTES_MIN;
    // `Bugs` lets a test switch on a deliberate bug. The default switches on none.
    wal::Options { segment_bytes, cluster, member, bugs: Bugs::default() }
}

/// Creates a WAL that holds `entries`, which follow the entry `start`.
pub(crate) fn write_wal(dir: &Path, cluster: ClusterId, start: EntryId, entries: Vec<Entry>) {
    // The WAL is new, so there is nothing to recover. `members` goes into its segment header.
    // `OLD_MEMBER` is the member that owns the sample store.
    let members = Membership::from_voters([OLD_MEMBER]);
    let checkpoint = StoreCheckpoint { applied: Index(0), catching_up: false, members: &members };
    let options = wal_options(cluster, OLD_MEMBER);
    let disk = WalDirectory::open(dir).unwrap();
    let (mut wal, _) = Wal::open(disk, options, checkpoint, Rng::with_seed(1)).unwrap();

    let hard_state = HardState { term: start.term, vote: Some(OLD_MEMBER) };
    let mut records = vec![Record::HardState(hard_state), Record::LogStart(start)];
    records.extend(entries.into_iter().map(Record::Entry));
    wal.write(&records, &members).unwrap();
    wal.sync().unwrap();
}

/// Opens the store in a data directory.
pub(super) fn open_store(data_dir: &Path) -> StoreFixture {
    StoreFixture::try_open(open_lmdb(&data_dir.join("db"), &LMDB_OPTIONS), store_options()).unwrap()
}

/// A snapshot file in a temporary directory, and the paths that restoring it uses.
pub(super) struct SnapshotFile {
    pub(super) dir: TempDir,
    pub(super) path: PathBuf,
    /// The destination of a restore. It does not exist at first.
    pub(super) data_dir: PathBuf,
}

impl SnapshotFile {
    pub(super) fn of(store: &Store) -> SnapshotFile {
        SnapshotFile::with_bytes(&snapshot_bytes(store))
    }

    pub(super) fn with_bytes(bytes: &[u8]) -> SnapshotFile {
        let dir = temp_dir();
        let path = dir.path().join("snapshot");
        fs::write(&path, bytes).unwrap();
        let data_dir = dir.path().join("data");
        SnapshotFile { dir, path, data_dir }
    }

    /// Checks the whole file, including its SHA-256.
    pub(super) fn verify(&self) -> Result<SnapshotSummary, SnapshotError> {
        let skip_hash_check = false;
        verify(&self.path, skip_hash_check)
    }

    pub(super) fn reader(&self) -> Result<BlockReader, SnapshotError> {
        let skip_hash_check = false;
        BlockReader::open(&self.path, skip_hash_check)
    }

    pub(super) fn restore(&self) -> Result<RestoreReport, SnapshotError> {
        self.restore_with(&restore_options())
    }

    pub(super) fn restore_with(
        &self,
        options: &RestoreOptions,
    ) -> Result<RestoreReport, SnapshotError> {
        fs::create_dir_all(&self.data_dir).unwrap();
        restore(&mut self.reader()?, &self.data_dir, options, Rng::with_seed(1))
    }
}
