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

use crate::state::State;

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
pub(crate) struct Backoff {
    /// The elections that this node has begun since it last had a stable leader.
    elections: u32,
    /// For how long this node has known a leader without a break.
    leader_ticks: u32,
    /// The factor for the timeout of the election in progress, while votes are outstanding.
    factor: Option<u32>,
}

impl Backoff {
    /// Resets the backoff once a leader is stable.
    pub(super) fn tick(&mut self, state: &State) {
        if state.leader.is_none() {
            self.leader_ticks = 0;
            return;
        }

        self.leader_ticks = self.leader_ticks.saturating_add(1);
        if self.leader_ticks >= state.options.election_ticks.saturating_mul(STABLE_TIMEOUTS) {
            self.elections = 0;
        }
    }

    pub(super) fn begin_election(&mut self) {
        self.factor = Some(GROWTH.saturating_pow(self.elections).min(FACTOR_MAX));
        self.elections = self.elections.saturating_add(1);
    }

    pub(crate) fn stop_waiting(&mut self) {
        self.factor = None;
    }

    pub(super) fn timeout_factor(&self, state: &State) -> u32 {
        self.factor.filter(|_| state.is_candidate()).unwrap_or(1)
    }

    /// A lengthened election repeats its requests before any voter's own timeout expires.
    pub(crate) fn is_repeat_due(&self, state: &State) -> bool {
        self.timeout_factor(state) > 1
            && state.elapsed_ticks.is_multiple_of(state.options.repeat_ticks())
    }
}

/// Returns whether an undecided election is waiting for this node's disk.
pub(crate) fn is_syncing_vote(state: &State) -> bool {
    // A follower's vote for itself only uses up the term (see `rollback::forgotten_votes`).
    let has_voted =
        state.hard_state.vote.is_some_and(|id| id != state.id() || state.is_candidate());
    has_voted && state.leader.is_none() && !state.is_hard_state_durable()
}
