//! Chooses a source for each learner, on the leader. `tree` carries out the plan.
//!
//! ```text
//!   depth:        0           1             2
//!   leader --+-- voter --+-- learner --+-- learner
//!            '-- voter   '-- ..        '-- ..
//! ```
//!
//! A learner's *source* is the member that *feeds* it, by sending it committed entries, and the
//! learner is a *subscriber* of that source. The *roots* are the sources that the leader feeds
//! itself. Each source has `relay_fanout` slots for subscribers, and the shallowest member with a
//! free slot is the next source.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use solder_base::types::NodeId;

use super::{Node, RelayTree};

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

impl Node {
    /// Returns the offers to make now. If there are none, it may instead recall the deepest
    /// learner. `healthy` has the healthy, up-to-date peers that the leader feeds.
    pub(super) fn plan_assignments(&self, healthy: &BTreeSet<NodeId>) -> Vec<PlanStep> {
        let Some(leader) = self.state.as_leader() else { return Vec::new() };
        let tree = &leader.tree;
        let mut candidates = self.source_candidates(tree, healthy);

        let mut steps = Vec::new();
        for learner in tree.assignable_learners() {
            let is_root = candidates.iter().any(|candidate| candidate.id == learner);
            if is_root || !healthy.contains(&learner) {
                continue;
            }

            let best =
                candidates.iter_mut().filter(|source| self.can_offer(tree, source, learner)).min();
            if let Some(source) = best {
                source.subscribers += 1;
                steps.push(PlanStep::Offer { learner, source: source.id });
            }
        }

        if steps.is_empty()
            && let Some(learner) = self.learner_to_move_up(tree, &candidates)
        {
            steps.push(PlanStep::Recall { learner });
        }
        steps
    }

    /// Returns whether `source` has a free slot and has not recently failed this learner.
    fn can_offer(&self, tree: &RelayTree, source: &SourceCandidate, learner: NodeId) -> bool {
        source.subscribers < self.options.relay_fanout && !tree.is_excluded(learner, source.id)
    }

    /// The deepest learner, if a slot closer to the leader is free for it.
    fn learner_to_move_up(
        &self,
        tree: &RelayTree,
        candidates: &[SourceCandidate],
    ) -> Option<NodeId> {
        // A learner that was just recalled may be about to fill the free slot.
        if tree.learner_ids().any(|id| self.was_just_recalled(id)) {
            return None;
        }

        // Roots and their subscribers cannot get any closer.
        let deepest = candidates.last()?;
        if deepest.depth <= 1 {
            return None;
        }

        let best =
            candidates.iter().filter(|source| self.can_offer(tree, source, deepest.id)).min()?;
        let new_depth = best.depth + 1;
        if new_depth < deepest.depth { Some(deepest.id) } else { None }
    }

    /// The members that can be sources, shallowest first. Each is connected to a root by working
    /// subscriptions, so a learner that the leader feeds is never offered one of its subscribers.
    fn source_candidates(
        &self,
        tree: &RelayTree,
        healthy: &BTreeSet<NodeId>,
    ) -> Vec<SourceCandidate> {
        let subscribers = tree.subscribers();
        let subscribers_of =
            |id: NodeId| subscribers.get(&id).map(Vec::as_slice).unwrap_or_default();
        let candidate =
            |id, depth| SourceCandidate { depth, subscribers: subscribers_of(id).len(), id };

        // The roots are the healthy voters.
        let voters = healthy.iter().filter(|&&id| self.members.is_voter(id));
        let mut candidates: Vec<_> = voters.map(|&id| candidate(id, 0)).collect();

        // Without voters, use the healthy learners that already have the most subscribers.
        if candidates.is_empty() {
            let learners = tree.direct_learners().into_iter().filter(|id| healthy.contains(id));
            candidates = learners.map(|id| candidate(id, 0)).collect();
            candidates.sort_by_key(|root| Reverse(root.subscribers));
            candidates.truncate(ROOTS);
        }

        // Add the learners below the roots, breadth first. The list is also the queue.
        let mut visited = 0;
        while let Some(&parent) = candidates.get(visited) {
            for &id in subscribers_of(parent.id) {
                if tree.is_relayed(id) {
                    candidates.push(candidate(id, parent.depth + 1));
                }
            }
            visited += 1;
        }
        candidates
    }
}
