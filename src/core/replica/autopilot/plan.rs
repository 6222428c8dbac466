//! Chooses the next membership change, if any. `candidates` chooses the member that it applies to.
//!
//! The aim is an odd number of voters, up to `voters_max`, that are all connected to each other.
//! Raft changes one voter at a time, and the planner keeps no state between changes. So each goal
//! takes two steps, and the even number of voters in between triggers the second:
//!
//! ```text
//!   grow:      3 voters --promote--> 4 --promote--> 5
//!   replace:   3 voters --demote---> 2 --promote--> 3
//! ```
//!
//! The first step waits until the learners for both steps are ready. They must be *eligible*
//! (reachable and caught up for long enough), and have the CA key, with which voters admit boards.
//!
//! A voter is replaced if, for `replace_after`, it has been unreachable (*dead*) or has lacked a
//! connection to another voter (*disconnected*).

use std::time::Duration;

use solder_base::types::{Bug, NodeId};

use super::{AutopilotSettings, MemberState, MembershipStep, explain, round_down_to_odd};

/// How long two voters remain if no learner could become the third. The loss of either stops the
/// cluster, and no change is possible then. The wait lets a board that is about to join arrive.
const TWO_VOTERS_WAIT: Duration = Duration::from_secs(20);

/// The members as the leader sees them now.
pub(super) struct Planner<'a> {
    pub(super) settings: &'a AutopilotSettings,
    pub(super) leader: NodeId,
    /// In the order of their ids.
    pub(super) members: &'a [MemberState],
    /// How long the number of voters has been even.
    pub(super) even_for: Duration,
}

impl Planner<'_> {
    /// The next change with its reason. `None` if it could not be committed, or if no majority
    /// would be reachable after it.
    pub(super) fn step(&self) -> Option<(MembershipStep, String)> {
        let leader_votes = self.voter(self.leader).is_some();
        if !leader_votes || !self.has_quorum() {
            return None;
        }

        let step = self.next_step()?;
        if !self.is_safe(step) {
            return None;
        }

        let step = self.inject_bug(step);
        Some((step, explain::step_reason(self, step)))
    }

    /// Picks the first that applies:
    ///
    /// 1. Remove a member whose board has lost its data and rejoined as a new member.
    /// 2. Demote a voter if there are more than allowed.
    /// 3. Make an even number of voters odd, or replace or add voters if the number is odd.
    fn next_step(&self) -> Option<MembershipStep> {
        if let Some(member) = self.members.iter().find(|member| member.rejoined_as.is_some()) {
            return Some(MembershipStep::Remove(member.id));
        }

        let voters = self.voters().count();
        if voters > self.voters_max() {
            self.voter_to_demote(self.voters()).map(MembershipStep::Demote)
        } else if voters.is_multiple_of(2) {
            self.step_for_even(voters)
        } else {
            self.step_for_odd(voters)
        }
    }

    /// The step for an odd number of voters. A dead or disconnected voter is demoted once its
    /// replacement is ready, and `step_for_even` then promotes the replacement. Otherwise the
    /// cluster grows by two if it should and all voters are reachable.
    fn step_for_odd(&self, voters: usize) -> Option<MembershipStep> {
        // If two learners are promoted in a row, both must be ready: the second must follow soon.
        let next = self.next_voters();
        let is_ready = !next.is_empty() && next.iter().all(|member| member.has_ca_key);
        if !is_ready {
            return None;
        }

        if let Some(replaced) = self.voter_to_replace() {
            return Some(MembershipStep::Demote(replaced));
        }

        let all_reachable = self.reachable_voter_count() == voters;
        let should_grow = self.target_voters() > voters && all_reachable;
        if should_grow { promote_first(&next) } else { None }
    }

    /// The step for an even number of voters: promote a learner, or else demote a voter. The
    /// demotion waits, to give a learner time to become eligible.
    fn step_for_even(&self, voters: usize) -> Option<MembershipStep> {
        if self.target_voters() > voters && self.may_promote() {
            return promote_first(&self.next_voters());
        }

        let is_pair = voters == 2 && self.learners().all(|learner| learner.is_permanent_learner);
        let is_due = self.even_for >= self.settings.replace_after
            || (is_pair && self.even_for >= TWO_VOTERS_WAIT)
            || self.dead_voters().next().is_some();
        if !is_due {
            return None;
        }
        self.voter_to_demote(self.voters()).map(MembershipStep::Demote)
    }

    /// Returns whether a majority of the voters is still reachable and working after the step.
    fn is_safe(&self, step: MembershipStep) -> bool {
        let votes_afterwards = |member: &MemberState| match step {
            MembershipStep::Promote(id) => member.is_voter || member.id == id,
            MembershipStep::Demote(id) | MembershipStep::Remove(id) => {
                member.is_voter && member.id != id
            }
        };
        let voters = || self.members.iter().filter(|member| votes_afterwards(member));

        let reachable = voters().filter(|voter| voter.is_reachable()).count();
        is_majority(reachable, voters().count()) && self.keeps_working_quorum(step)
    }

    /// Allows the demotion of a reachable voter only if a majority of the remaining voters has
    /// caught up. A voter whose link works in only one direction counts as reachable, but
    /// acknowledges nothing.
    fn keeps_working_quorum(&self, step: MembershipStep) -> bool {
        let MembershipStep::Demote(id) = step else { return true };
        if self.voter(id).is_some_and(|voter| !voter.is_reachable()) {
            return true;
        }

        let remaining = || self.voters().filter(|voter| voter.id != id);
        let caught_up = remaining().filter(|voter| voter.is_caught_up).count();
        is_majority(caught_up, remaining().count())
    }

    /// Returns the step unchanged, unless a deliberate bug is switched on.
    fn inject_bug(&self, step: MembershipStep) -> MembershipStep {
        let is_demotion = matches!(step, MembershipStep::Demote(_));
        if !is_demotion || !self.settings.bugs.has(Bug::DemoteReachableVoter) {
            return step;
        }

        match self.voters().find(|voter| voter.id != self.leader && voter.is_reachable()) {
            Some(voter) => MembershipStep::Demote(voter.id),
            None => step,
        }
    }
}

// Facts about the current members.
impl<'a> Planner<'a> {
    /// How many members should vote, given those that are alive or eligible.
    pub(super) fn target_voters(&self) -> usize {
        let alive = self.voters().count() - self.dead_voters().count();
        let available = alive + self.eligible_learners().count();
        round_down_to_odd(available.min(self.voters_max()))
    }

    /// Returns whether another voter is wanted, if only to replace a dead or disconnected voter.
    pub(super) fn wants_voters(&self) -> bool {
        self.target_voters() > self.voters().count()
            || self.dead_voters().next().is_some()
            || self.disconnected_voters().next().is_some()
    }

    /// The largest number of voters, rounded down to an odd number.
    pub(super) fn voters_max(&self) -> usize {
        round_down_to_odd(self.settings.voters_max)
    }

    /// Returns whether the reachable voters are a majority.
    pub(super) fn has_quorum(&self) -> bool {
        is_majority(self.reachable_voter_count(), self.voters().count())
    }

    /// Returns whether the other voters could elect a new leader if this one fails. One of them
    /// must reach a quorum.
    /// Only missing links count here: a voter that is unreachable now still counts as a vote.
    pub(super) fn survives_leader_loss(&self) -> bool {
        let voters = self.voters().count();
        let survivors = voters - 1;

        let mut others = self.voters().filter(|voter| voter.id != self.leader);
        others.any(|voter| {
            let missing_votes = self.missing_links(voter, Some(self.leader));
            is_majority(survivors - missing_votes, voters)
        })
    }

    /// How many reachable voters have no connection to this member. The voter `except` is not
    /// counted.
    pub(super) fn missing_links(&self, member: &MemberState, except: Option<NodeId>) -> usize {
        self.voters()
            .filter(|voter| voter.is_reachable() && Some(voter.id) != except)
            .filter(|voter| member.lacks_link_to(voter))
            .count()
    }

    fn reachable_voter_count(&self) -> usize {
        self.voters().filter(|voter| voter.is_reachable()).count()
    }

    pub(super) fn member(&self, id: NodeId) -> Option<&'a MemberState> {
        self.members.iter().find(|member| member.id == id)
    }

    fn voter(&self, id: NodeId) -> Option<&'a MemberState> {
        self.voters().find(|voter| voter.id == id)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &'a MemberState> {
        self.members.iter().filter(|member| member.is_voter)
    }

    pub(super) fn learners(&self) -> impl Iterator<Item = &'a MemberState> {
        self.members.iter().filter(|member| !member.is_voter)
    }
}

/// Promotes the first of these learners, once it has the CA key.
fn promote_first(learners: &[&MemberState]) -> Option<MembershipStep> {
    match learners.first() {
        Some(learner) if learner.has_ca_key => Some(MembershipStep::Promote(learner.id)),
        _ => None,
    }
}

fn is_majority(count: usize, voters: usize) -> bool {
    count > voters / 2
}
