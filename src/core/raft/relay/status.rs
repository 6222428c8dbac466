//! Reports where each member gets its entries, and how far it is behind the leader.
//!
//! Most members acknowledge entries to the leader. A learner that gets them from another member
//! only sends a periodic report, so its figure may be older.

use serde::{Deserialize, Serialize};
use solder_base::types::{Index, NodeId};

use super::Node;
use super::learners::Feed;
use crate::leader::Leader;
use crate::node::RoleState;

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

impl Node {
    /// Leader: returns the replication status of all other members.
    pub fn replication_statuses(&self) -> Vec<ReplicationStatus> {
        let RoleState::Leader(leader) = &self.state else { return Vec::new() };

        let others = self.members.latest().members().filter(|id| *id != self.options.id);
        others.map(|id| self.replication_status(leader, id)).collect()
    }

    fn replication_status(&self, leader: &Leader, id: NodeId) -> ReplicationStatus {
        let learner = leader.tree.learners.get(&id);
        let source = match learner.map(|learner| learner.feed) {
            Some(Feed::Relayed(source)) => source,
            _ => self.options.id,
        };

        // An acknowledgement to the leader is current, whereas a learner's report has an age.
        let mut status = ReplicationStatus { id, source, behind: None, age_ticks: 0 };
        if let Some(peer) = leader.peers.get(&id)
            && peer.matched > Index(0)
        {
            status.behind = Some(self.log.commit().0.saturating_sub(peer.matched.0));
        } else if let Some(report) = learner.and_then(|learner| learner.report) {
            status.behind = Some(report.behind);
            status.age_ticks = leader.tree.now_tick - report.received_tick;
        }
        status
    }
}
