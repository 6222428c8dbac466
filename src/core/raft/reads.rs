//! Linearizable reads without writing to the log (Raft thesis 6.4).
//!
//! The read index is at least the commit index when the read arrives. The leader returns it once a
//! quorum has answered a round of heartbeats that *started* after the read arrived. This proves
//! that no other leader had committed more by then. Rounds are numbered, and reads that arrive
//! during a round wait for the next. Each heartbeat tick starts a new round, which also covers the
//! reads of a lost round.
//!
//! A new leader may not know the full commit index until its own first entry is committed, so reads
//! also wait for that.
//!
//! `Bug` switches turn on deliberate faults, which show that the tests detect them.

use std::collections::VecDeque;

use solder_base::types::{Bug, Bugs, Index, NodeId, ProposalId};

use super::node::RoleState;
use super::queue::pop_front_if;
use super::{Message, Node, ReadReady, RejectReason, quorum};

/// The reads that wait on a leader for a round of heartbeats.
#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    /// Ascending in `round`.
    waiting: VecDeque<PendingRead>,
    /// The last round that was started.
    round: u64,
}

#[derive(Debug)]
pub(super) struct PendingRead {
    from: NodeId,
    pub(super) id: ProposalId,
    index: Index,
    /// The first round that may serve the read.
    round: u64,
}

impl ReadQueue {
    fn push(&mut self, from: NodeId, id: ProposalId, index: Index, bugs: Bugs) {
        let joins_current_round = bugs.has(Bug::ReadByEarlierRound) && self.is_round_in_flight();
        let round = if joins_current_round { self.round } else { self.round + 1 };
        self.waiting.push_back(PendingRead { from, id, index, round });
    }

    fn is_round_in_flight(&self) -> bool {
        self.waiting.front().is_some_and(|read| read.round <= self.round)
    }

    /// Returns true if reads are waiting and no round in progress would confirm any of them.
    pub(super) fn needs_round(&self) -> bool {
        !self.waiting.is_empty() && !self.is_round_in_flight()
    }

    /// The last round that was started, if any.
    pub(super) fn latest_round(&self) -> Option<u64> {
        if self.round == 0 { None } else { Some(self.round) }
    }

    pub(super) fn has_started(&self, round: u64) -> bool {
        (1..=self.round).contains(&round)
    }

    pub(super) fn start_round(&mut self) -> u64 {
        self.round += 1;
        self.round
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The next read that may be answered now.
    fn pop_confirmed(&mut self, confirmed: u64, commit: Index) -> Option<PendingRead> {
        pop_front_if(&mut self.waiting, |read| read.round <= confirmed && read.index <= commit)
    }

    pub(super) fn into_waiting(self) -> impl Iterator<Item = (NodeId, ProposalId)> {
        self.waiting.into_iter().map(|read| (read.from, read.id))
    }
}

impl Node {
    /// The latest round of heartbeats that `member` has answered, or that this node has started. 0
    /// unless it leads.
    pub fn read_round(&self, member: NodeId) -> u64 {
        let RoleState::Leader(leader) = &self.state else { return 0 };

        if member == self.options.id {
            leader.reads.round
        } else {
            leader.peers.get(&member).map_or(0, |peer| peer.round)
        }
    }

    /// Leader: queues a read for `from`.
    pub(super) fn queue_read(&mut self, from: NodeId, id: ProposalId) -> Result<(), RejectReason> {
        let RoleState::Leader(leader) = &mut self.state else {
            return Err(RejectReason::NotLeader);
        };
        if leader.reads.len() >= self.options.reads_max {
            return Err(RejectReason::TooManyRequests);
        }

        let bugs = self.options.bugs;
        if bugs.has(Bug::ReadFromPausedLeader) {
            self.answer_read(from, id, self.log.commit());
            return Ok(());
        }

        let index = if bugs.has(Bug::StaleReadAfterElection) {
            self.log.commit()
        } else {
            self.log.commit().max(leader.term_start)
        };
        leader.reads.push(from, id, index, bugs);
        self.serve_reads();
        Ok(())
    }

    /// Leader: answers the reads that a quorum has confirmed.
    pub(super) fn serve_reads(&mut self) {
        let Some(confirmed) = self.confirmed_round() else { return };

        while let RoleState::Leader(leader) = &mut self.state
            && let Some(read) = leader.reads.pop_confirmed(confirmed, self.log.commit())
        {
            self.answer_read(read.from, read.id, read.index);
        }
    }

    /// The latest round that a quorum has answered. `None` unless this node leads.
    fn confirmed_round(&self) -> Option<u64> {
        let leader = self.state.as_leader()?;

        let answered_by = |id| {
            if id == self.options.id {
                // The leader counts itself in every round.
                u64::MAX
            } else {
                leader.peers.get(&id).map_or(0, |peer| peer.round)
            }
        };
        let voters = &self.members.latest().voters;
        Some(quorum::quorum_value(voters, answered_by).unwrap_or(0))
    }

    fn answer_read(&mut self, from: NodeId, id: ProposalId, index: Index) {
        if from == self.options.id {
            self.out.reads.push(ReadReady { id, index });
        } else {
            self.send(from, Message::ReadIndexAt { id, index });
        }
    }

    /// The leader has answered a read of this board. Answers to other boards' reads are ignored.
    ///
    /// A member that has lost synced data sends a read of its own to check that its leader is
    /// current (see `rollback`). `on_confirmation` consumes that answer. A member that is receiving
    /// a copy of the store (`catching_up`) cannot serve reads, and rejects them.
    pub(super) fn on_read_index_at(&mut self, id: ProposalId, index: Index) {
        if id.origin != self.options.id {
            return;
        }
        if self.is_confirmation_request(id) {
            self.on_confirmation(index);
            return;
        }

        if self.follower.catching_up {
            let is_certain = true;
            self.reject(self.options.id, id, RejectReason::NoLeader, is_certain);
        } else {
            self.out.reads.push(ReadReady { id, index });
        }
    }
}
