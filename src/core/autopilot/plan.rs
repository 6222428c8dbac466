//! Chooses the next membership change, if any.

use std::{cmp::Reverse, time::Duration};

use solder_base::types::{Bug, NodeId};

use super::{Member, Settings, Step, odd, sentence};

/// How many learners test their connections at a time. Each connects to the voters and to the other tested learners, so
/// the limit keeps these extra connections few, even in a cluster of a hundred boards.
const TRIED_MAX: usize = 6;

/// The members as the leader sees them now.
pub(super) struct Plan<'a> {
    pub(super) settings: &'a Settings,
    pub(super) me: NodeId,
    /// In the order of their ids.
    pub(super) members: &'a [Member],
    /// How long the number of voters has been even.
    pub(super) even_for: Duration,
}

impl<'a> Plan<'a> {
    pub(super) fn voters(&self) -> impl Iterator<Item = &'a Member> {
        self.members.iter().filter(|member| member.is_voter)
    }

    fn learners(&self) -> impl Iterator<Item = &'a Member> {
        self.members.iter().filter(|member| !member.is_voter)
    }

    /// The largest number of voters, rounded down to an odd number.
    pub(super) fn voters_max(&self) -> usize {
        odd(self.settings.voters_max)
    }

    /// The voter has been unreachable for as long as the settings allow.
    pub(super) fn is_dead(&self, member: &Member) -> bool {
        member.unreached_for.is_some_and(|time| time >= self.settings.replace_after)
    }

    /// Returns whether the member is a learner that is eligible for promotion.
    pub(super) fn is_fit(&self, member: &Member) -> bool {
        let is_steady = member.steady_for.is_some_and(|time| time >= self.settings.steady);
        !member.is_voter && !member.is_replica && is_steady
    }

    fn fit(&self) -> impl Iterator<Item = &'a Member> {
        self.learners().filter(|member| self.is_fit(member))
    }

    /// Tells whether another voter is wanted, if only to replace a dead one.
    fn wants_voters(&self) -> bool {
        self.wanted() > self.voters().count() || self.dead().next().is_some()
    }

    /// The eligible learners, best first: those that reach the other members, then those that have the CA key, then
    /// those that have been eligible for longest.
    fn preferred(&self) -> Vec<&'a Member> {
        let mut fit: Vec<&Member> = self.fit().collect();
        fit.sort_by_key(|member| {
            (member.cut_from.len(), !member.has_key, Reverse(member.steady_for), member.id)
        });
        fit
    }

    /// The learners that must test whether they reach the others, because they may vote soon.
    pub(super) fn tried(&self) -> Vec<NodeId> {
        let wanted = if self.wants_voters() { TRIED_MAX } else { 0 };
        self.preferred().iter().take(wanted).map(|member| member.id).collect()
    }

    /// Some learners have not finished their test.
    fn is_trying(&self) -> bool {
        self.wants_voters() && self.preferred().iter().take(TRIED_MAX).any(|member| !member.is_tried)
    }

    /// The learners to promote next: one if that makes the number odd or replaces a dead voter, otherwise two. The
    /// resulting voters must be able to survive the loss of this leader. Empty if no voters are needed or none qualify.
    fn next_voters(&self) -> Vec<&'a Member> {
        if !self.wants_voters() {
            return Vec::new();
        }
        let replaced = self.longest_dead();
        let voters: Vec<&Member> = self.voters().filter(|voter| Some(voter.id) != replaced).collect();
        let tried: Vec<&Member> = self.preferred().into_iter().filter(|member| member.is_tried).collect();
        let outlives = |more: &[&'a Member]| self.outlives_leader(&[&voters, more].concat());
        if voters.len().is_multiple_of(2) {
            return tried.iter().find(|one| outlives(&[one])).map(|one| vec![*one]).unwrap_or_default();
        }
        // Members that cannot report a test all count as tested, so this list can be long. The first few pairs are
        // enough.
        let pairs = tried.iter().enumerate().flat_map(|(place, one)| {
            tried[place + 1..].iter().take(TRIED_MAX).map(|other| vec![*one, *other])
        });
        pairs.take(TRIED_MAX * TRIED_MAX).find(|pair| outlives(pair)).unwrap_or_default()
    }

    /// Returns whether these voters could elect a new leader if this one fails. One of them must reach a quorum.
    pub(super) fn outlives_leader(&self, voters: &[&Member]) -> bool {
        let others: Vec<&&Member> = voters.iter().filter(|voter| voter.id != self.me).collect();
        let reached = |one: &Member| others.iter().filter(|other| !one.cut_from.contains(&other.id)).count();
        others.iter().any(|one| reached(one) > voters.len() / 2)
    }

    /// Returns whether the learner is eligible, but reaches too few members to be useful if this leader fails.
    pub(super) fn is_apart(&self, member: &Member) -> bool {
        let is_next = || self.next_voters().iter().any(|next| next.id == member.id);
        self.is_fit(member) && member.is_tried && !member.cut_from.is_empty() && !is_next()
    }

    /// The next voters that have no CA key yet, best first.
    pub(super) fn keyless(&self) -> Vec<NodeId> {
        self.next_voters().iter().filter(|member| !member.has_key).map(|member| member.id).collect()
    }

    fn dead(&self) -> impl Iterator<Item = &'a Member> {
        self.voters().filter(|member| self.is_dead(member))
    }

    /// How many members should vote, given those that are alive or eligible.
    pub(super) fn wanted(&self) -> usize {
        let alive = self.voters().count() - self.dead().count();
        odd(self.voters_max().min(alive + self.fit().count()))
    }

    /// Tells whether the reachable voters are a majority.
    pub(super) fn has_majority(&self) -> bool {
        self.reached() > self.voters().count() / 2
    }

    fn reached(&self) -> usize {
        self.voters().filter(|voter| voter.unreached_for.is_none()).count()
    }

    /// The next change with its reason. `None` if it could not be committed, or if no majority would be reachable after it.
    pub(super) fn step(&self) -> Option<(Step, String)> {
        let leads = self.voters().any(|voter| voter.id == self.me);
        let step = if leads && self.has_majority() { self.next() } else { None };
        let step = step.filter(|step| self.is_safe(*step)).map(|step| self.or_a_living_one(step));
        step.map(|step| (step, sentence::of_step(self, step)))
    }

    /// Returns the step unchanged, unless a deliberate bug is switched on.
    fn or_a_living_one(&self, step: Step) -> Step {
        let is_other = |voter: &&Member| voter.id != self.me && voter.unreached_for.is_none();
        match self.voters().find(is_other) {
            Some(living)
                if self.settings.bugs.has(Bug::DemoteTheLiving) && matches!(step, Step::Demote(_)) =>
            {
                Step::Demote(living.id)
            }
            _ => step,
        }
    }

    fn is_safe(&self, step: Step) -> bool {
        let (voters, reached) = (self.voters().count(), self.reached());
        let is_reached =
            |id| self.members.iter().any(|member| member.id == id && member.unreached_for.is_none());
        let is_voter = |id| self.voters().any(|voter| voter.id == id);
        let (voters, reached) = match step {
            Step::Promote(id) => (voters + 1, reached + usize::from(is_reached(id))),
            Step::Demote(id) | Step::Remove(id) if is_voter(id) => {
                (voters - 1, reached - usize::from(is_reached(id)))
            }
            Step::Demote(_) | Step::Remove(_) => (voters, reached),
        };
        reached > voters / 2 && self.keeps_working_majority(step)
    }

    /// Allows the demotion of a reachable voter only if a majority of the remaining voters has caught up. A voter whose
    /// link works in only one direction counts as reachable, but acknowledges nothing.
    fn keeps_working_majority(&self, step: Step) -> bool {
        let Step::Demote(id) = step else { return true };
        let remaining = || self.voters().filter(|voter| voter.id != id);
        self.voters().any(|voter| voter.id == id && voter.unreached_for.is_some())
            || remaining().filter(|voter| voter.is_caught_up).count() > remaining().count() / 2
    }

    fn next(&self) -> Option<Step> {
        let voters = self.voters().count();
        if let Some(member) = self.members.iter().find(|member| member.back_as.is_some()) {
            return Some(Step::Remove(member.id));
        }
        if voters > self.voters_max() {
            return self.least().map(Step::Demote);
        }
        match voters % 2 {
            0 => self.of_even(voters),
            _ => self.of_odd(voters),
        }
    }

    /// The step for an even number of voters: promote a learner, or else demote a voter. The demotion waits, to give a
    /// learner time to become eligible.
    fn of_even(&self, voters: usize) -> Option<Step> {
        let next = self.next_voters();
        if self.wanted() > voters && (!next.is_empty() || self.is_trying()) {
            return self.promoted(&next);
        }
        let is_due = self.even_for >= self.settings.replace_after || self.dead().next().is_some();
        if is_due { self.least().map(Step::Demote) } else { None }
    }

    fn of_odd(&self, voters: usize) -> Option<Step> {
        let next = self.next_voters();
        let is_ready = !next.is_empty() && next.iter().all(|member| member.has_key);
        if let Some(dead) = self.longest_dead() {
            return is_ready.then_some(Step::Demote(dead));
        }
        let all_there = self.reached() == voters;
        // Two learners are promoted in a row, so both must be ready: the second must follow soon.
        let grows = self.wanted() > voters && all_there && is_ready;
        if grows { self.promoted(&next) } else { None }
    }

    /// Promotes the first of these, once it has the CA key.
    fn promoted(&self, next: &[&Member]) -> Option<Step> {
        next.first().filter(|member| member.has_key).map(|member| Step::Promote(member.id))
    }

    fn longest_dead(&self) -> Option<NodeId> {
        self.dead().max_by_key(|member| (member.unreached_for, member.id)).map(|member| member.id)
    }

    /// The best voter to demote, never this one. It prefers the voter that has been unreachable for longest, then one
    /// that is behind, then the newest. A voter with a one-way link appears reachable but never catches up.
    fn least(&self) -> Option<NodeId> {
        let others = self.voters().filter(|voter| voter.id != self.me);
        others
            .max_by_key(|voter| (voter.unreached_for, !voter.is_caught_up, Reverse(voter.role_for), voter.id))
            .map(|voter| voter.id)
    }
}
