//! Reports from the workers to the engine, through a single inbox.
//!
//! The main thread is woken only if the inbox was empty, so a burst of reports costs one wakeup.
//!
//! *Pending* changes are applied in memory, but not yet *flushed* to the database.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use solder_base::types::{
    AlarmKind, Bytes, EntryId, Index, LeaseId, Lineage, Membership, NodeId, Outcome, ProposalId,
    Revision,
};
use solder_mvcc::lease::LeaseChange;
use solder_mvcc::store::{Lease, Store, StoreError, Usage};
use solder_raft::WriteTicket;
use solder_replica::TransferDone;
use solder_wal::WalError;

use super::oneshot::Deliver;
use super::operation_counts::OperationCounts;
use super::pins::HistoryPin;
use super::token_feed::TokenRow;
use super::watch_feed::{EventBatch, ScanResult};

pub enum StorageReport {
    /// The WAL has synced all writes up to this ticket, Raft's sequence number for a write. `took`
    /// is `None` if that needed no sync.
    Persisted {
        ticket: WriteTicket,
        took: Option<Duration>,
    },
    /// Whether the WAL has enough free disk space.
    WalSpace(bool),
    /// Whether the store can apply more entries. False while pending changes are at their limit.
    StoreSpace(bool),
    /// Whether the database has space for the maximum amount of pending changes.
    DatabaseSpace(DatabaseSpace),
    Applied(Box<AppliedReport>),
    /// The store has finished a step of sending or receiving a copy of its contents. The last step
    /// of a receiver is in `AppliedReport::finished_transfer` instead.
    Transfer(TransferDone),
    /// There is not enough disk space for the store that the leader is sending. Holds the error.
    /// The transfer is retried.
    TransferDiskFull(String),
    /// A slice of history, for watchers that are behind.
    Scanned(ScanResult),
    /// Query results that are ready for delivery to tasks on the main thread.
    QueryResults(Vec<Arc<dyn Deliver>>),
    /// The database has all entries up to `index`. `took` is the duration of the transaction, if
    /// there was one.
    Flushed {
        index: Index,
        size: StoreSize,
        took: Option<Duration>,
    },
    /// The store has stopped applying entries. The `RepairLog` says why.
    StoreDamaged,
    RecheckFailed,
    /// A recheck has brought the store to the entry `at`. `StoreRepaired` follows.
    StoreResumed {
        at: EntryId,
        membership: Membership,
        lineage: Lineage,
    },
    /// The store is usable again, and its state has been reported.
    StoreRepaired {
        revision: Revision,
        compacted: Revision,
    },
    WalChecked,
    /// The WAL needs its damaged segments until the store has flushed this entry.
    WalRetired(Index),
    Failed(StorageError),
}

/// Whether the database can grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseSpace {
    Available,
    DiskFull,
    /// The database has reached the size of its memory map. Free disk space does not help.
    MapFull,
}

/// The size of the store at one instant.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreSize {
    pub database: Usage,
    pub pending_bytes: u64,
    /// The size includes compacted history that is yet to be removed.
    pub has_garbage: bool,
}

impl StoreSize {
    pub fn of(store: &Store) -> StoreSize {
        StoreSize {
            database: store.usage(),
            pending_bytes: store.pending_bytes(),
            has_garbage: !store.is_gc_done(store.compacted()),
        }
    }
}

/// A failure of a worker. It halts the member, or ends the process.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Store(StoreError),
    #[error(transparent)]
    Wal(WalError),
    #[error("the {thread} thread has panicked: this is a bug")]
    Panicked { thread: &'static str },
}

/// The effects of a batch of applied entries, and the state of the store after it.
pub struct AppliedReport {
    /// The index of the last applied entry.
    pub index: Index,
    /// The outcomes of this member's own proposals.
    pub outcomes: Vec<(ProposalId, Outcome)>,
    /// Keeps the history that the outcomes refer to readable, if there is any.
    pub pin: Option<HistoryPin>,
    pub revision: Revision,
    pub compacted: Revision,
    pub size: StoreSize,
    pub operations: OperationCounts,
    /// How long applying took, and for how many entries.
    pub took: Duration,
    pub entries: u64,
    /// Changes of leases by these entries.
    pub leases: Vec<LeaseChange>,
    /// All leases, if the whole store was replaced.
    pub all_leases: Option<Vec<(LeaseId, Lease)>>,
    /// The transfer that has replaced the store. It lets reads continue, so it must not arrive before
    /// the tokens and users of the new store.
    pub finished_transfer: Option<TransferDone>,
    /// The compacted revision, if one of these entries was a compaction.
    pub compaction: Option<Revision>,
    /// `Store::state_hash` after each entry.
    pub checksums: Vec<(EntryId, u32)>,
    /// The changes that watchers are interested in.
    pub watch_events: EventBatch,
    /// All alarms, if they may have changed.
    pub alarms: Option<Vec<(NodeId, AlarmKind)>>,
    /// All rows of members, if they may have changed.
    pub members: Option<Vec<(NodeId, Bytes)>>,
    /// All access tokens, if they may have changed.
    pub tokens: Option<Vec<TokenRow>>,
}

#[derive(Default)]
pub struct ReportInbox {
    state: Mutex<InboxState>,
}

#[derive(Default)]
struct InboxState {
    reports: Vec<StorageReport>,
    waker: Option<Waker>,
}

impl ReportInbox {
    pub fn send(&self, report: StorageReport) {
        let mut state = self.lock();
        let was_empty = state.reports.is_empty();
        state.reports.push(report);

        if was_empty && let Some(waker) = state.waker.clone() {
            drop(state);
            waker.wake();
        }
    }

    /// Takes all reports, in the order in which each thread has sent them. `waker` is woken when
    /// there are more.
    pub fn take(&self, into: &mut Vec<StorageReport>, waker: &Waker) {
        assert!(into.is_empty(), "earlier reports were not handled");

        let mut state = self.lock();
        mem::swap(&mut state.reports, into);

        let is_registered = state.waker.as_ref().is_some_and(|current| current.will_wake(waker));
        if !is_registered {
            state.waker = Some(waker.clone());
        }
    }

    fn lock(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
