//! The membership of a cluster: voters, learners and removed members.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::NodeId;

/// The members of a cluster as of one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub voters: BTreeSet<NodeId>,
    /// Learners receive the log, but do not count towards quorum.
    pub learners: BTreeSet<NodeId>,
    /// Ids of former members. They are never used again, because such a board may have voted.
    pub removed: BTreeSet<NodeId>,
}

/// A single-member change (Raft thesis 4.1). Any majority before the change overlaps with any
/// majority after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipChange {
    AddVoter(NodeId),
    AddLearner(NodeId),
    /// A learner becomes a voter.
    Promote(NodeId),
    Remove(NodeId),
    /// A voter becomes a learner. Requires cluster protocol level 2.
    Demote(NodeId),
}

impl Membership {
    pub fn from_voters(ids: impl IntoIterator<Item = NodeId>) -> Membership {
        Membership { voters: ids.into_iter().collect(), ..Membership::default() }
    }

    /// True if no members are known: the board does not know its cluster yet.
    pub fn is_unknown(&self) -> bool {
        self.voters.is_empty()
    }

    pub fn contains(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }

    /// All members, voters and learners, in the order of their ids.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.voters.union(&self.learners).copied()
    }

    /// The quorum size: a majority of the voters.
    pub fn quorum_size(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Returns the membership after `change`, or `None` if the change is invalid. A change is
    /// invalid if it adds an existing or removed member, names an unknown member or one with the
    /// wrong role, or leaves no voter.
    pub fn with_change(&self, change: MembershipChange) -> Option<Membership> {
        if !self.can_apply(change) {
            return None;
        }

        let mut next = self.clone();
        next.apply(change);
        if next.voters.is_empty() {
            return None;
        }
        Some(next)
    }

    /// Returns whether the member's current role allows the change.
    fn can_apply(&self, change: MembershipChange) -> bool {
        let id = change.node();
        let is_voter = self.voters.contains(&id);
        let is_learner = self.learners.contains(&id);

        match change {
            MembershipChange::AddVoter(_) | MembershipChange::AddLearner(_) => self.is_new(id),
            MembershipChange::Promote(_) => is_learner && !is_voter,
            MembershipChange::Demote(_) => is_voter && !is_learner,
            MembershipChange::Remove(_) => (is_voter || is_learner) && !self.removed.contains(&id),
        }
    }

    fn apply(&mut self, change: MembershipChange) {
        match change {
            MembershipChange::AddVoter(id) | MembershipChange::Promote(id) => {
                self.learners.remove(&id);
                self.voters.insert(id);
            }
            MembershipChange::AddLearner(id) | MembershipChange::Demote(id) => {
                self.voters.remove(&id);
                self.learners.insert(id);
            }
            MembershipChange::Remove(id) => {
                let was_learner = self.learners.remove(&id);
                if !was_learner {
                    self.voters.remove(&id);
                }
                self.removed.insert(id);
            }
        }
    }

    /// Returns whether a new member may have this id. 0 is reserved.
    fn is_new(&self, id: NodeId) -> bool {
        id != NodeId(0) && !self.contains(id) && !self.removed.contains(&id)
    }
}

impl MembershipChange {
    /// The member that changes.
    pub fn node(self) -> NodeId {
        match self {
            Self::AddVoter(id)
            | Self::AddLearner(id)
            | Self::Promote(id)
            | Self::Remove(id)
            | Self::Demote(id) => id,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MembershipChange::{AddLearner, AddVoter, Demote, Promote, Remove};
    use super::*;

    #[test]
    fn a_removed_id_is_never_used_again() {
        let initial = Membership::from_voters([NodeId(1)]);
        let added = initial.with_change(AddLearner(NodeId(2))).expect("a new id");

        let removed = added.with_change(Remove(NodeId(2))).expect("a member");

        assert_eq!(removed.with_change(AddLearner(NodeId(2))), None);
        assert_eq!(removed.with_change(AddVoter(NodeId(2))), None);
    }

    #[test]
    fn the_last_voter_cannot_be_removed() {
        let membership = Membership::from_voters([NodeId(1)]);
        assert_eq!(membership.with_change(Remove(NodeId(1))), None);
    }

    #[test]
    fn a_demoted_voter_is_a_learner() {
        let initial = Membership::from_voters([NodeId(1), NodeId(2)]);

        let demoted = initial.with_change(Demote(NodeId(2))).expect("a voter");

        assert_eq!(demoted.learners, [NodeId(2)].into());
        assert_eq!(demoted.with_change(Demote(NodeId(2))), None, "a learner");
        assert_eq!(demoted.with_change(Demote(NodeId(1))), None, "the last voter");
        assert_eq!(demoted.with_change(Promote(NodeId(2))), Some(initial));
    }

    #[test]
    fn only_a_learner_is_promoted() {
        let membership = Membership::from_voters([NodeId(1)]);
        assert_eq!(membership.with_change(Promote(NodeId(1))), None);
        assert_eq!(membership.with_change(Promote(NodeId(2))), None);
    }
}
