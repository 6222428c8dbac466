//! Reports from the threads to the main thread: one list, one waker.
//!
//! The main thread is woken only when the list was empty, so that a burst costs one wake.

use std::{
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Waker,
    time::{Duration, Instant},
};

use crate::{
    lease::Change,
    raft::Ticket,
    replica::TransferDone,
    store::{Lease, Usage},
    types::{AlarmKind, Bytes, EntryId, Index, LeaseId, NodeId, Outcome, ProposalId, Revision},
};

use super::{
    access_feed::StoredAccess,
    pins::Pin,
    reply::Answered,
    watch_feed::{News, Scanned},
};

pub(in crate::member) enum Report {
    /// The log has synced all entries up to this ticket. `took` is `None` if that needed no sync.
    Persisted {
        ticket: Ticket,
        took: Option<Duration>,
    },
    LogRoom(bool),
    StoreRoom(bool),
    /// Whether the database has room for what may be pending.
    DatabaseRoom(bool),
    Applied(Box<AppliedReport>),
    Transfer(TransferDone),
    /// The leader is sending its store to this member, and there is no room for it: why. It is tried again.
    NoRoomForTransfer(String),
    /// A slice of history, for watchers that are behind.
    Scanned(Scanned),
    /// Answers of the store that tasks of the main thread can take now.
    Answered(Vec<Arc<dyn Answered>>),
    /// The database has all entries up to here and has this size; `took` is the time of the transaction, if there was one.
    Flushed {
        index: Index,
        usage: Usage,
        /// What is still to be written.
        pending_bytes: u64,
        took: Option<Duration>,
    },
    /// This board cannot go on: the reason, and what to do.
    Failed(String),
}

pub(in crate::member) struct AppliedReport {
    pub(in crate::member) index: Index,
    pub(in crate::member) outcomes: Vec<(ProposalId, Outcome)>,
    /// Keeps the history that the outcomes refer to readable, if there is any.
    pub(in crate::member) pin: Option<Pin>,
    pub(in crate::member) revision: Revision,
    pub(in crate::member) compacted: Revision,
    pub(in crate::member) pending_bytes: u64,
    /// When the first of these entries was handed to the store.
    pub(in crate::member) handed_at: Instant,
    /// How long applying took, and for how many entries.
    pub(in crate::member) took: Duration,
    pub(in crate::member) entries: u64,
    /// Changes of leases by these entries.
    pub(in crate::member) leases: Vec<Change>,
    /// All leases, if the whole store was replaced.
    pub(in crate::member) leases_anew: Option<Vec<(LeaseId, Lease)>>,
    /// For each compaction: its entry, the checksum of all that was applied up to it, and its revision.
    pub(in crate::member) compactions: Vec<(EntryId, u32, Revision)>,
    /// The changes that watchers are interested in.
    pub(in crate::member) news: News,
    /// All alarms, if they may have changed.
    pub(in crate::member) alarms: Option<Vec<(NodeId, AlarmKind)>>,
    /// All rows of members, if they may have changed.
    pub(in crate::member) members: Option<Vec<(NodeId, Bytes)>>,
    /// All accesses of clients, if they may have changed.
    pub(in crate::member) accesses: Option<Vec<StoredAccess>>,
}

#[derive(Default)]
pub(in crate::member) struct Inbox {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    reports: Vec<Report>,
    waker: Option<Waker>,
}

impl Inbox {
    pub(in crate::member) fn send(&self, report: Report) {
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
    pub(in crate::member) fn take(&self, into: &mut Vec<Report>, waker: &Waker) {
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
