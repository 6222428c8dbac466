//! Replication progress: how far behind each member is, and which member sends it entries.
//!
//! A member's *position* is its `ReplicationStatus` as the leader has last heard it.

use std::time::Duration;

use solder_base::signal::within;
use solder_base::types::NodeId;
use solder_raft::{Node, ReplicationStatus};
use solder_replica::{PeerRequest, PeerResponse};

use super::MembershipHandle;

impl MembershipHandle<'_> {
    /// The member that sends entries to this member. `None` if this member is the leader or has no
    /// leader.
    pub fn replication_source(self) -> Option<NodeId> {
        self.engine.read_raft(Node::source)
    }

    /// The other members, each with the age of its position. Empty unless this member leads.
    pub fn local_positions(self) -> Vec<(ReplicationStatus, Duration)> {
        self.with_ages(self.engine.read_raft(Node::replication_statuses))
    }

    /// Like `local_positions`, but asks the leader. Empty if there is no leader, or if the leader
    /// does not respond.
    pub async fn positions(self) -> Vec<(ReplicationStatus, Duration)> {
        let leader = self.engine.status().leader.filter(|id| *id != self.engine.id());
        let Some(leader) = leader else { return self.local_positions() };

        let call = self.engine.peer_calls().call(leader, PeerRequest::Positions);
        match within(self.engine.timing().calls().details, call).await.flatten() {
            Some(PeerResponse::Positions(positions)) => self.with_ages(positions),
            _ => Vec::new(),
        }
    }

    /// Converts the age of each position from ticks to a duration.
    fn with_ages(self, positions: Vec<ReplicationStatus>) -> Vec<(ReplicationStatus, Duration)> {
        let tick = self.engine.timing().heartbeat;

        let mut with_ages = Vec::with_capacity(positions.len());
        for status in positions {
            let age_ticks = status.age_ticks.try_into().unwrap_or(u32::MAX);
            with_ages.push((status, tick.saturating_mul(age_ticks)));
        }
        with_ages
    }
}
