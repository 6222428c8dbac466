//! Leadership transfer (Raft thesis 3.10). The leader brings the target up to date, then tells it
//! to campaign immediately. It accepts no proposals during the transfer, or the target might never
//! catch up. It gives up after one election timeout.

use std::cmp::Reverse;

use solder_base::types::{Error, Index, NodeId};

use super::Node;
use crate::state::role::{LeaderTransfer, RoleState};
use crate::{Message, ProgressState};

impl Node {
    /// Leader: transfers leadership to `to`, or to the voter with the longest log. Replaces a
    /// transfer to another target. Does nothing if `to` is this leader.
    ///
    /// Errors: `NotLeader`; `BadLeaderTransferee` if `to` is not a voter, or is receiving a copy of
    /// the store.
    pub fn transfer_leader(&mut self, to: Option<NodeId>) -> Result<(), Error> {
        if !self.state.is_leader() {
            return Err(Error::NotLeader);
        }
        if to == Some(self.id()) {
            return Ok(());
        }

        let to = to.or_else(|| self.best_successor()).ok_or(Error::BadLeaderTransferee)?;
        let can_replicate =
            self.state.peer(to).is_some_and(|peer| peer.stage != ProgressState::CatchUp);
        if !self.state.members.is_voter(to) || !can_replicate {
            return Err(Error::BadLeaderTransferee);
        }

        let RoleState::Leader(leader) = &mut self.state.role else { return Err(Error::NotLeader) };
        let is_in_progress = leader.transfer.as_ref().is_some_and(|transfer| transfer.to == to);
        if !is_in_progress {
            leader.transfer =
                Some(LeaderTransfer { to, elapsed_ticks: 0, timeout_now_sent: false });
        }

        self.maybe_send_timeout_now();
        Ok(())
    }

    /// Leader: returns whether this voter could take over now and accept writes, and no transfer is
    /// in progress.
    pub fn can_hand_over_to(&self, id: NodeId) -> bool {
        let Some(leader) = self.state.leadership() else { return false };
        let Some(peer) = leader.peers.get(&id) else { return false };

        let is_healthy = peer.disk.is_available() && !peer.is_rolled_back;
        is_healthy && self.is_caught_up(id) && leader.transfer.is_none()
    }

    /// The voter that has acknowledged the most entries. Voters that are receiving a copy of the
    /// store (`CatchUp`), or that have stopped responding, rank last. In an idle cluster, a voter
    /// that has just gone offline has all entries too, so ties go to the latest response.
    pub(super) fn best_successor(&self) -> Option<NodeId> {
        let leader = self.state.leadership()?;

        let voters = leader.peers.iter().filter(|(id, _)| self.state.members.is_voter(**id));
        let (&best, _) = voters.max_by_key(|&(&id, peer)| {
            let can_replicate = peer.stage != ProgressState::CatchUp && !peer.disk.is_hung();
            let is_online = peer.has_responded_within(self.state.options.election_ticks);
            let last_response = peer.silent_ticks.map(Reverse);
            // A voter with a damaged store may have every entry, but is never in this stage.
            let is_healthy = peer.stage == ProgressState::Replicate && !peer.is_rolled_back;
            (can_replicate && is_online, is_healthy, peer.matched, last_response, Reverse(id))
        })?;
        Some(best)
    }

    /// Tells the target of a transfer to campaign, once it has acknowledged the whole log.
    pub(super) fn maybe_send_timeout_now(&mut self) {
        let RoleState::Leader(leader) = &mut self.state.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };

        let matched = leader.peers.get(&transfer.to).map_or(Index(0), |peer| peer.matched);
        if !transfer.timeout_now_sent && matched == self.state.log.last().index {
            transfer.timeout_now_sent = true;
            let to = transfer.to;
            self.send(to, Message::TimeoutNow);
        }
    }

    /// Abandons a transfer that has lasted for an election timeout.
    pub(super) fn tick_transfer(&mut self) {
        let RoleState::Leader(leader) = &mut self.state.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };

        transfer.elapsed_ticks += 1;
        if transfer.elapsed_ticks >= self.state.options.election_ticks {
            leader.transfer = None;
        }
    }
}
