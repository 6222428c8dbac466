//! For clusters that choose their voters automatically: checks that such a cluster keeps its
//! majority, and that it ends with the right roles.

use std::collections::BTreeSet;

use solder_base::types::NodeId;

use super::Verdict;

/// Checks a change of the voters: if a majority of them was available before, a majority must be
/// available after it. `was_there` tells whether a member had power and a connection to the leader
/// in both directions, at any moment that the leader may still rely on.
pub fn step(
    before: &BTreeSet<NodeId>,
    after: &BTreeSet<NodeId>,
    was_there: impl Fn(NodeId) -> bool,
) -> Verdict {
    let has_majority = |voters: &BTreeSet<NodeId>| {
        voters.iter().filter(|id| was_there(**id)).count() > voters.len() / 2
    };
    match has_majority(before) && !has_majority(after) {
        true => Err(format!("a majority of {before:?} was there, and of {after:?} none is")),
        false => Ok(()),
    }
}

/// The members that a leader reaches, and the connections between them.
pub struct Mesh<'a> {
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    pub are_connected: &'a dyn Fn(NodeId, NodeId) -> bool,
}

impl Mesh<'_> {
    pub fn reaches_voters(&self, id: NodeId, except: Option<NodeId>) -> bool {
        self.voters.iter().all(|voter| Some(*voter) == except || (self.are_connected)(id, *voter))
    }

    /// Tells whether this voter lacks a connection to another voter, while a learner in its place
    /// would lack none.
    pub fn has_better_learner(&self, voter: NodeId) -> bool {
        !self.reaches_voters(voter, None)
            && self.learners.iter().any(|id| self.reaches_voters(*id, Some(voter)))
    }
}

/// The number of members in each role, a while after all boards that can come back have done so.
#[derive(Clone, Copy, Debug)]
pub struct Roles {
    pub voters: usize,
    /// The number of voters that never come back.
    pub lost_voters: usize,
    /// The number of learners that run.
    pub learners: usize,
    pub voters_max: usize,
}

impl Roles {
    pub fn check(self) -> Verdict {
        let Roles { voters, lost_voters, learners, voters_max } = self;
        if voters.is_multiple_of(2) {
            return Err(format!("an even number votes: {self:?}"));
        }
        if voters > voters_max {
            return Err(format!("too many vote: {self:?}"));
        }
        if lost_voters > 0 && learners > 0 {
            return Err(format!("the dead vote where others could: {self:?}"));
        }
        if lost_voters == 0 && learners >= 2 && voters + 2 <= voters_max {
            return Err(format!("two more could vote: {self:?}"));
        }
        Ok(())
    }
}
