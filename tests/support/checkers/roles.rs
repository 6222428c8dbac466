//! Checks the decisions of autopilot, which promotes learners and demotes voters automatically.
//!
//! No change may cost the cluster its quorum, and the cluster must end up with a sensible number of
//! voters.
//!
//! A learner is a member that receives the log, but does not vote. A quorum is a majority of the
//! voters. The cluster simulator calls these checks with the true state of its nodes and its
//! network.

use std::collections::BTreeSet;

use solder_base::types::NodeId;

use super::CheckResult;
use super::violation::bail;

/// Checks that if a quorum of the voters was available before a change, one is available after it.
///
/// A member counts as available if it was running and connected to the leader in both directions,
/// recently enough that the leader may still rely on it.
pub fn check_quorum_kept(
    before: &BTreeSet<NodeId>,
    after: &BTreeSet<NodeId>,
    is_available: impl Fn(NodeId) -> bool,
) -> CheckResult {
    let has_quorum = |voters: &BTreeSet<NodeId>| {
        let available = voters.iter().copied().filter(|&id| is_available(id));
        available.count() > voters.len() / 2
    };
    if has_quorum(before) && !has_quorum(after) {
        bail!(QuorumLost, "the voters {before:?} had a quorum available, but {after:?} do not");
    }
    Ok(())
}

/// The members that the leader can reach, and the connections between them.
pub struct Topology<'a> {
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    pub are_connected: &'a dyn Fn(NodeId, NodeId) -> bool,
}

impl Topology<'_> {
    /// Returns whether `id` is connected to every voter other than `except`.
    pub fn reaches_voters(&self, id: NodeId, except: Option<NodeId>) -> bool {
        self.voters.iter().all(|&voter| Some(voter) == except || (self.are_connected)(id, voter))
    }

    /// Returns whether `voter` cannot reach all other voters, but a learner could replace it and
    /// reach them.
    pub fn has_better_learner(&self, voter: NodeId) -> bool {
        !self.reaches_voters(voter, None)
            && self.learners.iter().any(|&learner| self.reaches_voters(learner, Some(voter)))
    }
}

/// The number of members in each role, after the faults have stopped and autopilot has settled.
#[derive(Clone, Copy, Debug)]
pub struct RoleCounts {
    /// All voters, including dead ones.
    pub voters: usize,
    /// Voters that will never run again.
    pub dead_voters: usize,
    /// Running learners.
    pub learners: usize,
    /// The configured limit.
    pub voters_max: usize,
}

impl RoleCounts {
    pub fn check(self) -> CheckResult {
        let RoleCounts { voters, dead_voters, learners, voters_max } = self;
        if voters.is_multiple_of(2) {
            bail!(EvenVoterCount, "{self:?}");
        }
        if voters > voters_max {
            bail!(TooManyVoters, "{self:?}");
        }
        if dead_voters > 0 && learners > 0 {
            bail!(DeadVoterNotReplaced, "{self:?}");
        }
        // Learners are promoted in pairs, to keep the number of voters odd.
        if dead_voters == 0 && learners >= 2 && voters + 2 <= voters_max {
            bail!(TooFewVoters, "{self:?}");
        }
        Ok(())
    }
}
