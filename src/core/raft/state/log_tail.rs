//! Decides how much of the log stays in memory.
//!
//! A node no longer needs an entry once it is applied and durable. It still keeps a *tail* of such
//! entries, because a peer that needs an older entry must receive a copy of the store.
//!
//! `Options::tail_bytes_max` of them always stay. Two indexes can keep more:
//!
//! - `pinned_index` is where a peer will continue once its copy of the store is complete, or where
//!   a learner that this member relays to will continue. The tail may grow by another
//!   `tail_bytes_max` to keep the entries after it.
//! - `lagging_index` is the position of the slowest voter, whose clients would fail during a copy.
//!   The tail may grow by `lag_bytes_max` to keep the entries after it.
//!
//! If both apply, the larger allowance counts.

use solder_base::types::Index;

use super::State;
use super::log::TailPin;

/// Two samples of the applied index, taken one election timeout apart. A follower does not know how
/// far the other voters are, so it uses its own recent position as an estimate.
#[derive(Debug, Default)]
pub(crate) struct LogTail {
    /// Between one and two timeouts old.
    older: Index,
    newer: Index,
    newer_age_ticks: u32,
}

impl LogTail {
    /// Samples the applied index once per election timeout. Returns whether it has done so.
    pub(crate) fn tick(&mut self, state: &State) -> bool {
        self.newer_age_ticks += 1;
        if self.newer_age_ticks < state.options.election_ticks {
            return false;
        }

        *self = LogTail { older: self.newer, newer: state.log.applied(), newer_age_ticks: 0 };
        true
    }

    /// `relayed` is the position of the slowest learner to which this member relays entries.
    pub(crate) fn pins(&self, state: &State, relayed: Option<Index>) -> [TailPin; 2] {
        let pinned_index = match state.leadership() {
            Some(leader) => leader.peers.values().filter_map(|peer| peer.pinned).min(),
            None => relayed,
        };
        [
            TailPin { after: pinned_index, extra_bytes: state.options.tail_bytes_max },
            TailPin { after: self.lagging_index(state), extra_bytes: state.options.lag_bytes_max },
        ]
    }

    /// On a leader, the position of the slowest voter that still needs the log. On other voters,
    /// the applied index of one to two election timeouts ago.
    fn lagging_index(&self, state: &State) -> Option<Index> {
        let Some(leader) = state.leadership() else {
            // A voter may become the leader at any moment, and then needs recent entries for a
            // slower voter.
            return state.is_voter().then_some(self.older);
        };

        // A new leader does not know yet what the voters need.
        let election_ticks = state.options.election_ticks;
        let is_new = leader.age_ticks < election_ticks;

        let voters = state.voters().iter().filter_map(|id| leader.peers.get(id));
        voters
            .filter(|peer| is_new || peer.needs_log(&state.log, election_ticks))
            .map(|peer| peer.matched)
            .min()
    }
}
