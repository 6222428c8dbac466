//! Chooses the next membership change, if any.
//!
//! The aim is an odd number of voters, up to `voters_max`, that are all connected to each other.
//!
//! - A voter is *dead* once it has been unreachable for `replace_after`.
//! - A voter is *disconnected* once it has had no connection to another voter for `replace_after`,
//!   although the leader reaches both.
//! - A learner is *eligible* once it has been reachable and caught up for `stabilization`, unless
//!   it is a *replica*, which never votes.
//! - A learner is *tested* once it has tried its connections to the voters and to the other
//!   candidates.
//! - A learner needs the *CA key* before it is promoted, because voters use it to admit new boards.
//!
//! Raft changes one voter at a time, and the planner keeps no state between changes. So each goal
//! takes two steps, and the even number of voters in between triggers the second:
//!
//! ```text
//!   grow:      3 voters --promote--> 4 --promote--> 5
//!   replace:   3 voters --demote---> 2 --promote--> 3
//! ```
//!
//! The first step waits until the learners for both steps are ready.
//!
//! `step` is the entry point: `next_step` picks a change, and `is_safe` may veto it.

use std::cmp::Reverse;
use std::time::Duration;

use solder_base::types::{Bug, NodeId};

use super::{AutopilotSettings, MemberState, MembershipStep, explain, round_down_to_odd};

/// How many learners test their connections at a time. Each connects to the voters and to the other
/// tested learners, so the limit keeps these extra connections few, even in a cluster of a hundred
/// boards.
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
    pub(super) fn member(&self, id: NodeId) -> Option<&'a MemberState> {
        self.members.iter().find(|member| member.id == id)
    }

    fn voter(&self, id: NodeId) -> Option<&'a MemberState> {
        self.voters().find(|voter| voter.id == id)
    }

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

    fn eligible_learners(&self) -> impl Iterator<Item = &'a MemberState> {
        self.learners().filter(|member| self.is_eligible(member))
    }

    /// Returns whether another voter is wanted, if only to replace a dead or disconnected voter.
    fn wants_voters(&self) -> bool {
        self.target_voters() > self.voters().count()
            || self.dead_voters().next().is_some()
            || self.disconnected_voters().next().is_some()
    }

    /// How many reachable voters have no connection to this member. The voter `except` is not
    /// counted.
    pub(super) fn missing_links(&self, member: &MemberState, except: Option<NodeId>) -> usize {
        self.voters()
            .filter(|voter| voter.is_reachable() && Some(voter.id) != except)
            .filter(|voter| member.lacks_link_to(voter))
            .count()
    }

    /// The eligible learners, best first: those that reach the other members, then those that have
    /// the CA key, then those that have been eligible for longest.
    fn ranked_learners(&self) -> Vec<&'a MemberState> {
        let mut eligible: Vec<&MemberState> = self.eligible_learners().collect();
        eligible.sort_by_key(|member| {
            let unreachable_peers = member.unreachable_peers.len();
            let lacks_ca_key = !member.has_ca_key;
            (unreachable_peers, lacks_ca_key, Reverse(member.stable_for), member.id)
        });
        eligible
    }

    /// The learners that must test whether they reach the others, because they may vote soon.
    pub(super) fn to_test(&self) -> Vec<NodeId> {
        if !self.wants_voters() {
            return Vec::new();
        }
        self.ranked_learners().iter().take(TESTED_MAX).map(|member| member.id).collect()
    }

    /// Returns whether some learners qualify for promotion, or have not finished their test.
    pub(super) fn may_promote(&self) -> bool {
        if !self.wants_voters() {
            return false;
        }

        let is_testing =
            self.ranked_learners().iter().take(TESTED_MAX).any(|member| !member.is_tested);
        is_testing || !self.next_voters().is_empty()
    }

    /// The tested learners that are connected to all reachable voters other than `replaced`, best
    /// first.
    fn candidates(&self, replaced: Option<NodeId>) -> Vec<&'a MemberState> {
        let mut learners = self.ranked_learners();
        learners.retain(|member| member.is_tested && self.missing_links(member, replaced) == 0);
        learners
    }

    /// The voter to replace next. A dead voter comes first. A disconnected voter still votes, so it
    /// is chosen only if a learner can take its place. Each such replacement reduces the number of
    /// missing links, so roles cannot flap.
    fn voter_to_replace(&self) -> Option<NodeId> {
        let has_successor = |id: NodeId| !self.candidates(Some(id)).is_empty();

        let dead = self.longest_dead();
        if dead.is_some_and(has_successor) {
            return dead;
        }

        // A dead voter without a successor must not block another replacement.
        let replaceable = self.disconnected_voters().filter(|voter| has_successor(voter.id));
        self.voter_to_demote(replaceable).or(dead)
    }

    /// The learners to promote next: one if that makes the number odd or replaces a voter,
    /// otherwise two that are connected to each other. Empty if no voters are needed or none
    /// qualify.
    fn next_voters(&self) -> Vec<&'a MemberState> {
        if !self.wants_voters() {
            return Vec::new();
        }

        let replaced = self.voter_to_replace();
        let candidates = self.candidates(replaced);
        let remaining_voters = self.voters().filter(|voter| Some(voter.id) != replaced).count();

        if remaining_voters.is_multiple_of(2) {
            candidates.into_iter().take(1).collect()
        } else {
            first_connected_pair(&candidates)
        }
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

    /// Returns whether a voter is wanted, but missing connections keep this learner from being
    /// promoted.
    pub(super) fn is_isolated(&self, member: &MemberState) -> bool {
        let has_failed_test = member.is_tested && !member.unreachable_peers.is_empty();
        if !has_failed_test || !self.is_eligible(member) || !self.wants_voters() {
            return false;
        }

        let is_next = self.next_voters().iter().any(|next| next.id == member.id);
        !is_next
    }

    /// The next voters that have no CA key yet, best first.
    pub(super) fn need_ca_key(&self) -> Vec<NodeId> {
        self.next_voters()
            .iter()
            .filter(|member| !member.has_ca_key)
            .map(|member| member.id)
            .collect()
    }

    fn dead_voters(&self) -> impl Iterator<Item = &'a MemberState> {
        self.voters().filter(|member| self.is_dead(member))
    }

    /// The disconnected voters. None while the number of voters is even, because that must be
    /// repaired first.
    fn disconnected_voters(&self) -> impl Iterator<Item = &'a MemberState> {
        let is_odd = !self.voters().count().is_multiple_of(2);
        let replace_after = self.settings.replace_after;
        self.voters().filter(move |voter| {
            is_odd && voter.disconnected_for.is_some_and(|time| time >= replace_after)
        })
    }

    /// How many members should vote, given those that are alive or eligible.
    pub(super) fn target_voters(&self) -> usize {
        let alive = self.voters().count() - self.dead_voters().count();
        let available = alive + self.eligible_learners().count();
        round_down_to_odd(available.min(self.voters_max()))
    }

    /// Returns whether the reachable voters are a majority.
    pub(super) fn has_quorum(&self) -> bool {
        is_majority(self.reachable_voter_count(), self.voters().count())
    }

    fn reachable_voter_count(&self) -> usize {
        self.voters().filter(|voter| voter.is_reachable()).count()
    }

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

    /// The step for an even number of voters: promote a learner, or else demote a voter. The
    /// demotion waits, to give a learner time to become eligible.
    fn step_for_even(&self, voters: usize) -> Option<MembershipStep> {
        if self.target_voters() > voters && self.may_promote() {
            return promote_first(&self.next_voters());
        }

        let is_due =
            self.even_for >= self.settings.replace_after || self.dead_voters().next().is_some();
        if !is_due {
            return None;
        }
        self.voter_to_demote(self.voters()).map(MembershipStep::Demote)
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

    fn longest_dead(&self) -> Option<NodeId> {
        self.dead_voters()
            .max_by_key(|member| (member.unreachable_for, member.id))
            .map(|member| member.id)
    }

    /// The best of these voters to demote, never the leader. It prefers the voter that has been
    /// unreachable for longest, then a voter that is behind, then the voter with the most missing
    /// links, then the newest. A voter with a one-way link appears reachable but never catches up.
    fn voter_to_demote(&self, voters: impl Iterator<Item = &'a MemberState>) -> Option<NodeId> {
        let followers = voters.filter(|voter| voter.id != self.leader);
        let worst = followers.max_by_key(|voter| {
            let is_behind = !voter.is_caught_up;
            let missing_links = self.missing_links(voter, None);
            (voter.unreachable_for, is_behind, missing_links, Reverse(voter.role_for), voter.id)
        })?;
        Some(worst.id)
    }
}

fn is_majority(count: usize, voters: usize) -> bool {
    count > voters / 2
}

/// The first two candidates that are connected to each other. Empty if there is no such pair.
fn first_connected_pair<'a>(candidates: &[&'a MemberState]) -> Vec<&'a MemberState> {
    for (position, &first) in candidates.iter().enumerate() {
        for &second in &candidates[position + 1..] {
            if !first.lacks_link_to(second) {
                return vec![first, second];
            }
        }
    }
    Vec::new()
}

/// Promotes the first of these learners, once it has the CA key.
fn promote_first(learners: &[&MemberState]) -> Option<MembershipStep> {
    match learners.first() {
        Some(learner) if learner.has_ca_key => Some(MembershipStep::Promote(learner.id)),
        _ => None,
    }
}
