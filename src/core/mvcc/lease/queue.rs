//! A queue of leases, ordered by a deadline. The lessor has one for expiries and one for
//! checkpoints.
//!
//! The queue cannot look up a lease by its id. Instead, each lease stores its own deadline in a
//! field, which `schedule` and `cancel` take as `queued_at` and keep up to date. That field is
//! `None` while the lease is not in the queue.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::types::LeaseId;

#[derive(Debug, Default)]
pub(super) struct DeadlineQueue {
    entries: BTreeSet<(Duration, LeaseId)>,
}

impl DeadlineQueue {
    /// Queues a lease at `deadline`, replacing its previous deadline.
    pub(super) fn schedule(
        &mut self,
        id: LeaseId,
        queued_at: &mut Option<Duration>,
        deadline: Duration,
    ) {
        self.cancel(id, queued_at);
        self.entries.insert((deadline, id));
        *queued_at = Some(deadline);
    }

    /// Removes a lease, if it is queued.
    pub(super) fn cancel(&mut self, id: LeaseId, queued_at: &mut Option<Duration>) {
        let Some(deadline) = queued_at.take() else { return };
        let was_queued = self.entries.remove(&(deadline, id));
        assert!(was_queued, "lease {id} is not queued at {deadline:?}");
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.entries.first().map(|&(deadline, _)| deadline)
    }

    /// The leases whose deadline is at or before `time`, earliest first.
    pub(super) fn due_by(&self, time: Duration) -> impl Iterator<Item = LeaseId> + '_ {
        self.entries.iter().take_while(move |&&(deadline, _)| deadline <= time).map(|&(_, id)| id)
    }

    /// Removes all leases. The caller must reset their `queued_at` fields.
    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }
}
