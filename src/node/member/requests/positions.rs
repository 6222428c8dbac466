//! Replication progress: how far behind each member is, and which member sends it entries.

use std::time::Duration;

use solder_base::types::NodeId;
use solder_core::{
    raft::Position,
    replica::{Question, Reply},
};

use crate::member::engine::handle::MembershipHandle;

impl MembershipHandle<'_> {
    /// The member that sends entries to this member. `None` if this member is the leader or has no leader.
    pub fn source(self) -> Option<NodeId> {
        self.engine.look(|core| core.replica.node().source())
    }

    /// The other members, each with the age of its position. Empty unless this member leads.
    pub fn positions_here(self) -> Vec<(Position, Duration)> {
        self.with_ages(self.engine.look(|core| core.replica.node().positions()))
    }

    /// Like `positions_here`, but asks the leader. Empty if there is no leader, or if the leader does not respond or
    /// runs version 0.1.
    pub async fn positions(self) -> Vec<(Position, Duration)> {
        let other =
            self.engine.look(|core| core.leader().filter(|leader| core.replica.node().knows_relay(*leader)));
        let Some(leader) = other else { return self.positions_here() };
        match self.engine.ask_of(leader, Question::Positions).await {
            Some(Reply::Positions(positions)) => self.with_ages(positions),
            _ => Vec::new(),
        }
    }

    fn with_ages(self, positions: Vec<Position>) -> Vec<(Position, Duration)> {
        let tick = self.engine.look(|core| core.options.heartbeat);
        positions
            .into_iter()
            .map(|one| (one, tick.saturating_mul(one.age_ticks.try_into().unwrap_or(u32::MAX))))
            .collect()
    }
}
