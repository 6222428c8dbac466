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

    /// Tells whether another voter is wanted, if only to replace a dead or disconnected voter.
    fn wants_voters(&self) -> bool {
        self.target_voters() > self.voters().count()
            || self.dead().chain(self.disconnected()).next().is_some()
    }

    /// How many reachable voters have no connection to this member. The voter `except` is not
    /// counted.
    pub(super) fn missing_links(&self, member: &MemberState, except: Option<NodeId>) -> usize {
        let counts =
            |voter: &&MemberState| voter.unreachable_for.is_none() && Some(voter.id) != except;
        self.voters()
            .filter(counts)
            .filter(|voter| member.unreachable_peers.contains(&voter.id))
            .count()
    }

    /// The eligible learners, best first: those that reach the other members, then those that have
    /// the CA key, then those that have been eligible for longest.
    fn preferred(&self) -> Vec<&'a MemberState> {
        let mut eligible: Vec<&MemberState> = self.eligible().collect();
        eligible.sort_by_key(|member| {
            (
                member.unreachable_peers.len(),
                !member.has_ca_key,
                Reverse(member.stable_for),
                member.id,
            )
        });
        eligible
    }

    /// The learners that must test whether they reach the others, because they may vote soon.
    pub(super) fn to_test(&self) -> Vec<NodeId> {
        let wanted = if self.wants_voters() { TESTED_MAX } else { 0 };
        self.preferred().iter().take(wanted).map(|member| member.id).collect()
    }

    /// Some learners qualify for promotion, or have not finished their test.
    pub(super) fn may_promote(&self) -> bool {
        let is_testing =
            || self.preferred().iter().take(TESTED_MAX).any(|member| !member.is_tested);
        self.wants_voters() && (is_testing() || !self.next_voters().is_empty())
    }

    /// The tested learners that are connected to all reachable voters other than `replaced`, best
    /// first.
    fn candidates(&self, replaced: Option<NodeId>) -> Vec<&'a MemberState> {
        let mut learners = self.preferred();
        learners.retain(|member| member.is_tested && self.missing_links(member, replaced) == 0);
        learners
    }

    /// The voter to replace next. A dead voter comes first. A disconnected voter still votes, so it
    /// is chosen only if a learner can take its place. Each such replacement reduces the number of
    /// missing links, so roles cannot flap.
    fn replaced(&self) -> Option<NodeId> {
        let has_successor = |id: NodeId| !self.candidates(Some(id)).is_empty();
        let disconnected =
            || self.worst(self.disconnected().filter(|voter| has_successor(voter.id)));
        let dead = self.longest_dead();
        dead.filter(|id| has_successor(*id)).or_else(disconnected).or(dead)
    }

    /// The learners to promote next: one if that makes the number odd or replaces a voter,
    /// otherwise two that are connected to each other. Empty if no voters are needed or none
    /// qualify.
    fn next_voters(&self) -> Vec<&'a MemberState> {
        if !self.wants_voters() {
            return Vec::new();
        }
        let replaced = self.replaced();
        let candidates = self.candidates(replaced);
        if self.voters().filter(|voter| Some(voter.id) != replaced).count().is_multiple_of(2) {
            return candidates.into_iter().take(1).collect();
        }
        let pair = |(position, one): (usize, &&'a MemberState)| {
            let is_connected = |other: &&&MemberState| !one.unreachable_peers.contains(&other.id);
            candidates[position + 1..].iter().find(is_connected).map(|other| vec![*one, *other])
        };
        candidates.iter().enumerate().find_map(pair).unwrap_or_default()
    }

    /// Returns whether the other voters could elect a new leader if this one fails. One of them
    /// must reach a quorum.
    pub(super) fn survives_leader_loss(&self) -> bool {
        let voters = self.voters().count();
        let mut others = self.voters().filter(|voter| voter.id != self.leader);
        others.any(|voter| voters - 1 > voters / 2 + self.missing_links(voter, Some(self.leader)))
    }

    /// Returns whether a voter is wanted, but missing connections keep this learner from being
    /// promoted.
    pub(super) fn is_isolated(&self, member: &MemberState) -> bool {
        let is_next = || self.next_voters().iter().any(|next| next.id == member.id);
        let has_failed = member.is_tested && !member.unreachable_peers.is_empty();
        has_failed && self.is_eligible(member) && self.wants_voters() && !is_next()
    }

    /// The next voters that have no CA key yet, best first.
    pub(super) fn need_ca_key(&self) -> Vec<NodeId> {
        self.next_voters()
            .iter()
            .filter(|member| !member.has_ca_key)
            .map(|member| member.id)
            .collect()
    }

    fn dead(&self) -> impl Iterator<Item = &'a MemberState> {
        self.voters().filter(|member| self.is_dead(member))
    }

    /// The disconnected voters. None while the number of voters is even, because that must be
    /// repaired first.
    fn disconnected(&self) -> impl Iterator<Item = &'a MemberState> {
        let (is_odd, limit) = (self.voters().count() % 2 == 1, Some(self.settings.replace_after));
        self.voters().filter(move |voter| is_odd && voter.disconnected_for >= limit)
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

    /// The next change with its reason. `None` if it could not be committed, or if no majority
    /// would be reachable after it.
    pub(super) fn step(&self) -> Option<(MembershipStep, String)> {
        let leads = self.voters().any(|voter| voter.id == self.leader);
        let step = if leads && self.has_quorum() { self.next_step() } else { None };
        let step = step.filter(|step| self.is_safe(*step)).map(|step| self.inject_bug(step));
        step.map(|step| (step, explain::step_reason(self, step)))
    }

    /// Returns the step unchanged, unless a deliberate bug is switched on.
    fn inject_bug(&self, step: MembershipStep) -> MembershipStep {
        let is_other =
            |voter: &&MemberState| voter.id != self.leader && voter.unreachable_for.is_none();
        let has_bug = self.settings.bugs.has(Bug::DemoteReachableVoter);
        match (step, self.voters().find(is_other)) {
            (MembershipStep::Demote(_), Some(living)) if has_bug => {
                MembershipStep::Demote(living.id)
            }
            _ => step,
        }
    }

    /// Returns whether a majority of the voters is still reachable and working after the step.
    fn is_safe(&self, step: MembershipStep) -> bool {
        let (voters, reachable) = (self.voters().count(), self.reachable());
        let is_reachable = |id| {
            self.members.iter().any(|member| member.id == id && member.unreachable_for.is_none())
        };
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

    /// Allows the demotion of a reachable voter only if a majority of the remaining voters has
    /// caught up. A voter whose link works in only one direction counts as reachable, but
    /// acknowledges nothing.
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
            return self.worst(self.voters()).map(MembershipStep::Demote);
        }
        match voters % 2 {
            0 => self.step_for_even(voters),
            _ => self.step_for_odd(voters),
        }
    }

    /// The step for an even number of voters: promote a learner, or else demote a voter. The
    /// demotion waits, to give a learner time to become eligible.
    fn step_for_even(&self, voters: usize) -> Option<MembershipStep> {
        if self.target_voters() > voters && self.may_promote() {
            return self.promote_first(&self.next_voters());
        }
        let is_due = self.even_for >= self.settings.replace_after || self.dead().next().is_some();
        if is_due { self.worst(self.voters()).map(MembershipStep::Demote) } else { None }
    }

    /// The step for an odd number of voters. A dead or disconnected voter is demoted once its
    /// replacement is ready, and `step_for_even` then promotes the replacement. Otherwise the
    /// cluster grows by two if it should and all voters are reachable.
    fn step_for_odd(&self, voters: usize) -> Option<MembershipStep> {
        let next = self.next_voters();
        let is_ready = !next.is_empty() && next.iter().all(|member| member.has_ca_key);
        if let Some(replaced) = self.replaced() {
            return is_ready.then_some(MembershipStep::Demote(replaced));
        }
        let all_reachable = self.reachable() == voters;
        // Two learners are promoted in a row, so both must be ready: the second must follow soon.
        let grows = self.target_voters() > voters && all_reachable && is_ready;
        if grows { self.promote_first(&next) } else { None }
    }

    /// Promotes the first of these, once it has the CA key.
    fn promote_first(&self, next: &[&MemberState]) -> Option<MembershipStep> {
        next.first()
            .filter(|member| member.has_ca_key)
            .map(|member| MembershipStep::Promote(member.id))
    }

    fn longest_dead(&self) -> Option<NodeId> {
        self.dead().max_by_key(|member| (member.unreachable_for, member.id)).map(|member| member.id)
    }

    /// The best of these voters to demote, never the leader. It prefers the voter that has been
    /// unreachable for longest, then a voter that is behind, then the voter with the most missing
    /// links, then the newest. A voter with a one-way link appears reachable but never catches up.
    fn worst(&self, voters: impl Iterator<Item = &'a MemberState>) -> Option<NodeId> {
        let rank = |voter: &&MemberState| {
            let missing_links = self.missing_links(voter, None);
            (
                voter.unreachable_for,
                !voter.is_caught_up,
                missing_links,
                Reverse(voter.role_for),
                voter.id,
            )
        };
        voters.filter(|voter| voter.id != self.leader).max_by_key(rank).map(|voter| voter.id)
    }
}
