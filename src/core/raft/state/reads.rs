//! The leader's queue of linearizable reads, and its numbered *rounds* of heartbeats.
//!
//! Only a round that started after a read arrived can confirm that read, so reads that arrive
//! during a round wait for the next. Each heartbeat tick starts a new round, which also covers the
//! reads of a lost round.

use std::collections::VecDeque;

use solder_base::types::{Bug, Bugs, Index, NodeId, ProposalId};

use super::queue::pop_front_if;

#[derive(Debug, Default)]
pub(crate) struct ReadQueue {
    /// Ascending in `round`.
    waiting: VecDeque<PendingRead>,
    /// The last round that was started.
    round: u64,
}

#[derive(Debug)]
pub(crate) struct PendingRead {
    pub(crate) from: NodeId,
    pub(crate) id: ProposalId,
    pub(crate) index: Index,
    /// The first round that may serve the read.
    round: u64,
}

impl ReadQueue {
    pub(crate) fn push(&mut self, from: NodeId, id: ProposalId, index: Index, bugs: Bugs) {
        let joins_current_round = bugs.has(Bug::ReadByEarlierRound) && self.is_round_in_flight();
        let round = if joins_current_round { self.round } else { self.round + 1 };
        self.waiting.push_back(PendingRead { from, id, index, round });
    }

    fn is_round_in_flight(&self) -> bool {
        self.waiting.front().is_some_and(|read| read.round <= self.round)
    }

    /// Returns true if reads are waiting and no round in progress would confirm any of them.
    pub(crate) fn needs_round(&self) -> bool {
        !self.waiting.is_empty() && !self.is_round_in_flight()
    }

    /// The last round that was started, if any.
    pub(crate) fn latest_round(&self) -> Option<u64> {
        if self.round == 0 { None } else { Some(self.round) }
    }

    pub(crate) fn has_started(&self, round: u64) -> bool {
        (1..=self.round).contains(&round)
    }

    pub(crate) fn start_round(&mut self) -> u64 {
        self.round += 1;
        self.round
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The next read that may be answered now.
    pub(crate) fn pop_confirmed(&mut self, confirmed: u64, commit: Index) -> Option<PendingRead> {
        pop_front_if(&mut self.waiting, |read| read.round <= confirmed && read.index <= commit)
    }

    pub(crate) fn into_waiting(self) -> impl Iterator<Item = (NodeId, ProposalId)> {
        self.waiting.into_iter().map(|read| (read.from, read.id))
    }

    /// `last` is the end of the leader's log.
    pub(crate) fn check_invariants(&self, reads_max: usize, last: Index) {
        assert!(self.waiting.len() <= reads_max, "too many waiting reads");
        if let Some(newest) = self.waiting.back() {
            assert!(newest.round <= self.round + 1, "the next round would not confirm a read");
            assert!(newest.index <= last, "a read waits for an entry that does not exist");
        }
    }
}
