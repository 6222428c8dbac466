//! Reports from the worker threads to the main thread, through a single inbox.
//!
//! The main thread is woken only if the inbox was empty, so a burst of reports costs one wakeup.

use std::{
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Waker,
    time::{Duration, Instant},
};

use solder_base::types::{AlarmKind, Bytes, EntryId, Index, LeaseId, NodeId, Outcome, ProposalId, Revision};
use solder_core::{
    lease::Change,
    raft::Ticket,
    replica::TransferDone,
    store::{Lease, Usage},
};

use super::{
    access_feed::StoredAccess,
    pins::Pin,
    reply::Answered,
    watch_feed::{News, Scanned},
};

pub(crate) enum Report {
    /// The WAL has synced all entries up to this ticket. `took` is `None` if that needed no sync.
    Persisted {
        ticket: Ticket,
        took: Option<Duration>,
    },
    /// Whether the WAL has enough free disk space.
    LogRoom(bool),
    /// Whether the store can apply more entries. False while pending changes are at their limit.
    StoreRoom(bool),
    /// Whether the database has enough free space for the maximum amount of pending changes.
    DatabaseRoom(bool),
    Applied(Box<AppliedReport>),
    Transfer(TransferDone),
    /// There is not enough space for the store that the leader is sending. Holds the error. The transfer is retried.
    NoRoomForTransfer(String),
    /// A slice of history, for watchers that are behind.
    Scanned(Scanned),
    /// Query results that are ready for delivery to tasks on the main thread.
    Answered(Vec<Arc<dyn Answered>>),
    /// The database has all entries up to `index`. `took` is the duration of the transaction, if there was one.
    Flushed {
        index: Index,
        usage: Usage,
        /// What is still to be written.
        pending_bytes: u64,
        took: Option<Duration>,
    },
    /// A fatal error, with the reason and the fix.
    Failed(String),
}

pub(crate) struct AppliedReport {
    pub(crate) index: Index,
    pub(crate) outcomes: Vec<(ProposalId, Outcome)>,
    /// Keeps the history that the outcomes refer to readable, if there is any.
    pub(crate) pin: Option<Pin>,
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    pub(crate) pending_bytes: u64,
    /// When the first of these entries was handed to the store.
    pub(crate) handed_at: Instant,
    /// How long applying took, and for how many entries.
    pub(crate) took: Duration,
    pub(crate) entries: u64,
    /// Changes of leases by these entries.
    pub(crate) leases: Vec<Change>,
    /// All leases, if the whole store was replaced.
    pub(crate) leases_anew: Option<Vec<(LeaseId, Lease)>>,
    /// For each compaction: its entry, the checksum of all that was applied up to it, and its revision.
    pub(crate) compactions: Vec<(EntryId, u32, Revision)>,
    /// The changes that watchers are interested in.
    pub(crate) news: News,
    /// All alarms, if they may have changed.
    pub(crate) alarms: Option<Vec<(NodeId, AlarmKind)>>,
    /// All rows of members, if they may have changed.
    pub(crate) members: Option<Vec<(NodeId, Bytes)>>,
    /// All access tokens, if they may have changed.
    pub(crate) accesses: Option<Vec<StoredAccess>>,
}

#[derive(Default)]
pub(crate) struct Inbox {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    reports: Vec<Report>,
    waker: Option<Waker>,
}

impl Inbox {
    pub(crate) fn send(&self, report: Report) {
        let mut state = self.lock();
        state.reports.push(report);
        if state.reports.len() == 1
            && let Some(waker) = state.waker.clone()
        {
            drop(state);
            waker.wake();
        }
    }

    /// Takes all reports, in the order in which each thread has sent them. `waker` is woken when there are more.
    pub(crate) fn take(&self, into: &mut Vec<Report>, waker: &Waker) {
        debug_assert!(into.is_empty(), "reports that nobody has handled");
        let mut state = self.lock();
        mem::swap(&mut state.reports, into);
        match &state.waker {
            Some(known) if known.will_wake(waker) => {}
            _ => state.waker = Some(waker.clone()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
