//! Reports where each member gets its entries, and how far it is behind the leader.
//!
//! Most members acknowledge entries to the leader. A learner that gets them from another member
//! only sends a periodic report, so its figure may be older.

use serde::{Deserialize, Serialize};
use solder_base::types::{Index, NodeId};

use super::RelayTree;
use super::learner::Feed;
use crate::state::State;

/// A member's replication status, as the leader knows it. The order of the fields is part of the
/// wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationStatus {
    pub id: NodeId,
    /// The member that sends it entries.
    pub source: NodeId,
    /// The number of committed entries that the member lacks. `None` if it has not reported to this
    /// leader.
    pub behind: Option<u64>,
    /// The age of `behind`.
    pub age_ticks: u64,
}

impl RelayTree {
    pub(crate) fn statuses(&self, state: &State) -> Vec<ReplicationStatus> {
        if !state.is_leader() {
            return Vec::new();
        }

        let others = state.members.latest().members().filter(|id| *id != state.id());
        others.map(|id| self.status(state, id)).collect()
    }

    fn status(&self, state: &State, id: NodeId) -> ReplicationStatus {
        let learner = self.learners.get(&id);
        let source = match learner.map(|learner| learner.feed) {
            Some(Feed::Relayed(source)) => source,
            _ => state.id(),
        };

        // An acknowledgement to the leader is current, whereas a learner's report has an age.
        let mut status = ReplicationStatus { id, source, behind: None, age_ticks: 0 };
        if let Some(peer) = state.peer(id)
            && peer.matched > Index(0)
        {
            status.behind = Some(state.log.commit().0.saturating_sub(peer.matched.0));
        } else if let Some(report) = learner.and_then(|learner| learner.report) {
            status.behind = Some(report.behind);
            status.age_ticks = self.now_tick - report.received_tick;
        }
        status
    }
}
