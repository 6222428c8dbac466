//! Chooses a source for each learner.
//!
//! ```text
//!   depth:        0           1             2
//!   leader --+-- voter --+-- learner --+-- learner
//!            '-- voter   '-- ..        '-- ..
//! ```
//!
//! The *roots* are the sources that the leader feeds itself. Each source has `relay_fanout` slots
//! for subscribers, and the shallowest member with a free slot is the next source.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::NodeId;

use super::RelayTree;
use super::learner::{Feed, Learner};
use crate::state::State;

/// If no other voter can be a source, the leader feeds this many learners, like the followers of a
/// three-node cluster.
const ROOTS: usize = 2;

/// A change to the tree.
pub(super) enum PlanStep {
    /// Ask the learner to get its entries from `source`.
    Offer { learner: NodeId, source: NodeId },
    /// Feed the learner from the leader again, so that a later plan can give it a better source.
    Recall { learner: NodeId },
}

/// A candidate source and its position in the tree. The best candidate sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SourceCandidate {
    depth: usize,
    subscribers: usize,
    id: NodeId,
}

impl RelayTree {
    /// Returns the offers to make now. If there are none, it may instead recall the deepest
    /// learner. `healthy` has the healthy, up-to-date peers that the leader feeds.
    pub(super) fn plan(&self, state: &State, healthy: &BTreeSet<NodeId>) -> Vec<PlanStep> {
        let is_assignable = |learner: &Learner| {
            learner.feed == Feed::Direct && learner.held_until_tick <= self.now_tick
        };
        let mut candidates = self.source_candidates(state, healthy);

        let mut steps = Vec::new();
        for learner in self.find_learners(is_assignable) {
            let is_root = candidates.iter().any(|candidate| candidate.id == learner);
            if is_root || !healthy.contains(&learner) {
                continue;
            }

            let best =
                candidates.iter_mut().filter(|source| self.can_offer(state, source, learner)).min();
            if let Some(source) = best {
                source.subscribers += 1;
                steps.push(PlanStep::Offer { learner, source: source.id });
            }
        }

        if steps.is_empty()
            && let Some(learner) = self.learner_to_move_up(state, &candidates)
        {
            steps.push(PlanStep::Recall { learner });
        }
        steps
    }

    /// Returns whether `source` has a free slot and has not recently failed this learner.
    fn can_offer(&self, state: &State, source: &SourceCandidate, learner: NodeId) -> bool {
        let is_excluded = self.learners[&learner].excluded.contains_key(&source.id);
        source.subscribers < state.options.relay_fanout && !is_excluded
    }

    /// The deepest learner, if a slot closer to the leader is free for it.
    fn learner_to_move_up(&self, state: &State, candidates: &[SourceCandidate]) -> Option<NodeId> {
        // A learner that was just recalled may be about to fill the free slot.
        if self.learners.keys().any(|&id| self.was_just_recalled(state, id)) {
            return None;
        }

        // Roots and their subscribers cannot get any closer.
        let deepest = candidates.last()?;
        if deepest.depth <= 1 {
            return None;
        }

        let best =
            candidates.iter().filter(|source| self.can_offer(state, source, deepest.id)).min()?;
        let new_depth = best.depth + 1;
        if new_depth < deepest.depth { Some(deepest.id) } else { None }
    }

    /// The members that can be sources, shallowest first. Each is connected to a root by working
    /// subscriptions, so a learner that the leader feeds is never offered one of its subscribers.
    fn source_candidates(&self, state: &State, healthy: &BTreeSet<NodeId>) -> Vec<SourceCandidate> {
        let subscribers = self.subscribers();
        let subscribers_of =
            |id: NodeId| subscribers.get(&id).map(Vec::as_slice).unwrap_or_default();
        let candidate =
            |id, depth| SourceCandidate { depth, subscribers: subscribers_of(id).len(), id };

        // The roots are the healthy voters.
        let voters = healthy.iter().filter(|&&id| state.members.is_voter(id));
        let mut candidates: Vec<_> = voters.map(|&id| candidate(id, 0)).collect();

        // Without voters, use the healthy learners that already have the most subscribers.
        if candidates.is_empty() {
            let direct = self.find_learners(|learner| learner.feed == Feed::Direct);
            let learners = direct.into_iter().filter(|id| healthy.contains(id));
            candidates = learners.map(|id| candidate(id, 0)).collect();
            candidates.sort_by_key(|root| Reverse(root.subscribers));
            candidates.truncate(ROOTS);
        }

        // Add the learners below the roots, breadth first. The list is also the queue.
        let mut visited = 0;
        while let Some(&parent) = candidates.get(visited) {
            for &id in subscribers_of(parent.id) {
                if self.is_relayed(id) {
                    candidates.push(candidate(id, parent.depth + 1));
                }
            }
            visited += 1;
        }
        candidates
    }

    /// The learners assigned to each source, including those that it has not delivered to yet.
    fn subscribers(&self) -> BTreeMap<NodeId, Vec<NodeId>> {
        let mut by_source = BTreeMap::<NodeId, Vec<NodeId>>::new();
        for (id, learner) in &self.learners {
            if let Some(source) = learner.feed.source() {
                by_source.entry(source).or_default().push(*id);
            }
        }
        by_source
    }
}
