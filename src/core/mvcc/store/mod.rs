//! The key-value store: etcd's MVCC model, built from pending in-memory layers on top of a
//! database.
//!
//! ```text
//!   entry -> apply -> active layer -> frozen layers -> flush job -> database
//!
//!   range, history, hash <- view: newest layer first, then the database
//! ```
//!
//! A *layer* holds applied changes that are not in the database yet. New changes go into the
//! *active* layer. A *frozen* layer takes no more changes, and waits for a *flush* to write it.
//!
//! Every write creates a revision. Each change to a key is a record, identified by its position in
//! history: a revision and a sub-revision (`KeyRev`). A record stays readable until it is
//! compacted. The table `revs` holds the records in order, and the table `keys` indexes them by
//! key.
//!
//! - Applying an entry never waits for a sync. The WAL keeps the pending entries until the database
//!   has them.
//! - A flush is a series of synced transactions. The last one stores the applied index and term,
//!   and deletes some compacted records (see `gc`).
//! - The database holds the state as of one applied entry. An interrupted flush may leave newer
//!   rows, which reads never return (see `orphans`).
//! - The same entries produce the same state on every board, no matter when a board flushes,
//!   removes compacted records, pauses or restarts.
//! - Pending data is bounded, however much one entry changes. A large entry is applied in parts,
//!   and readers only see its changes after the last part (see `partial_apply`).
//! - Large responses are never built in full. They are read in bounded slices, all at the same
//!   position in history.
//!
//! A board that is too far behind to catch up from the Raft log copies the store from another
//! board. `transfer` implements the sender and `receive` the receiver.
//!
//! `damage` detects and repairs damage to the database.
//!
//! Threads, clocks, randomness, the WAL and access control are outside this module.
//!
//! This file defines `Store`, opens and initialises it, and has its accessors and the checks that
//! reads share. The submodules add the other methods.

mod apply;
mod apply_entry;
mod backend;
mod caches;
mod count_cache;
mod damage;
mod defragment;
mod delete;
mod empty_ranges;
mod error;
mod export;
mod flush;
mod force_new_cluster;
mod format;
mod gc;
mod hash;
mod history;
mod hot_keys;
mod layer;
mod leases;
mod lmdb;
mod lock;
mod members;
mod orphans;
mod partial_apply;
mod put;
mod range;
mod range_count;
mod receive;
mod record;
mod row_cache;
mod row_changes;
mod slice_reader;
mod sorted;
mod state;
mod transfer;
mod txn;
mod validate;
mod versions;
mod view;
mod walk;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use apply_entry::ApplyStatus;
pub use backend::{
    Backend, CopyCheck, Edit, Inspection, Row, RowVisitor, Rows, Snapshot, Table, Transaction,
    TxnBody, Usage,
};
pub use damage::{
    CHECK_SLICE, CheckSource, CheckTicket, Loss, RecheckError, RecheckJob, RecheckScope, Rechecked,
    Remains, Salvaged, StoreOutline, WalReader,
};
pub use defragment::{DefragmentJob, DefragmentReport, Defragmented};
pub use error::{ReadError, StoreError};
pub use export::{ExportCursor, ExportSlice};
pub use flush::{FlushJob, FlushReport};
pub use gc::{PinId, TransferId};
pub use hash::{HashCursor, RevisionHash};
pub use history::{HistorySlice, KeySet};
pub use hot_keys::HotKeys;
pub use lmdb::{Lmdb, LmdbOptions};
pub use lock::FileLock;
pub use range::{RangeCursor, RangeSlice, RangeTotals, SliceLimits};
pub use receive::{ReceiveMark, ReceiveResult};
pub use record::{Lease, RecordBuffer, RecordRef, RevRecord};
use solder_base::types::{
    AlarmKind, Bugs, Bytes, ClusterId, EntryId, Error, KeyRev, Lineage, Membership, NodeId,
    Revision,
};
pub use transfer::{TransferBase, TransferSlice, TransferTail};
pub use validate::{check, check_compare, check_op, check_range, check_txn};

use self::caches::Caches;
use self::damage::Ledger;
use self::gc::{Collector, GcProgress, Pins};
use self::layer::PendingLayers;
use self::orphans::OrphanRows;
use self::partial_apply::PartialApply;
use self::receive::ReceiveCheck;
use self::sorted::SortSpace;
use self::state::{AppliedState, Meta, NEVER_COMPACTED, StoreState};
use self::view::View;

/// The store's limits on memory and on the size of a flush.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The limit on pending bytes. At the limit, `pending_full` blocks further entries, and an
    /// entry that changes many keys pauses. A single larger put is accepted when nothing else is
    /// pending.
    pub pending_bytes_max: u64,
    /// The approximate limit on the pages that one flush transaction modifies, unless a single
    /// entry needs more. There are two reasons for it: LMDB never frees the memory of its largest
    /// transaction, and a WAL sync has to wait for the writes that a flush has queued.
    pub flush_pages_max: u32,
    /// Deliberate bugs, with which tests prove that they detect a fault.
    pub bugs: Bugs,
}

impl Default for Options {
    fn default() -> Options {
        Options { pending_bytes_max: 8 << 20, flush_pages_max: 192, bugs: Bugs::default() }
    }
}

/// A background job on the database. Only one job runs at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Job {
    /// `removes`: the flush also deletes compacted records.
    Flush {
        removes: bool,
    },
    Defragment,
}

/// One board's copy of the replicated state: keys with their history, leases, members and alarms.
pub struct Store {
    backend: Arc<dyn Backend>,
    /// The digests of the database. All writes go through it.
    ledger: Arc<Ledger>,
    options: Options,
    /// Layers of changes that are not in the database yet.
    pending: PendingLayers,
    /// The state after the last applied entry. `None`: never initialised.
    state: Option<StoreState>,
    /// The `members` table as of `state`. A member needs it even if its database is damaged.
    member_rows: BTreeMap<NodeId, Bytes>,
    /// The progress of the next entry, if it is partly applied on top of `state`.
    partial_apply: Option<PartialApply>,
    /// Caches of the current rows. They match `state` unless an entry is partly applied.
    caches: RefCell<Caches>,
    hot_keys: HotKeys,
    sort_space: SortSpace,
    /// The state of the database after the last flush.
    flushed: Option<AppliedState>,
    /// Rows left by an interrupted flush. Reads ignore them, and the next flush deletes them.
    orphans: Option<OrphanRows>,
    gc_progress: GcProgress,
    collector: Collector,
    /// Reads at revisions below this may miss records that were removed, or are being removed.
    ///
    /// It is -1 if the store was never compacted.
    removed: Revision,
    /// The revisions and transfer cursors whose records must not be removed yet.
    pins: Pins,
    /// The job that is working on the database.
    job: Option<Job>,
    /// The size of the database after the last job.
    usage: Usage,
    /// Set while the store is catching up, which means receiving a copy of another board's store.
    receive_mark: Option<ReceiveMark>,
    receive_check: Option<ReceiveCheck>,
    /// How often a transfer or a recheck has replaced all records since the store was opened.
    wipes: u64,
    is_damaged: bool,
    /// Applying an entry failed, so the pending data may hold part of it.
    poisoned: bool,
}

impl Store {
    /// Opens the store. Fails on an I/O error, on corruption, or if the database has an
    /// incompatible format, page size or word size. Only a check finds damage to keys and leases.
    pub fn open(backend: Arc<dyn Backend>, options: Options) -> Result<Store, StoreError> {
        let store = Store::unloaded(backend, options);
        store.ledger.load(&*store.backend)?;
        store.finish_opening()
    }

    fn finish_opening(mut self) -> Result<Store, StoreError> {
        self.load()?;

        // Initialising a database that has only lost its state would pass it off as a new store.
        if !self.is_initialised() {
            self.check_now()?;
        }
        self.rewrite_if_copy_on_write()?;
        Ok(self)
    }

    fn unloaded(backend: Arc<dyn Backend>, options: Options) -> Store {
        Store {
            sort_space: SortSpace::new(backend.clone()),
            backend,
            ledger: Arc::default(),
            options,
            pending: PendingLayers::default(),
            state: None,
            member_rows: BTreeMap::new(),
            partial_apply: None,
            caches: RefCell::default(),
            hot_keys: HotKeys::new(options.bugs),
            flushed: None,
            orphans: None,
            gc_progress: GcProgress::default(),
            collector: Collector::default(),
            removed: NEVER_COMPACTED,
            pins: Pins::default(),
            job: None,
            usage: Usage::default(),
            receive_mark: None,
            receive_check: None,
            wipes: 0,
            is_damaged: false,
            poisoned: false,
        }
    }

    /// Loads the database's state, and drops all pending changes.
    fn load(&mut self) -> Result<(), StoreError> {
        let Meta { as_of, progress, mark, .. } = Meta::read(&*self.backend.read()?)?;
        self.member_rows = self.read_member_rows()?;
        self.flushed.clone_from(&as_of);
        self.gc_progress = progress;
        self.collector = Collector::default();
        self.receive_mark = mark;
        self.pending = PendingLayers::default();
        self.caches = RefCell::default();

        if let Some(AppliedState { state, partial_apply }) = as_of {
            self.hot_keys.reset(state.revision);
            self.removed = state.compacted;
            self.state = Some(state);
            self.partial_apply = partial_apply;
        } else {
            self.removed = NEVER_COMPACTED;
            self.state = None;
            self.partial_apply = None;
        }

        self.recover_orphans()?;
        self.usage = self.backend.usage()?;
        Ok(())
    }

    /// Returns whether `init` was ever called on this database.
    pub fn is_initialised(&self) -> bool {
        self.state.is_some()
    }

    /// Initialises a fresh database for a cluster. A joining board starts with an empty membership.
    pub fn init(&mut self, cluster: ClusterId, membership: Membership) -> Result<(), StoreError> {
        self.init_with(cluster, membership, &[])
    }

    /// Like `init`, but also stores the members' rows. All boards that form the cluster must pass
    /// the same rows.
    pub fn init_with(
        &mut self,
        cluster: ClusterId,
        membership: Membership,
        members: &[(NodeId, Bytes)],
    ) -> Result<(), StoreError> {
        assert!(self.state.is_none(), "the store of {cluster} exists already: {:?}", self.state);

        let state = StoreState::new(cluster, membership);
        let as_of = AppliedState { state, partial_apply: None };
        self.write(&mut |txn| {
            state::put_layout(txn)?;
            for (id, row) in members {
                txn.put(Table::Members, &format::member_key(*id), row)?;
            }
            state::put_as_of(txn, &as_of)
        })?;

        self.load()
    }

    fn write(&self, work: &mut TxnBody<'_>) -> Result<(), StoreError> {
        self.ledger.write(self.database()?, work)
    }

    fn state(&self) -> &StoreState {
        self.state.as_ref().expect("the store has been initialised")
    }

    fn flushed_as_of(&self) -> &AppliedState {
        self.flushed.as_ref().expect("the store has been initialised")
    }

    fn view<'a>(&'a self, base: &'a dyn Snapshot) -> View<'a> {
        View { pending: &self.pending, base }
    }

    /// The cache through which another thread can read single keys.
    pub fn hot_keys(&self) -> &HotKeys {
        &self.hot_keys
    }

    /// The last entry that was applied.
    pub fn applied(&self) -> EntryId {
        self.state().applied
    }

    /// The last entry in the database. A restart resumes after it, so the WAL may drop it and all
    /// earlier entries.
    pub fn flushed(&self) -> EntryId {
        self.flushed_as_of().state.applied
    }

    pub fn revision(&self) -> Revision {
        self.state().revision
    }

    /// The compacted revision, or -1 if the store was never compacted.
    pub fn compacted(&self) -> Revision {
        self.state().compacted
    }

    pub fn membership(&self) -> &Membership {
        &self.state().membership
    }

    pub fn cluster(&self) -> ClusterId {
        self.state().cluster
    }

    /// A checksum of everything that was ever applied: equal on all members at the same applied
    /// index.
    pub fn state_hash(&self) -> u32 {
        self.state().hash
    }

    /// Says which entries were applied.
    pub fn lineage(&self) -> &Lineage {
        &self.state().lineage
    }

    pub fn alarms(&self) -> impl Iterator<Item = (NodeId, AlarmKind)> + '_ {
        self.state().alarms.iter().copied()
    }

    /// Returns whether any changes are not yet in the database.
    pub fn has_pending(&self) -> bool {
        !self.is_damaged && (self.applied() != self.flushed() || self.pending.bytes() > 0)
    }

    /// Returns whether the pending limit is reached. If so, apply no more entries until a flush has
    /// finished.
    pub fn pending_full(&self) -> bool {
        self.pending.bytes() >= self.options.pending_bytes_max
    }

    pub fn pending_bytes(&self) -> u64 {
        self.pending.bytes()
    }

    /// Reserves disk space for the pending data. If the disk is full, it still succeeds if the file
    /// has at least `bytes` of unused pages for a transaction. On `Full`, the caller must propose
    /// the `NoSpace` alarm before it acknowledges anything else.
    pub fn reserve_space_for(&self, bytes: u64) -> Result<(), StoreError> {
        match self.reserve_space() {
            Err(full @ StoreError::Full { .. }) => {
                let usage = self.backend.usage()?;
                let unused_bytes = usage.file_bytes.saturating_sub(usage.used_bytes);
                if unused_bytes >= bytes { Ok(()) } else { Err(full) }
            }
            result => result,
        }
    }

    /// Returns whether a `Full` error is due to the database's maximum size instead of the disk.
    pub fn is_at_capacity(&self) -> Result<bool, StoreError> {
        self.backend.is_at_capacity()
    }

    /// Like `reserve_space_for`, but ignores unused pages. A damaged store needs no space.
    pub fn reserve_space(&self) -> Result<(), StoreError> {
        if self.is_damaged { Ok(()) } else { self.backend.reserve_space() }
    }

    /// The size of the database after the last flush, without pending changes.
    pub fn usage(&self) -> Usage {
        self.usage
    }

    /// The size that counts against the quota: the pages in use plus the pending changes. Pending
    /// changes will need about as much space on disk as they use in memory.
    pub fn in_use_bytes(&self) -> u64 {
        self.usage.used_bytes + self.pending.bytes()
    }

    /// Keeps `revision` readable, even if it is compacted, until `unpin`.
    pub fn pin(&mut self, revision: Revision) -> PinId {
        self.pins.last += 1;
        let id = PinId(self.pins.last);
        self.pins.revisions.insert(id, revision);
        id
    }

    pub fn unpin(&mut self, id: PinId) {
        self.pins.revisions.remove(&id);
    }

    /// A store that is damaged or catching up serves no reads.
    fn check_ready(&self) -> Result<(), Error> {
        if self.is_damaged {
            return Err(Error::Corrupt);
        }
        if self.receive_mark.is_some() {
            return Err(Error::NotReady);
        }
        Ok(())
    }

    /// Checks that a requested revision can be read. A revision of 0 or less means the current
    /// revision.
    fn resolve_revision(&self, requested: Revision) -> Result<Revision, Error> {
        let revision = if requested.0 > 0 { requested } else { self.revision() };
        if revision > self.revision() {
            return Err(Error::FutureRevision);
        }

        self.check_not_compacted(revision)?;
        Ok(revision)
    }

    fn check_not_compacted(&self, revision: Revision) -> Result<(), Error> {
        if revision < self.compacted() {
            return Err(Error::Compacted(self.compacted()));
        }
        Ok(())
    }

    /// Checks that the records have not been replaced since a read began, when `self.wipes` was
    /// `wipes`. The read's earlier slices may have come from a damaged database.
    fn check_not_wiped(&self, wipes: u64) -> Result<(), Error> {
        if wipes != self.wipes {
            return Err(Error::NotReady);
        }
        Ok(())
    }

    /// Like `check_removed`. A read within a revision also sees values of the previous revision.
    fn check_removed_at(&self, at: KeyRev) -> Result<(), Error> {
        self.check_removed(Revision(at.next().main.0.saturating_sub(1)))
    }

    /// Checks that nothing was removed that was readable at `revision`.
    fn check_removed(&self, revision: Revision) -> Result<(), Error> {
        self.check_ready()?;
        if revision < self.removed {
            return Err(Error::Compacted(self.compacted()));
        }
        Ok(())
    }
}
