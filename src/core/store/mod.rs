//! The store: etcd's MVCC over pending layers in memory and a database.
//!
//! ```text
//!   entry -> apply -> active layer -> sealed layers -> flush job -> database, synced transactions: first rows ahead of the state,
//!                          \______________/                          with the last ones applied (index, term), a slice of removal
//!   range, history, hash <- view: newest layer first, then the database
//! ```
//!
//! Every write makes a revision. A change of a key is a record at (revision, place in it), and stays readable there until it is
//! compacted. `revs` holds the records in order, and `keys` finds them by key.
//!
//! - Applying waits for no sync: the log has the pending entries, and keeps them until the database has them.
//! - The database holds the state as of one applied entry. Beyond it there may be rows that no read returns, left by a flush that
//!   did not end (`ahead`).
//! - The same entries lead to the same state on every board, whenever it flushes, removes, pauses or restarts.
//! - The pending data is limited, however much one entry changes: a large entry is applied in parts, and readers see its changes
//!   only after the last one (`unfinished`).
//! - No large answer is built as a whole: it is read in slices, at one place in history.
//!
//! A board that is too far behind for the log gets the store's content from another one: `transfer` is the sender's side,
//! `receive` the receiver's.
//!
//! Not here: threads, clocks, randomness, the log, and access control.

mod ahead;
mod apply;
mod applying;
mod backend;
mod check;
mod defragment;
mod delete;
mod error;
mod export;
mod flush;
mod format;
mod hash;
mod history;
mod hot;
mod layer;
mod learned;
mod lmdb;
mod lock;
mod members;
mod range;
mod receive;
mod record;
mod refound;
mod removal;
mod sorted;
mod state;
mod tally;
mod transfer;
// Compiled here because unit tests of both packages use it.
#[cfg(feature = "testing")]
#[path = "../../../tests/support/twin.rs"]
mod twin;
mod txn;
mod unfinished;
mod versions;
mod view;
mod walk;

use std::{cell::RefCell, sync::Arc};

pub use applying::Applying;
pub use backend::{Backend, Inspect, Row, Rows, Snapshot, Table, Transaction, Usage, Work};
pub use check::{check, check_compare, check_op, check_range, check_txn};
pub use defragment::{DefragmentJob, DefragmentReport, Defragmented};
pub use error::{ReadError, StoreError};
pub use export::{ExportCursor, ExportSlice};
pub use flush::{FlushJob, FlushReport};
pub use hash::{HashAt, HashCursor};
pub use history::HistorySlice;
pub use lmdb::{Lmdb, LmdbOptions};
pub use lock::FileLock;
pub use range::{RangeCursor, RangeDone, RangeSlice, SliceLimits};
pub use receive::{ReceiveEnd, ReceiveMark};
pub use record::{Lease, Record, Records, RevRecord};
pub use removal::{PinId, TransferId};
pub use transfer::{TransferBase, TransferSlice, TransferTail};
#[cfg(feature = "testing")]
pub use twin::{Fault, Twin};

use self::{
    ahead::Ahead,
    layer::Pending,
    learned::Learned,
    removal::{Pins, Progress},
    state::{AsOf, Meta, State},
    unfinished::Unfinished,
    view::View,
};
use crate::types::{
    AlarmKind, Bugs, Bytes, ClusterId, EntryId, Error, LeaseId, Membership, NodeId, Revision, is_private,
};

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The most pending bytes. Beyond it `pending_full` stops further entries, and an entry that changes many keys pauses. A
    /// single larger put is accepted when nothing else is pending.
    pub pending_bytes_max: u64,
    /// About the most pages that one transaction of a flush may change, unless a single entry needs more. LMDB never returns the
    /// memory of its largest transaction, and a sync of the log waits for the writes that a flush has queued.
    pub flush_pages_max: u32,
    pub bugs: Bugs,
}

impl Default for Options {
    fn default() -> Options {
        Options { pending_bytes_max: 8 << 20, flush_pages_max: 192, bugs: Bugs::default() }
    }
}

/// The kinds of work that another thread does on the database. There is one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Job {
    Flush { removes: bool },
    Defragment,
}

pub struct Store {
    backend: Arc<dyn Backend>,
    options: Options,
    /// Layers of changes that are not in the database yet.
    pending: Pending,
    /// The state after the last applied entry. `None`: never initialised.
    state: Option<State>,
    /// The progress of the next entry, on top of that state.
    unfinished: Option<Unfinished>,
    /// A cache about the newest rows. It is valid for that state, if no entry is unfinished.
    learned: RefCell<Learned>,
    /// The state of the database after the last flush.
    flushed: Option<AsOf>,
    /// Rows of the database that do not count, until the next flush has removed them.
    hidden: Option<Ahead>,
    progress: Progress,
    /// Reads at revisions below this may miss records that were removed, or are being removed.
    removed: Revision,
    pins: Pins,
    /// The job that is working on the database.
    job: Option<Job>,
    /// The size of the database after the last job.
    usage: Usage,
    mark: Option<ReceiveMark>,
    /// An entry could not be applied, so the pending data holds half of it.
    broken: bool,
}

impl Store {
    /// Errors: the database has another format, page size or word size, or is damaged; I/O.
    pub fn open(backend: Arc<dyn Backend>, options: Options) -> Result<Store, StoreError> {
        let usage = backend.usage()?;
        let mut store = Store {
            backend,
            options,
            pending: Pending::default(),
            state: None,
            unfinished: None,
            learned: RefCell::default(),
            flushed: None,
            hidden: None,
            progress: Progress::default(),
            removed: Revision(-1),
            pins: Pins::default(),
            job: None,
            usage,
            mark: None,
            broken: false,
        };
        store.load()?;
        Ok(store)
    }

    /// Loads the database's state, and drops all pending changes.
    fn load(&mut self) -> Result<(), StoreError> {
        let Meta { as_of, progress, mark } = Meta::load(&*self.backend)?;
        self.flushed.clone_from(&as_of);
        let (state, unfinished) = as_of.map_or((None, None), |as_of| (Some(as_of.state), as_of.unfinished));
        self.pending = Pending::default();
        self.learned = RefCell::default();
        self.removed = state.as_ref().map_or(Revision(-1), |state| state.compacted);
        self.state = state;
        self.unfinished = unfinished;
        self.progress = progress;
        self.mark = mark;
        self.settle_ahead()?;
        self.usage = self.backend.usage()?;
        Ok(())
    }

    /// Tells whether `init` was ever called on this database.
    pub fn is_initialised(&self) -> bool {
        self.state.is_some()
    }

    /// Makes a fresh database the store of a cluster. A board that joins begins with a blank membership.
    pub fn init(&mut self, cluster: ClusterId, membership: Membership) -> Result<(), StoreError> {
        self.init_with(cluster, membership, &[])
    }

    /// Like `init`, with the rows of the members. They must be the same on all boards that form the cluster.
    pub fn init_with(
        &mut self,
        cluster: ClusterId,
        membership: Membership,
        members: &[(NodeId, Bytes)],
    ) -> Result<(), StoreError> {
        assert!(self.state.is_none(), "the store of {cluster} exists already: {:?}", self.state);
        let as_of = AsOf { state: State::new(cluster, membership), unfinished: None };
        let usage = self.backend.usage()?;
        self.backend.write(&mut |txn| {
            state::put_layout(txn, &usage)?;
            for (id, row) in members {
                txn.put(Table::Members, &format::member_key(*id), row)?;
            }
            state::put_as_of(txn, &as_of)
        })?;
        self.load()
    }

    fn state(&self) -> &State {
        self.state.as_ref().expect("the store has been initialised")
    }

    fn flushed_as_of(&self) -> &AsOf {
        self.flushed.as_ref().expect("the store has been initialised")
    }

    fn view<'a>(&'a self, base: &'a dyn Snapshot) -> View<'a> {
        View { pending: &self.pending, base }
    }

    /// The last entry that was applied.
    pub fn applied(&self) -> EntryId {
        self.state().applied
    }

    /// The last entry in the database. A restart continues after it, so the log may drop it and all earlier ones.
    pub fn flushed(&self) -> EntryId {
        self.flushed_as_of().state.applied
    }

    pub fn revision(&self) -> Revision {
        self.state().revision
    }

    /// -1: never compacted.
    pub fn compacted(&self) -> Revision {
        self.state().compacted
    }

    pub fn membership(&self) -> &Membership {
        &self.state().membership
    }

    pub fn cluster(&self) -> ClusterId {
        self.state().cluster
    }

    /// A checksum of everything that was ever applied: equal on all members at the same applied index.
    pub fn state_hash(&self) -> u32 {
        self.state().hash
    }

    pub fn alarms(&self) -> impl Iterator<Item = (NodeId, AlarmKind)> + '_ {
        self.state().alarms.iter().copied()
    }

    /// Tells whether there are changes that are not in the database.
    pub fn has_pending(&self) -> bool {
        self.applied() != self.flushed() || self.pending.bytes() > 0
    }

    /// Tells whether the pending limit is reached. Then apply nothing more until a flush has finished.
    pub fn pending_full(&self) -> bool {
        self.pending.bytes() >= self.options.pending_bytes_max
    }

    pub fn pending_bytes(&self) -> u64 {
        self.pending.bytes()
    }

    /// Reserves space for the pending data. `Full`: propose the alarm before anything else is acknowledged.
    pub fn secure_room(&self) -> Result<(), StoreError> {
        self.backend.secure()
    }

    /// The same for a transaction of about this size. Unused pages are sufficient.
    pub fn secure_room_for(&self, bytes: u64) -> Result<(), StoreError> {
        match self.backend.secure() {
            Err(full @ StoreError::Full { .. }) => {
                let Usage { file_bytes, used_bytes, .. } = self.backend.usage()?;
                if file_bytes.saturating_sub(used_bytes) >= bytes { Ok(()) } else { Err(full) }
            }
            done => done,
        }
    }

    /// The size of the database after the last flush, without pending changes.
    pub fn usage(&self) -> Usage {
        self.usage
    }

    /// The size that counts against a quota: the pages in use, and the pending changes, which will need about as much space there
    /// as they use in memory now.
    pub fn in_use_bytes(&self) -> u64 {
        self.usage.used_bytes + self.pending.bytes()
    }

    /// Keeps `revision` readable, even if it is compacted, until `unpin`.
    pub fn pin(&mut self, revision: Revision) -> PinId {
        self.pins.pin(revision)
    }

    pub fn unpin(&mut self, id: PinId) {
        self.pins.unpin(id);
    }

    /// A store that is catching up serves no reads.
    fn check_ready(&self) -> Result<(), Error> {
        if self.mark.is_some() { Err(Error::NotReady) } else { Ok(()) }
    }

    /// Checks that nothing was removed that was readable at `revision`.
    fn check_removed(&self, revision: Revision) -> Result<(), Error> {
        self.check_ready()?;
        if revision < self.removed { Err(Error::Compacted(self.compacted())) } else { Ok(()) }
    }

    pub fn lease(&self, id: LeaseId) -> Result<Option<Lease>, StoreError> {
        self.view(&*self.base()?).lease(id)
    }

    /// All leases, in the order of their ids. There are at most `limits::LEASES_MAX`.
    pub fn leases(&self) -> Result<Vec<(LeaseId, Lease)>, StoreError> {
        let snapshot = self.base()?;
        let mut rows = self.view(&*snapshot).scan(Table::Leases, &[])?;
        let mut leases = Vec::with_capacity(self.state().leases as usize);
        while let Some((id, lease)) = rows.next()? {
            leases.push((format::decode_lease_key(id)?, format::decode_plain("a lease", lease)?));
        }
        Ok(leases)
    }

    /// Some of the keys that a lease holds, in order: at most `rows` of those after `after`.
    pub fn lease_keys(
        &self,
        id: LeaseId,
        after: Option<&[u8]>,
        rows: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        let snapshot = self.base()?;
        let keys = self.view(&*snapshot).lease_keys(id, after, rows)?;
        Ok(keys.into_iter().map(Bytes::from).collect())
    }

    /// Tells whether the lease holds keys, and only private ones, which clients cannot see.
    pub fn is_private_lease(&self, id: LeaseId) -> Result<bool, StoreError> {
        const KEYS: usize = 256;
        // If it belongs to a client, its first key usually shows that.
        let mut keys = self.lease_keys(id, None, 1)?;
        while keys.iter().all(|key| is_private(key))
            && let Some(last) = keys.last()
        {
            let more = self.lease_keys(id, Some(last), KEYS)?;
            if more.is_empty() {
                return Ok(true);
            }
            keys = more;
        }
        Ok(false)
    }
}
