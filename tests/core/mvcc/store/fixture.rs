//! The fixture that the tests of the store and of snapshots share, and helpers to read a store.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database. A flush
//! also runs garbage collection, which deletes compacted records. The database (`Backend`) is LMDB
//! or the in-memory `SimBackend`. A large read returns its result in *slices* of limited size.

use std::fmt::Display;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::sync::Arc;

use solder_base::types::{
    ClusterId, Command, Entry, EntryId, Error, Index, KeyRange, KeyRev, Membership, NodeId,
    Outcome, Payload, RangeRequest, Revision, Term,
};
use solder_mvcc::store::{
    Backend, FlushJob, FlushReport, HashCursor, Lmdb, LmdbOptions, Options, RangeCursor, ReadError,
    RevRecord, RevisionHash, SliceLimits, Store, StoreError, Table, Transaction,
};
use tempfile::TempDir;
use test_support::store::{SimBackend, StoreExt as _};
use test_support::wait;

use super::commands::{self, command_payload};

/// Slice limits for tests that do not care how a read is split.
pub(crate) const LIMITS: SliceLimits = SliceLimits { rows: 1000, bytes: 1 << 20 };

/// Tells `start_flush` that the WAL has synced every entry, so that all of them may be flushed.
pub(crate) const ALL_SYNCED: Index = Index(u64::MAX);

/// In a request, revision 0 means the latest revision.
pub(crate) const LATEST: Revision = Revision(0);

/// One row of the database.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TableRow {
    pub(crate) table: Table,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

impl TableRow {
    /// Makes this the row that versions before 0.4 write. Their rows of `meta` lack the last byte.
    pub(crate) fn remove_stamp(&mut self) {
        if self.table == Table::Meta {
            assert_eq!(self.value.pop(), Some(1));
            let crc = crc32fast::hash(&[&self.key, &self.value[4..]].concat());
            self.value[..4].copy_from_slice(&crc.to_le_bytes());
        }
    }
}

/// A store and its database, without Raft or threads. The fixture wraps commands in log entries and
/// runs the store's background jobs on request.
///
/// Methods panic if the store fails, except for those that start with `try_`.
pub(crate) struct StoreFixture {
    pub(crate) store: Store,
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) options: Options,
    /// The term of new entries, unless the store has already applied a later term.
    pub(crate) term: Term,
}

impl StoreFixture {
    /// Creates an empty store in memory.
    pub(crate) fn new() -> StoreFixture {
        StoreFixture::on_sim(&SimBackend::new(), Options::default())
    }

    /// Opens a store in memory. The caller keeps `sim` to inject faults or to open it again.
    pub(crate) fn on_sim(sim: &SimBackend, options: Options) -> StoreFixture {
        StoreFixture::open(Arc::new(sim.clone()), options)
    }

    pub(crate) fn on_lmdb(dir: &Path, lmdb_options: &LmdbOptions) -> StoreFixture {
        StoreFixture::open(open_lmdb(dir, lmdb_options), Options::default())
    }

    /// Opens a store. An empty database is initialised as cluster 1 with the single voter 1.
    pub(crate) fn open(backend: Arc<dyn Backend>, options: Options) -> StoreFixture {
        let mut fixture = StoreFixture::try_open(backend, options).unwrap();
        if !fixture.store.is_initialised() {
            fixture.store.init(ClusterId(1), Membership::from_voters([NodeId(1)])).unwrap();
        }
        fixture
    }

    /// Opens a store without initialising it.
    pub(crate) fn try_open(
        backend: Arc<dyn Backend>,
        options: Options,
    ) -> Result<StoreFixture, StoreError> {
        let store = Store::open(backend.clone(), options)?;
        Ok(StoreFixture { store, backend, options, term: Term(1) })
    }

    /// Simulates a crash: opens the store again, which loses all changes that were not flushed.
    pub(crate) fn crash(&mut self) {
        self.store = Store::open(self.backend.clone(), self.options).unwrap();
    }

    /// Returns the entry that follows the last applied entry.
    pub(crate) fn next_entry(&self, payload: Payload) -> Entry {
        let applied = self.store.applied();
        let id = EntryId { term: applied.term.max(self.term), index: applied.index.next() };
        Entry { id, payload }
    }

    pub(crate) fn try_apply_payload(&mut self, payload: Payload) -> Result<Outcome, StoreError> {
        let entry = self.next_entry(payload);
        self.store.apply_fully(&entry)
    }

    #[track_caller]
    pub(crate) fn apply_payload(&mut self, payload: Payload) -> Outcome {
        self.try_apply_payload(payload).unwrap()
    }

    /// Applies a command. The store may reject it, which the outcome shows.
    #[track_caller]
    pub(crate) fn apply(&mut self, command: &Command) -> Outcome {
        self.apply_payload(command_payload(command))
    }

    /// Applies a command that the store must accept.
    #[track_caller]
    pub(crate) fn apply_ok(&mut self, command: &Command) {
        let outcome = self.apply(command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }

    #[track_caller]
    pub(crate) fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.apply_ok(&commands::put(key, value));
    }

    /// Compacts the history up to the current revision.
    #[track_caller]
    pub(crate) fn compact_all(&mut self) {
        self.apply_ok(&commands::compact(self.store.revision()));
    }

    /// Runs one flush job. Returns false if there was nothing to do.
    pub(crate) fn try_flush_once(&mut self) -> Result<bool, StoreError> {
        let Some(job) = self.store.start_flush(ALL_SYNCED) else { return Ok(false) };
        self.store.finish_flush(job.run(&*self.backend))?;
        Ok(true)
    }

    /// Flushes until all changes are written and garbage collection has nothing left to do.
    pub(crate) fn try_flush(&mut self) -> Result<(), StoreError> {
        while self.try_flush_once()? {}
        Ok(())
    }

    #[track_caller]
    pub(crate) fn flush(&mut self) {
        self.try_flush().unwrap();
    }

    /// Returns the current version of a key.
    pub(crate) fn get(&self, key: impl AsRef<[u8]>) -> Option<RevRecord> {
        self.get_at(key, self.store.revision())
    }

    pub(crate) fn get_at(&self, key: impl AsRef<[u8]>, revision: Revision) -> Option<RevRecord> {
        self.store.get(key.as_ref(), KeyRev::end_of(revision)).unwrap()
    }

    pub(crate) fn count_keys(&self) -> u64 {
        let request =
            RangeRequest { range: KeyRange::all(), count_only: true, ..RangeRequest::default() };
        let mut cursor = RangeCursor::new(self.store.range_at(&request).unwrap());
        loop {
            if let Some(totals) = self.store.range(&mut cursor, LIMITS).unwrap().end {
                return totals.count;
            }
        }
    }

    /// Returns the hash of the history up to the current revision.
    pub(crate) fn hash(&self) -> RevisionHash {
        hash_at(&self.store, LATEST, LIMITS).unwrap()
    }

    /// Returns all rows of the database, including those that no read returns. Changes that have
    /// not been flushed are not among them.
    pub(crate) fn rows(&self) -> Vec<TableRow> {
        let snapshot = self.backend.read().unwrap();
        let mut rows = Vec::new();
        for table in Table::ALL {
            for row in snapshot.scan(table, &[]).unwrap() {
                let (key, value) = row.unwrap();
                rows.push(TableRow { table, key: key.to_vec(), value: value.to_vec() });
            }
        }
        rows
    }

    pub(crate) fn count_rows(&self, table: Table) -> usize {
        self.rows().iter().filter(|row| row.table == table).count()
    }
}

/// Computes the hash of the history up to `revision`, one slice at a time. The plain hash and the
/// checked hash must be equal.
pub(crate) fn hash_at(
    store: &Store,
    revision: Revision,
    limits: SliceLimits,
) -> Result<RevisionHash, Error> {
    let plain = finish_hash(store, store.hash_at(revision)?, limits).unwrap();
    let checked = finish_hash(store, store.checked_hash_at(revision)?, limits).unwrap();
    assert_eq!(plain, checked);
    Ok(plain)
}

pub(crate) fn finish_hash(
    store: &Store,
    mut cursor: HashCursor,
    limits: SliceLimits,
) -> Result<RevisionHash, ReadError> {
    loop {
        if let Some(hash) = store.hash(&mut cursor, limits)? {
            return Ok(hash);
        }
    }
}

/// Returns an in-memory database with exactly these rows.
pub(crate) fn sim_with_rows(rows: &[TableRow]) -> SimBackend {
    let sim = SimBackend::new();
    let mut insert_rows = |txn: &mut dyn Transaction| {
        for row in rows {
            txn.put(row.table, &row.key, &row.value)?;
        }
        Ok(())
    };
    sim.write(&mut insert_rows).unwrap();
    sim
}

/// Makes this a database that only versions before 0.4 have written to.
pub(crate) fn remove_digests(backend: &dyn Backend) {
    let mut remove = |txn: &mut dyn Transaction| {
        if txn.get(Table::Root, b"seal")?.is_none() {
            return Ok(());
        }
        for name in ["layout", "state", "unfinished", "progress", "receive"] {
            let Some(value) = txn.get(Table::Meta, name.as_bytes())? else { continue };
            let mut row = TableRow { table: Table::Meta, key: name.into(), value: value.to_vec() };
            row.remove_stamp();
            txn.put(row.table, &row.key, &row.value)?;
        }
        txn.delete(Table::Root, b"seal")
    };
    backend.write(&mut remove).unwrap();
}

/// Runs a flush job, and calls `power_fails` between its transactions. If that returns true, the
/// job is abandoned and the result is `None`.
pub(crate) fn run_until_power_loss(
    job: &FlushJob,
    backend: &dyn Backend,
    mut power_fails: impl FnMut() -> bool,
) -> Option<Result<FlushReport, StoreError>> {
    struct PowerLoss;

    // A job cannot be cancelled, so unwind out of it and catch that below. The transactions that it
    // has committed stay in the database, as after a real power loss. Unlike `panic!`,
    // `resume_unwind` prints nothing. The `PowerLoss` payload tells it from a real panic.
    let mut between_transactions = || {
        if power_fails() {
            panic::resume_unwind(Box::new(PowerLoss));
        }
    };
    let run = AssertUnwindSafe(|| job.run_with_pauses(backend, &mut between_transactions));
    match panic::catch_unwind(run) {
        Ok(result) => Some(result),
        Err(payload) if payload.is::<PowerLoss>() => None,
        Err(payload) => panic::resume_unwind(payload),
    }
}

/// Opens an LMDB database, and waits if it is still locked. When another test spawns a process, the
/// child briefly holds this test's file locks, between fork and exec.
pub(crate) fn open_lmdb(dir: &Path, options: &LmdbOptions) -> Arc<dyn Backend> {
    let lmdb = wait::until_ok(wait::TIMEOUT, || match Lmdb::open(dir, options) {
        Err(error @ StoreError::InUse { .. }) => Err(error),
        result => Ok(result.unwrap()),
    });
    Arc::new(lmdb)
}

/// Creates a temporary directory, in memory if possible, so that syncs are fast.
pub(crate) fn temp_dir() -> TempDir {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { TempDir::new_in(memory).unwrap() } else { TempDir::new().unwrap() }
}

/// Returns an error's message with a placeholder for `dir`, to compare it with a golden file.
pub(crate) fn redact_dir(error: &impl Display, dir: &Path) -> String {
    error.to_string().replace(dir.to_str().unwrap(), "<dir>")
}

pub(crate) fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn from_hex(hex: &str) -> Vec<u8> {
    let offsets = (0..hex.len()).step_by(2);
    offsets.map(|offset| u8::from_str_radix(&hex[offset..offset + 2], 16).unwrap()).collect()
}
