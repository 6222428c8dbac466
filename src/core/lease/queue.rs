//! A queue of leases, ordered by a deadline.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::types::LeaseId;

#[derive(Debug, Default)]
pub(super) struct DeadlineQueue {
    entries: BTreeSet<(Duration, LeaseId)>,
}

impl DeadlineQueue {
    /// Moves a lease from one time to another. `None` means that it is not in the queue.
    pub(super) fn reschedule(&mut self, id: LeaseId, from: Option<Duration>, to: Option<Duration>) {
        if let Some(from) = from {
            assert!(self.entries.remove(&(from, id)), "lease {id} is not queued at {from:?}");
        }
        self.entries.extend(to.map(|to| (to, id)));
    }

    pub(super) fn first(&self) -> Option<(Duration, LeaseId)> {
        self.entries.first().copied()
    }

    pub(super) fn due_by(&self, deadline: Duration) -> impl Iterator<Item = LeaseId> + '_ {
        self.entries.iter().take_while(move |&&(at, _)| at <= deadline).map(|&(_, id)| id)
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }
}
