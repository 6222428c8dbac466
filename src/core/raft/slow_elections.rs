//! Lets an election finish although it takes longer than the election timeout, as it does if a
//! voter needs seconds to sync its vote. Otherwise each election would be replaced by the next.
//!
//! - A node that is syncing a vote does not help to replace that election: its timer stands still,
//!   and it grants no pre-votes. A candidate that needs this node cannot begin another term, and
//!   still counts the vote when it arrives (see `Candidacy`).
//! - Elections can fail anyway, for example because the network delays the votes. So a candidate's
//!   timeout grows with each failed election, until a leader has lasted. While it waits, it repeats
//!   its request, which replaces a lost message and restarts the timers of its voters.
//!
//! Only the wait for outstanding votes grows. Noticing a dead leader, retrying a pre-vote during a
//! partition, and retrying a split vote all take one ordinary timeout.

use super::Node;

/// Each failed election multiplies the timeout by this. An attempt costs a slow disk another sync,
/// so the steps are few and large.
const GROWTH: u32 = 4;

/// With the default timeout, this covers two syncs of 8 s. It also limits how long a candidate that
/// receives nothing can keep its voters waiting.
const FACTOR_MAX: u32 = 16;

/// A leader is stable after this many election timeouts. A leader without a quorum lasts for two.
const STABLE_TIMEOUTS: u32 = 3;

/// Decides how long a candidate waits for votes.
#[derive(Debug, Default)]
pub(super) struct ElectionBackoff {
    /// The elections that this node has begun since it last had a stable leader.
    elections: u32,
    /// For how long this node has known a leader without a break.
    leader_ticks: u32,
}

impl ElectionBackoff {
    /// Counts an election, and returns the factor for its timeout.
    pub(super) fn begin_election(&mut self) -> u32 {
        let factor = GROWTH.saturating_pow(self.elections).min(FACTOR_MAX);
        self.elections = self.elections.saturating_add(1);
        factor
    }
}

impl Node {
    /// Resets the backoff once a leader is stable.
    pub(super) fn tick_backoff(&mut self) {
        let backoff = &mut self.election.backoff;
        if self.leader.is_none() {
            backoff.leader_ticks = 0;
            return;
        }

        backoff.leader_ticks = backoff.leader_ticks.saturating_add(1);
        if backoff.leader_ticks >= self.options.election_ticks.saturating_mul(STABLE_TIMEOUTS) {
            backoff.elections = 0;
        }
    }

    /// Returns whether an undecided election is waiting for this node's disk.
    pub(super) fn is_syncing_vote(&self) -> bool {
        // A follower's vote for itself only uses up the term (see `rollback`).
        let has_voted = self
            .hard_state
            .vote
            .is_some_and(|candidate| candidate != self.options.id || self.state.is_candidate());
        has_voted && self.leader.is_none() && self.writes.durable() != self.hard_state
    }
}
