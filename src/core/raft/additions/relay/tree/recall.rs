//! *Recalls* a learner: the leader takes it back from its source, and sends the entries itself
//! again. The learner keeps its own subscribers, unless it may be offline.
//!
//! 1. The learner is *held*: it gets no new source for a while.
//! 2. If the source has failed, it is *excluded*: not offered to this learner for longer still.
//! 3. The leader resumes replication, and tells the learner.
//!
//! For example, a learner whose sources fail three times in a row is held for 1, 2 and then 4
//! election timeouts.

use solder_base::types::NodeId;

use super::RelayTree;
use super::learner::Feed;
use crate::additions::relay::{Action, Context};
use crate::state::State;

/// A source that never delivered to a learner is not offered to it again for this many check
/// intervals, unless the source restarts.
const EXCLUDED_CHECKS: u64 = 20;

/// After a source fails, the learner stays with the leader for an election timeout. The time
/// doubles with each consecutive failure, at most this many times.
const DOUBLINGS_MAX: u32 = 6;

/// After a promotion request, the learner stays with the leader for this many election timeouts.
/// That is longer than the request is retried.
const PROMOTION_TIMEOUTS: u64 = 30;

/// Why the leader feeds a learner again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RecallCause {
    /// The learner and its source do not work together.
    Failed,
    /// The learner may be offline.
    Silent,
    /// The learner has reconnected, or is to get a source closer to the leader.
    Moved,
    /// The learner is about to become a voter.
    Promotion,
}

impl RelayTree {
    pub(super) fn recall(&mut self, context: &mut Context<'_>, id: NodeId, cause: RecallCause) {
        let options = &context.state.options;
        let Some(learner) = self.learners.get_mut(&id) else { return };

        let timeouts = if cause == RecallCause::Promotion {
            PROMOTION_TIMEOUTS
        } else {
            1 << learner.failures
        };
        let hold_ticks = timeouts * u64::from(options.election_ticks);
        learner.held_until_tick = learner.held_until_tick.max(self.now_tick + hold_ticks);

        let Some(source) = learner.feed.source() else { return };
        if cause == RecallCause::Failed {
            learner.failures = (learner.failures + 1).min(DOUBLINGS_MAX);
            // If the source had delivered before, the cause may be a brief problem on any member.
            // If the problem lasts, the next offer fails.
            let excluded_ticks = match learner.feed {
                Feed::Offered(_) => EXCLUDED_CHECKS * u64::from(options.relay_check_ticks),
                _ => 2 * hold_ticks,
            };
            learner.excluded.insert(source, self.now_tick + excluded_ticks);
        }

        // A learner that may be offline starts out as silent, so that the next planning round does
        // not consider it healthy unless it has responded.
        let silent_ticks = if cause == RecallCause::Silent { options.election_ticks } else { 0 };
        context.actions.push(Action::Replicate { learner: id, silent_ticks });
        self.assign(context, id, Feed::Direct);
    }

    /// Recalls a member that may be offline, and the learners that it feeds.
    pub(crate) fn recall_with_subscribers(&mut self, context: &mut Context<'_>, id: NodeId) {
        self.recall(context, id, RecallCause::Silent);
        for subscriber in self.find_learners(|learner| learner.feed.source() == Some(id)) {
            self.recall(context, subscriber, RecallCause::Silent);
        }
    }

    /// Returns whether the learner was recalled so recently that the leader may still be probing
    /// its log.
    pub(crate) fn was_just_recalled(&self, state: &State, id: NodeId) -> bool {
        let Some(learner) = self.learners.get(&id) else { return false };

        let was_recalled = learner.number > 0 && learner.feed == Feed::Direct;
        let age_ticks = self.now_tick - learner.sent_tick;
        was_recalled && age_ticks < u64::from(state.options.election_ticks)
    }

    pub(crate) fn on_promotion(&mut self, context: &mut Context<'_>, id: NodeId) {
        self.recall(context, id, RecallCause::Promotion);
    }

    /// The peer may have restarted and forgotten its source, so the leader recalls it.
    pub(crate) fn on_handshake(&mut self, context: &mut Context<'_>, peer: NodeId) {
        self.recall(context, peer, RecallCause::Moved);

        // A restart may also have fixed whatever made it fail as a source.
        for learner in self.learners.values_mut() {
            learner.excluded.remove(&peer);
        }
    }

    /// Handles a source's report that the learner of assignment `number` sends no more requests.
    pub(crate) fn on_silent(&mut self, context: &mut Context<'_>, number: u64, id: NodeId) {
        if self.learners.get(&id).is_some_and(|learner| learner.number == number) {
            self.recall_with_subscribers(context, id);
        }
    }
}
