//! What the leader does about full and hung disks.
//!
//! While a quorum of the voters has free space, the cluster continues without the others, as if
//! they were offline. If not, the leader sends entries to all voters. It then lists the full ones
//! in `needed_despite_full`, and the caller makes the cluster reject puts.
//!
//! The leader keeps its log for a paused voter, up to `lag_bytes_max`. A voter that is further
//! behind needs a copy of the store, for which it may have no space. If the quorum depends on such
//! a voter, the leader rejects all proposals instead of letting them time out.
//!
//! A leader transfers leadership when its disk is nearly full, or when it has rejected proposals
//! for an election timeout, so that one disk does not stop all writes. There are two conditions:
//! - The target has reported free space for an election timeout. Otherwise two boards that are
//!   occasionally short of space would pass leadership back and forth.
//! - There is a quorum without this board, since its disk may be unable to store even a vote.

use std::cmp::Reverse;

use solder_base::types::NodeId;

use super::Disk;
use crate::state::progress::Progress;
use crate::state::{State, quorum};
use crate::{ProgressState, RejectReason};

impl Disk {
    pub(crate) fn on_elected(&mut self) {
        self.no_space_ticks = 0;
        self.quorum_has_space = false;
    }

    pub(crate) fn check_proposal(&self, state: &State) -> Result<(), RejectReason> {
        if self.is_hung {
            return Err(RejectReason::TooManyRequests);
        }
        if let Some(reason) = self.reject_reason {
            // If another voter can take over, return a retryable error.
            let has_successor = successor_with_space(state).is_some();
            return Err(if has_successor { RejectReason::TooManyRequests } else { reason });
        }
        if self.is_blocked(state) {
            return Err(RejectReason::NoSpace);
        }
        Ok(())
    }

    /// Finds out whether the responsive voters with free space form a quorum.
    pub(crate) fn check_quorum_space(&mut self, state: &State) -> bool {
        let has_space = |id| {
            if id == state.id() {
                return self.is_healthy();
            }
            state.has_responded(id) && state.peer(id).is_some_and(|peer| peer.disk.is_healthy())
        };
        self.quorum_has_space = quorum::has_quorum(state.voters(), has_space);
        self.quorum_has_space
    }

    /// Returns the voter to hand over to, at most once per election timeout without space.
    pub(crate) fn tick_leader(&mut self, state: &State) -> Option<NodeId> {
        self.no_space_ticks =
            if self.is_available() { 0 } else { self.no_space_ticks.saturating_add(1) };

        let is_transferring = state.leadership()?.transfer.is_some();
        if self.no_space_ticks < state.options.election_ticks || is_transferring {
            return None;
        }
        self.no_space_ticks = 0;
        successor_with_space(state)
    }

    /// Nothing can be committed until a voter with a full disk has received the store.
    pub(crate) fn is_blocked(&self, state: &State) -> bool {
        if self.quorum_has_space {
            return false;
        }

        let needs_store =
            |peer: &Progress| peer.disk.is_full() && peer.stage == ProgressState::CatchUp;
        let is_stuck = |id| state.peer(id).is_some_and(needs_store);
        let can_ack = |id| id == state.id() || (state.has_responded(id) && !is_stuck(id));
        state.voters().iter().any(|&id| is_stuck(id))
            && !quorum::has_quorum(state.voters(), can_ack)
    }

    pub(crate) fn needed_despite_full(&self, state: &State) -> Vec<NodeId> {
        let own_id = state.id();
        let Some(leader) = state.leadership() else {
            return if self.is_appending_while_full(state) { vec![own_id] } else { Vec::new() };
        };

        // A new leader has to hear from the others first.
        let has_others = state.voters().iter().any(|id| *id != own_id);
        let is_new = leader.age_ticks < state.options.election_ticks;
        if self.quorum_has_space || (is_new && has_others) {
            return Vec::new();
        }

        let is_full = |&id: &NodeId| {
            if id == own_id {
                return self.full.is_some();
            }
            state.peer(id).is_some_and(|peer| peer.disk.is_full())
        };
        state.voters().iter().copied().filter(is_full).collect()
    }
}

/// The most up-to-date of the voters that have had free space for an election timeout. `None` if
/// those voters are not a quorum.
fn successor_with_space(state: &State) -> Option<NodeId> {
    let has_space = |peer: &&Progress| {
        peer.stage == ProgressState::Replicate
            && peer.disk.has_been_available_for(state.options.election_ticks)
    };
    let candidate = |id| state.peer(id).filter(has_space);
    if !quorum::has_quorum(state.voters(), |id| candidate(id).is_some()) {
        return None;
    }

    let ranks = state.voters().iter().filter_map(|&id| Some((candidate(id)?.matched, Reverse(id))));
    let (_, Reverse(best)) = ranks.max()?;
    Some(best)
}
