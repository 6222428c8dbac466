//! Lets a member campaign that normally does not, if no other member can be elected. It still needs
//! a quorum's votes, and so has every committed entry. Once elected, it hands leadership over.

use crate::state::State;

/// A learner campaigns after it has rejected this many candidates without hearing from a leader.
/// Ordinary elections end sooner.
const REJECTIONS_BEFORE_CAMPAIGN: u32 = 8;

/// The other voters get this many election timeouts to elect a leader with a usable store.
const TIMEOUTS_BEFORE_CAMPAIGN: u32 = 3;

/// What has happened since this member last heard from a leader.
#[derive(Debug, Default)]
pub(crate) struct LastResort {
    /// Pre-votes that were rejected because the candidate's log was shorter.
    rejected_candidates: u32,
    timeouts: u32,
}

impl LastResort {
    pub(crate) fn on_leader_found(&mut self) {
        *self = LastResort::default();
    }

    pub(crate) fn on_shorter_log_rejected(&mut self) {
        self.rejected_candidates = self.rejected_candidates.saturating_add(1);
    }

    pub(super) fn on_timeout(&mut self) {
        self.timeouts = self.timeouts.saturating_add(1);
    }

    /// Returns whether this learner's newer log keeps candidates from being elected.
    ///
    /// For example, voter A has an uncommitted entry that promotes learner L, so A needs L's vote.
    /// A later leader, now offline, replaced that entry on L. L rejects A, whose log is older, and
    /// A rejects the other voters, whose logs are older still. Only L can win.
    pub(crate) fn is_blocking_election(&self, state: &State) -> bool {
        self.rejected_candidates >= REJECTIONS_BEFORE_CAMPAIGN
            && state.members.latest().contains(state.id())
    }

    /// Returns whether this member should campaign without a usable store (see `disk`).
    pub(crate) fn is_caretaker_needed(&self, state: &State) -> bool {
        if state.is_sole_voter() {
            return !state.members.latest().learners.is_empty();
        }
        self.timeouts >= TIMEOUTS_BEFORE_CAMPAIGN
    }
}
