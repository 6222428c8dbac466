//! Leadership transfer (Raft thesis 3.10). The leader brings the target up to date, then tells it
//! to campaign immediately. It accepts no proposals during the transfer, or the target might never
//! catch up. It gives up after one election timeout.
//!
//! A leader also transfers leadership automatically, so that one full disk does not stop all
//! writes. It does so when it has had no space for proposals for an election timeout
//! (`Node::set_reject_reason`), or when its disk is nearly full (`disk_space`). There are two
//! conditions:
//! - The target has reported free space for an election timeout. Otherwise two boards that are
//!   occasionally short of space would pass leadership back and forth.
//! - There is a quorum without this board, since its disk may be unable to store even a vote.

use std::cmp::Reverse;

use solder_base::types::{Error, Index, NodeId};

use super::node::RoleState;
use super::progress::{Progress, ProgressState};
use super::{Message, Node, quorum};

#[derive(Debug)]
pub(super) struct LeaderTransfer {
    pub(super) to: NodeId,
    elapsed_ticks: u32,
    /// The leader has asked the target to campaign.
    timeout_now_sent: bool,
}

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
        if to == Some(self.options.id) {
            return Ok(());
        }

        let to = to.or_else(|| self.best_successor()).ok_or(Error::BadLeaderTransferee)?;
        let can_replicate =
            self.state.peer(to).is_some_and(|peer| peer.stage != ProgressState::CatchUp);
        if !self.members.is_voter(to) || !can_replicate {
            return Err(Error::BadLeaderTransferee);
        }

        let RoleState::Leader(leader) = &mut self.state else { return Err(Error::NotLeader) };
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
        let Some(leader) = self.state.as_leader() else { return false };
        let Some(peer) = leader.peers.get(&id) else { return false };

        let is_healthy = peer.space.is_available && !peer.is_rolled_back;
        is_healthy && self.is_caught_up(id) && leader.transfer.is_none()
    }

    /// The voter that has acknowledged the most entries. Voters that are receiving a copy of the
    /// store (`CatchUp`), or that have stopped responding, rank last. In an idle cluster, a voter
    /// that has just gone offline has all entries too, so ties go to the latest response.
    pub(super) fn best_successor(&self) -> Option<NodeId> {
        let leader = self.state.as_leader()?;

        let voters = leader.peers.iter().filter(|(id, _)| self.members.is_voter(**id));
        let (&best, _) = voters.max_by_key(|&(&id, peer)| {
            let can_replicate = peer.stage != ProgressState::CatchUp && !peer.space.is_disk_hung;
            let is_online = peer.has_responded_within(self.options.election_ticks);
            let last_response = peer.silent_ticks.map(Reverse);
            // A voter with a damaged store may have every entry, but is never in this stage.
            let is_healthy = peer.stage == ProgressState::Replicate && !peer.is_rolled_back;
            (can_replicate && is_online, is_healthy, peer.matched, last_response, Reverse(id))
        })?;
        Some(best)
    }

    /// Tells the target of a transfer to campaign, once it has acknowledged the whole log.
    pub(super) fn maybe_send_timeout_now(&mut self) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let Some(transfer) = &mut leader.transfer else { return };

        let matched = leader.peers.get(&transfer.to).map_or(Index(0), |peer| peer.matched);
        if !transfer.timeout_now_sent && matched == self.log.last().index {
            transfer.timeout_now_sent = true;
            let to = transfer.to;
            self.send(to, Message::TimeoutNow);
        }
    }

    /// Counts how long each peer has had free space, and how long this leader has had none. Tries a
    /// transfer once per election timeout without space.
    pub(super) fn tick_no_space_transfer(&mut self) {
        let RoleState::Leader(leader) = &mut self.state else { return };

        for peer in leader.peers.values_mut() {
            if peer.space.is_available {
                peer.space.available_ticks = peer.space.available_ticks.saturating_add(1);
            } else {
                peer.space.available_ticks = 0;
            }
        }

        if self.space.is_available() {
            leader.no_space_ticks = 0;
        } else {
            leader.no_space_ticks = leader.no_space_ticks.saturating_add(1);
        }
        if leader.no_space_ticks < self.options.election_ticks || leader.transfer.is_some() {
            return;
        }

        leader.no_space_ticks = 0;
        if let Some(to) = self.successor_with_space() {
            // The target is a voter and not catching up, so the transfer can begin.
            let result = self.transfer_leader(Some(to));
            assert_eq!(result, Ok(()), "{to} was chosen to lead");
        }
    }

    /// The voter that should take over from a leader with a full disk. It is the most up-to-date of
    /// the voters that have had free space for an election timeout. `None` if those voters are not
    /// a quorum.
    pub(super) fn successor_with_space(&self) -> Option<NodeId> {
        let leader = self.state.as_leader()?;

        let has_space = |peer: &Progress| {
            peer.stage == ProgressState::Replicate
                && peer.space.available_ticks >= self.options.election_ticks
        };
        let voters = &self.members.latest().voters;
        if !quorum::has_quorum(voters, |id| leader.peers.get(&id).is_some_and(has_space)) {
            return None;
        }

        let candidates =
            leader.peers.iter().filter(|(id, peer)| voters.contains(id) && has_space(peer));
        let (&best, _) = candidates.max_by_key(|&(&id, peer)| (peer.matched, Reverse(id)))?;
        Some(best)
    }

    /// Abandons a transfer that has lasted for an election timeout.
    pub(super) fn tick_transfer(&mut self) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let Some(transfer) = &mut leader.transfer else { return };

        transfer.elapsed_ticks += 1;
        if transfer.elapsed_ticks >= self.options.election_ticks {
            leader.transfer = None;
        }
    }
}
