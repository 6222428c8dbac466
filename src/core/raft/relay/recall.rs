//! *Recalls* a learner: the leader takes it back from its *source*, the member that relayed entries
//! to it, and sends the entries itself again. The learner keeps its own *subscribers*, the learners
//! to which it relays, unless it may be offline.
//!
//! 1. The learner is *held*: it gets no new source for a while.
//! 2. If the source has failed, it is *excluded*: not offered to this learner for longer still.
//! 3. The leader resumes replication, and tells the learner.
//!
//! For example, a learner whose sources fail three times in a row is held for 1, 2 and then 4
//! election timeouts.

use solder_base::types::NodeId;

use super::Node;
use super::learners::{Feed, Learner};
use crate::node::RoleState;
use crate::progress::Progress;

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

impl Node {
    /// Takes a learner back from its source, so that the leader sends it entries directly again.
    pub(super) fn recall(&mut self, id: NodeId, cause: RecallCause) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let now_tick = leader.tree.now_tick;
        let Some(learner) = leader.tree.learners.get_mut(&id) else { return };

        let timeouts = if cause == RecallCause::Promotion {
            PROMOTION_TIMEOUTS
        } else {
            1 << learner.failures
        };
        let hold_ticks = timeouts * u64::from(self.options.election_ticks);
        learner.held_until_tick = learner.held_until_tick.max(now_tick + hold_ticks);

        let Some(source) = learner.feed.source() else { return };
        if cause == RecallCause::Failed {
            learner.failures = (learner.failures + 1).min(DOUBLINGS_MAX);
            // If the source had delivered before, the cause may be a brief problem on any member.
            // If the problem lasts, the next offer fails.
            let excluded_ticks = match learner.feed {
                Feed::Offered(_) => EXCLUDED_CHECKS * u64::from(self.options.relay_check_ticks),
                _ => 2 * hold_ticks,
            };
            learner.excluded.insert(source, now_tick + excluded_ticks);
        }

        self.resume_replication(id, cause);
        self.assign(id, Feed::Direct);
    }

    /// Puts a recalled learner back among the peers to which the leader sends entries.
    fn resume_replication(&mut self, id: NodeId, cause: RecallCause) {
        let RoleState::Leader(leader) = &mut self.state else { return };

        // A learner that may be offline starts out as silent, so that the next planning round does
        // not consider it healthy unless it has responded.
        let silent_ticks =
            if cause == RecallCause::Silent { self.options.election_ticks } else { 0 };
        let mut progress = Progress::new(self.log.last().index.next());
        progress.silent_ticks = Some(silent_ticks);

        // A learner that was only offered a source still has its progress.
        leader.peers.entry(id).or_insert(progress);
    }

    /// Recalls a member that may be offline, and the learners that it feeds.
    pub(super) fn recall_with_subscribers(&mut self, id: NodeId) {
        self.recall(id, RecallCause::Silent);
        for subscriber in self.find_learners(|learner| learner.feed.source() == Some(id)) {
            self.recall(subscriber, RecallCause::Silent);
        }
    }

    /// Returns whether the learner was recalled so recently that the leader may still be probing
    /// its log.
    pub(super) fn was_just_recalled(&self, id: NodeId) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        let Some(learner) = leader.tree.learners.get(&id) else { return false };

        let was_recalled = learner.number > 0 && learner.feed == Feed::Direct;
        let age_ticks = leader.tree.now_tick - learner.sent_tick;
        was_recalled && age_ticks < u64::from(self.options.election_ticks)
    }
}

// Events that cause a recall.
impl Node {
    /// Leader: recalls a learner from its source, because it must acknowledge entries directly to
    /// the leader before it can become a voter. Returns false if it has not had time to do so yet.
    pub(crate) fn prepare_promotion(&mut self, id: NodeId) -> bool {
        self.recall(id, RecallCause::Promotion);
        self.is_caught_up(id) || !self.was_just_recalled(id)
    }

    /// Handles a peer's handshake. The peer may have restarted and forgotten its source, so the
    /// leader recalls it.
    pub(crate) fn tree_on_handshake(&mut self, peer: NodeId) {
        self.recall(peer, RecallCause::Moved);

        // A restart may also have fixed whatever made it fail as a source.
        if let RoleState::Leader(leader) = &mut self.state {
            for learner in leader.tree.learners.values_mut() {
                learner.excluded.remove(&peer);
            }
        }
    }

    /// Handles a source's report that the learner of assignment `number` sends no more requests.
    pub(super) fn on_silent(&mut self, number: u64, id: NodeId) {
        if self.learner(id).is_some_and(|learner| learner.number == number) {
            self.recall_with_subscribers(id);
        }
    }

    fn learner(&self, id: NodeId) -> Option<&Learner> {
        self.state.as_leader()?.tree.learners.get(&id)
    }
}
