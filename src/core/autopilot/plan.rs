//! Chooses the next membership change, if any.
//!
//! The aim is an odd number of voters, up to `voters_max`, that could elect a new leader if this one fails.
//!
//! - A voter is *dead* once it has been unreachable for `replace_after`.
//! - A learner is *eligible* once it has been reachable and caught up for `stabilization`, unless it is a *replica*,
//!   which never votes.
//! - A learner is *tested* once it has tried its connections to the voters and to the other candidates.
//! - A learner needs the *CA key* before it is promoted, because voters use it to admit new boards.
//!
//! `step` is the entry point: `next_step` picks a change, and `is_safe` may veto it.

use std::{cmp::Reverse, time::Duration};

use solder_base::types::{Bug, NodeId};

use super::{AutopilotSettings, MemberState, MembershipStep, explain, round_down_to_odd};

/// How many learners test their connections at a time. Each connects to the voters and to the other tested learners, so
/// the limit keeps these extra connections few, even in a cluster of a hundred boards.
const TESTED_MAX: usize = 6;

/// The members as the leader sees them now.
pub(super) struct Planner<'a> {
    pub(super) settings: &'a AutopilotSettings,
    pub(super) leader: NodeId,
    /// In the order of their ids.
    pub(super) members: &'a [MemberState],
    /// How long the number of voters has been even.
    pub(super) even_for: Duration,
}

impl<'a> Planner<'a> {
    pub(super) fn voters(&self) -> impl Iterator<Item = &'a MemberState> {
        self.members.iter().filter(|member| member.is_voter)
    }

    fn learners(&self) -> impl Iterator<Item = &'a MemberState> {
        self.members.iter().filter(|member| !member.is_voter)
    }

    /// The largest number of voters, rounded down to an odd number.
    pub(super) fn voters_max(&self) -> usize {
        round_down_to_odd(self.settings.voters_max)
    }

    /// The voter has been unreachable for as long as the settings allow.
    pub(super) fn is_dead(&self, member: &MemberState) -> bool {
        member.unreachable_for.is_some_and(|time| time >= self.settings.replace_after)
    }

    /// Returns whether the member is a learner that is eligible for promotion.
    pub(super) fn is_eligible(&self, member: &MemberState) -> bool {
        let is_stable = member.stable_for.is_some_and(|time| time >= self.settings.stabilization);
        !member.is_voter && !member.is_replica && is_stable
    }

    fn eligible(&self) -> impl Iterator<Item = &'a MemberState> {
        self.learners().filter(|member| self.is_eligible(member))
    }

    /// Tells whether another voter is wanted, if only to replace a dead one.
    fn wants_voters(&self) -> bool {
        self.target_voters() > self.voters().count() || self.dead().next().is_some()
    }

    /// The eligible learners, best first: those that reach the other members, then those that have the CA key, then
    /// those that have been eligible for longest.
    fn preferred(&self) -> Vec<&'a MemberState> {
        let mut eligible: Vec<&MemberState> = self.eligible().collect();
        eligible.sort_by_key(|member| {
            (member.unreachable_peers.len(), !member.has_ca_key, Reverse(member.stable_for), member.id)
        });
        eligible
    }

    /// The learners that must test whether they reach the others, because they may vote soon.
    pub(super) fn to_test(&self) -> Vec<NodeId> {
        let wanted = if self.wants_voters() { TESTED_MAX } else { 0 };
        self.preferred().iter().take(wanted).map(|member| member.id).collect()
    }

    /// Some learners have not finished their test.
    fn is_testing(&self) -> bool {
        self.wants_voters() && self.preferred().iter().take(TESTED_MAX).any(|member| !member.is_tested)
    }

    /// The learners to promote next: one if that makes the number odd or replaces a dead voter, otherwise two. The
    /// resulting voters must be able to survive the loss of this leader. Empty if no voters are needed or none qualify.
    fn next_voters(&self) -> Vec<&'a MemberState> {
        if !self.wants_voters() {
            return Vec::new();
        }
        let replaced = self.longest_dead();
        let voters: Vec<&MemberState> = self.voters().filter(|voter| Some(voter.id) != replaced).collect();
        let tested: Vec<_> = self.preferred().into_iter().filter(|member| member.is_tested).collect();
        let survives = |more: &[&'a MemberState]| self.survives_leader_loss(&[&voters, more].concat());
        if voters.len().is_multiple_of(2) {
            return tested.iter().find(|one| survives(&[one])).map(|one| vec![*one]).unwrap_or_default();
        }
        // Members that cannot report a test all count as tested, so this list can be long. The first few pairs are
        // enough.
        let pairs = tested.iter().enumerate().flat_map(|(position, one)| {
            tested[position + 1..].iter().take(TESTED_MAX).map(|other| vec![*one, *other])
        });
        pairs.take(TESTED_MAX * TESTED_MAX).find(|pair| survives(pair)).unwrap_or_default()
    }

    /// Returns whether these voters could elect a new leader if this one fails. One of them must reach a quorum.
    pub(super) fn survives_leader_loss(&self, voters: &[&MemberState]) -> bool {
        let others: Vec<&&MemberState> = voters.iter().filter(|voter| voter.id != self.leader).collect();
        let reachable = |one: &MemberState| {
            others.iter().filter(|other| !one.unreachable_peers.contains(&other.id)).count()
        };
        others.iter().any(|one| reachable(one) > voters.len() / 2)
    }

    /// Returns whether the learner is eligible, but reaches too few members to be useful if this leader fails.
    pub(super) fn is_isolated(&self, member: &MemberState) -> bool {
        let is_next = || self.next_voters().iter().any(|next| next.id == member.id);
        self.is_eligible(member) && member.is_tested && !member.unreachable_peers.is_empty() && !is_next()
    }

    /// The next voters that have no CA key yet, best first.
    pub(super) fn need_ca_key(&self) -> Vec<NodeId> {
        self.next_voters().iter().filter(|member| !member.has_ca_key).map(|member| member.id).collect()
    }

    fn dead(&self) -> impl Iterator<Item = &'a MemberState> {
        self.voters().filter(|member| self.is_dead(member))
    }

    /// How many members should vote, given those that are alive or eligible.
    pub(super) fn target_voters(&self) -> usize {
        let alive = self.voters().count() - self.dead().count();
        round_down_to_odd(self.voters_max().min(alive + self.eligible().count()))
    }

    /// Tells whether the reachable voters are a majority.
    pub(super) fn has_quorum(&self) -> bool {
        self.reachable() > self.voters().count() / 2
    }

    fn reachable(&self) -> usize {
        self.voters().filter(|voter| voter.unreachable_for.is_none()).count()
    }

    /// The next change with its reason. `None` if it could not be committed, or if no majority would be reachable after
    /// it.
    pub(super) fn step(&self) -> Option<(MembershipStep, String)> {
        let leads = self.voters().any(|voter| voter.id == self.leader);
        let step = if leads && self.has_quorum() { self.next_step() } else { None };
        let step = step.filter(|step| self.is_safe(*step)).map(|step| self.inject_bug(step));
        step.map(|step| (step, explain::step_reason(self, step)))
    }

    /// Returns the step unchanged, unless a deliberate bug is switched on.
    fn inject_bug(&self, step: MembershipStep) -> MembershipStep {
        let is_other = |voter: &&MemberState| voter.id != self.leader && voter.unreachable_for.is_none();
        let has_bug = self.settings.bugs.has(Bug::DemoteReachableVoter);
        match (step, self.voters().find(is_other)) {
            (MembershipStep::Demote(_), Some(living)) if has_bug => MembershipStep::Demote(living.id),
            _ => step,
        }
    }

    /// Returns whether a majority of the voters is still reachable and working after the step.
    fn is_safe(&self, step: MembershipStep) -> bool {
        let (voters, reachable) = (self.voters().count(), self.reachable());
        let is_reachable =
            |id| self.members.iter().any(|member| member.id == id && member.unreachable_for.is_none());
        let is_voter = |id| self.voters().any(|voter| voter.id == id);
        let (voters, reachable) = match step {
            MembershipStep::Promote(id) => (voters + 1, reachable + usize::from(is_reachable(id))),
            MembershipStep::Demote(id) | MembershipStep::Remove(id) if is_voter(id) => {
                (voters - 1, reachable - usize::from(is_reachable(id)))
            }
            MembershipStep::Demote(_) | MembershipStep::Remove(_) => (voters, reachable),
        };
        reachable > voters / 2 && self.keeps_working_quorum(step)
    }

    /// Allows the demotion of a reachable voter only if a majority of the remaining voters has caught up. A voter whose
    /// link works in only one direction counts as reachable, but acknowledges nothing.
    fn keeps_working_quorum(&self, step: MembershipStep) -> bool {
        let MembershipStep::Demote(id) = step else { return true };
        let remaining = || self.voters().filter(|voter| voter.id != id);
        self.voters().any(|voter| voter.id == id && voter.unreachable_for.is_some())
            || remaining().filter(|voter| voter.is_caught_up).count() > remaining().count() / 2
    }

    /// Picks the first that applies:
    ///
    /// 1. Remove a member whose board has lost its data and rejoined as a new member.
    /// 2. Demote a voter if there are more than allowed.
    /// 3. Make an even number of voters odd, or replace or add voters if the number is odd.
    fn next_step(&self) -> Option<MembershipStep> {
        let voters = self.voters().count();
        if let Some(member) = self.members.iter().find(|member| member.rejoined_as.is_some()) {
            return Some(MembershipStep::Remove(member.id));
        }
        if voters > self.voters_max() {
            return self.demotion_candidate().map(MembershipStep::Demote);
        }
        match voters % 2 {
            0 => self.step_for_even(voters),
            _ => self.step_for_odd(voters),
        }
    }

    /// The step for an even number of voters: promote a learner, or else demote a voter. The demotion waits, to give a
    /// learner time to become eligible.
    fn step_for_even(&self, voters: usize) -> Option<MembershipStep> {
        let next = self.next_voters();
        if self.target_voters() > voters && (!next.is_empty() || self.is_testing()) {
            return self.promote_first(&next);
        }
        let is_due = self.even_for >= self.settings.replace_after || self.dead().next().is_some();
        if is_due { self.demotion_candidate().map(MembershipStep::Demote) } else { None }
    }

    /// The step for an odd number of voters. A dead voter is demoted once its replacement is ready, and `step_for_even`
    /// then promotes the replacement. Without a dead voter, the cluster grows by two if it should and all voters are
    /// reachable.
    fn step_for_odd(&self, voters: usize) -> Option<MembershipStep> {
        let next = self.next_voters();
        let is_ready = !next.is_empty() && next.iter().all(|member| member.has_ca_key);
        if let Some(dead) = self.longest_dead() {
            return is_ready.then_some(MembershipStep::Demote(dead));
        }
        let all_reachable = self.reachable() == voters;
        // Two learners are promoted in a row, so both must be ready: the second must follow soon.
        let grows = self.target_voters() > voters && all_reachable && is_ready;
        if grows { self.promote_first(&next) } else { None }
    }

    /// Promotes the first of these, once it has the CA key.
    fn promote_first(&self, next: &[&MemberState]) -> Option<MembershipStep> {
        next.first().filter(|member| member.has_ca_key).map(|member| MembershipStep::Promote(member.id))
    }

    fn longest_dead(&self) -> Option<NodeId> {
        self.dead().max_by_key(|member| (member.unreachable_for, member.id)).map(|member| member.id)
    }

    /// The best voter to demote, never this one. It prefers the voter that has been unreachable for longest, then one
    /// that is behind, then the newest. A voter with a one-way link appears reachable but never catches up.
    fn demotion_candidate(&self) -> Option<NodeId> {
        let others = self.voters().filter(|voter| voter.id != self.leader);
        others
            .max_by_key(|voter| {
                (voter.unreachable_for, !voter.is_caught_up, Reverse(voter.role_for), voter.id)
            })
            .map(|voter| voter.id)
    }
}
