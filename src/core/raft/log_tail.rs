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

use super::log::TailPin;
use super::node::RoleState;
use super::{Node, Options};

/// Two samples of the applied index, taken one election timeout apart. A follower does not know how
/// far the other voters are, so it uses its own recent position as an estimate.
#[derive(Debug, Default)]
pub(super) struct AppliedSamples {
    /// Between one and two timeouts old.
    older: Index,
    newer: Index,
    newer_age_ticks: u32,
}

impl Node {
    /// Samples the applied index once per election timeout, and trims the log.
    pub(super) fn tick_log_tail(&mut self) {
        let samples = &mut self.follower.applied_samples;
        samples.newer_age_ticks += 1;

        if samples.newer_age_ticks >= self.options.election_ticks {
            *samples = AppliedSamples {
                older: samples.newer,
                newer: self.log.applied(),
                newer_age_ticks: 0,
            };
            self.trim_log();
        }
    }

    /// Drops old entries from memory.
    pub(super) fn trim_log(&mut self) {
        let Options { tail_bytes_max, lag_bytes_max, .. } = self.options;
        let pins = [
            TailPin { after: self.pinned_index(), extra_bytes: tail_bytes_max },
            TailPin { after: self.lagging_index(), extra_bytes: lag_bytes_max },
        ];
        self.log.trim(tail_bytes_max, &pins);
    }

    /// On a leader, where a peer will continue after its copy of the store. On other members, the
    /// position of the slowest learner to which this member relays entries.
    fn pinned_index(&self) -> Option<Index> {
        match &self.state {
            RoleState::Leader(leader) => leader.peers.values().filter_map(|peer| peer.pinned).min(),
            RoleState::Follower | RoleState::Candidate(_) => self.oldest_relayed(),
        }
    }

    /// On a leader, the position of the slowest voter that still needs the log. On other voters,
    /// the applied index of one to two election timeouts ago.
    fn lagging_index(&self) -> Option<Index> {
        let RoleState::Leader(leader) = &self.state else {
            // A voter may become the leader at any moment, and then needs recent entries for a
            // slower voter.
            if self.members.is_voter(self.options.id) {
                return Some(self.follower.applied_samples.older);
            }
            return None;
        };

        // A new leader does not know yet what the voters need.
        let election_ticks = self.options.election_ticks;
        let is_new = leader.age_ticks < election_ticks;

        let voters = self.members.latest().voters.iter().filter_map(|id| leader.peers.get(id));
        voters
            .filter(|peer| is_new || peer.needs_log(&self.log, election_ticks))
            .map(|peer| peer.matched)
            .min()
    }
}
