//! Reports when a voter has given up on a leader that was still running. That is the failure which
//! a longer election timeout prevents. A leader that exits or transfers leadership is not reported.

use solder_base::types::NodeId;

use super::{Node, Notice};

/// The last leader for which the election timeout expired, until it is heard from again.
#[derive(Debug)]
pub(super) struct SilentLeader {
    id: NodeId,
    silent_ticks: u32,
}

impl Node {
    /// Forgets the leader, because the election timeout has expired.
    pub(super) fn give_up_on_leader(&mut self) {
        if let Some(id) = self.leader.take()
            && self.members.is_voter(self.options.id)
        {
            let silent_ticks = self.election.elapsed_ticks;
            self.election.silent_leader = Some(SilentLeader { id, silent_ticks });
        }
    }

    pub(super) fn tick_silent_leader(&mut self) {
        if let Some(leader) = &mut self.election.silent_leader {
            leader.silent_ticks = leader.silent_ticks.saturating_add(1);
        }
    }

    /// Called for each message.
    pub(super) fn report_if_leader_returned(&mut self, from: NodeId) {
        if let Some(SilentLeader { silent_ticks, .. }) = self.take_silent_leader(from) {
            self.out.notices.push(Notice::LeaderWasSilent { silent_ticks });
        }
    }

    /// Stops waiting for `peer`, if it is the silent leader.
    pub(super) fn take_silent_leader(&mut self, peer: NodeId) -> Option<SilentLeader> {
        self.election.silent_leader.take_if(|leader| leader.id == peer)
    }
}
