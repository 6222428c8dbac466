//! Tracks the requests to defragment the database. All waiting requests share one run.

use std::sync::Arc;

use solder_base::types::{Error, Revision};

use super::oneshot::{Deliver, StoreReply};

/// Why the database was not defragmented.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DefragmentError {
    /// The member is catching up or stopping.
    #[error(transparent)]
    Unavailable(#[from] Error),
    /// There is no space for a copy of the database. See `StoreError::Full`.
    #[error("{what}")]
    DiskFull { what: String },
}

pub type DefragmentReply = Arc<StoreReply<Result<(), DefragmentError>>>;

#[derive(Default)]
pub(super) struct DefragmentRequests {
    waiters: Vec<DefragmentReply>,
    /// The compacted revision at the time of the last request.
    pub(super) compacted: Revision,
    pub(super) is_running: bool,
}

impl DefragmentRequests {
    pub(super) fn add(&mut self, reply: DefragmentReply, compacted: Revision) {
        self.waiters.push(reply);
        self.compacted = compacted;
    }

    /// Returns whether requests are waiting for a run that has not started yet.
    pub(super) fn is_due(&self) -> bool {
        !self.waiters.is_empty() && !self.is_running
    }

    /// Gives `outcome` to all waiting requests, and adds their replies to `results`.
    pub(super) fn complete(
        &mut self,
        outcome: &Result<(), DefragmentError>,
        results: &mut Vec<Arc<dyn Deliver>>,
    ) {
        for reply in self.waiters.drain(..) {
            reply.put(Ok(outcome.clone()));
            results.push(reply);
        }
    }
}
