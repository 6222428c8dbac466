//! Speeds up the first election after startup.
//!
//! The election timeout gives an existing leader time to make contact. When all boards have just
//! powered on, there is no leader to wait for. So if a node is connected to a quorum and has not
//! heard of a leader or candidate, it campaigns early. The nodes take turns.
//!
//! Wrong, late or missing connection reports are harmless. They only make a node request pre-votes
//! earlier, and nodes that hear from a leader ignore those. This phase ends once any member has led
//! or campaigned. After that, new connections have no effect, because an unstable link must not
//! cause elections.

use std::collections::BTreeSet;

use solder_base::types::NodeId;

use crate::state::{State, quorum};

/// The time that each voter gets for an early campaign before the next voter starts its own.
const TURN_TICKS: u32 = 2;

#[derive(Debug, Default)]
pub(crate) struct EarlyCampaign {
    connected_voters: BTreeSet<NodeId>,
    /// A member has led or campaigned since this one started.
    has_ended: bool,
}

impl EarlyCampaign {
    /// Returns whether the peer counts towards an early campaign.
    pub(crate) fn on_connected(&mut self, state: &State, id: NodeId) -> bool {
        let counts = !self.has_ended && id != state.id() && state.members.is_voter(id);
        if counts {
            self.connected_voters.insert(id);
        }
        counts
    }

    pub(super) fn on_disconnected(&mut self, id: NodeId) {
        self.connected_voters.remove(&id);
    }

    /// Returns whether a majority is connected and has no leader yet.
    pub(crate) fn has_quorum(&self, state: &State) -> bool {
        let is_connected = |voter| voter == state.id() || self.connected_voters.contains(&voter);
        !self.has_ended && quorum::has_quorum(state.voters(), is_connected)
    }

    pub(crate) fn end(&mut self) {
        self.has_ended = true;
    }
}

/// The shortened election timeout, at startup or after the leader has exited. The voters that
/// `can_win` take turns in ID order, far enough apart for one election. If all campaigned
/// simultaneously, each would vote for itself.
pub(crate) fn turn_timeout_ticks(state: &State, can_win: impl Fn(NodeId) -> bool) -> u32 {
    let earlier_voters = state.voters().range(..state.id());
    let turns_before = earlier_voters.filter(|&&voter| can_win(voter)).count() as u32;

    let turn_starts_in = 1 + turns_before.saturating_mul(TURN_TICKS);
    let wait_ticks = turn_starts_in.min(state.options.election_ticks);
    state.timeout_ticks.min(state.elapsed_ticks.saturating_add(wait_ticks))
}
