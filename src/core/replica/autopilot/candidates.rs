//! Chooses who becomes a voter next, and who stops being one. `plan` decides when.
//!
//! Any voter may become the leader, so all voters should be connected to each other. A learner
//! passes these stages before it is promoted:
//!
//! 1. *Eligible*: it may vote, and has been reachable and caught up for `stabilization`.
//! 2. *Tested*: it has tried its *links*, the connections to the voters and other tested learners.
//! 3. *Candidate*: it has a link to every reachable voter that will stay.
//! 4. *Next voter*: it is the best candidate, or one of the best connected pair. It now gets the CA
//!    key, with which voters admit new boards.
//!
//! A voter is replaced if, for `replace_after`, it has been unreachable (*dead*) or has lacked a
//! link to another voter (*disconnected*).

use std::cmp::Reverse;

use solder_base::types::NodeId;

use super::MemberState;
use super::plan::Planner;

/// How many learners test their connections at a time. Each connects to the voters and to the other
/// tested learners, so the limit keeps these extra connections few, even in a cluster of a hundred
/// boards.
const TESTED_MAX: usize = 6;

// Learners, stage by stage.
impl<'a> Planner<'a> {
    /// Returns whether the member is a learner that is eligible for promotion.
    pub(super) fn is_eligible(&self, member: &MemberState) -> bool {
        let is_stable = member.stable_for.is_some_and(|time| time >= self.settings.stabilization);
        !member.is_voter && !member.is_permanent_learner && is_stable
    }

    pub(super) fn eligible_learners(&self) -> impl Iterator<Item = &'a MemberState> {
        self.learners().filter(|member| self.is_eligible(member))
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

    /// The tested learners that are connected to all reachable voters other than `replaced`, best
    /// first.
    fn candidates(&self, replaced: Option<NodeId>) -> Vec<&'a MemberState> {
        let mut learners = self.ranked_learners();
        learners.retain(|member| member.is_tested && self.missing_links(member, replaced) == 0);
        learners
    }

    /// The learners to promote next: one if that makes the number odd or replaces a voter,
    /// otherwise two that are connected to each other. Empty if no voters are needed or none
    /// qualify.
    pub(super) fn next_voters(&self) -> Vec<&'a MemberState> {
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

    /// Returns whether some learners qualify for promotion, or have not finished their test.
    pub(super) fn may_promote(&self) -> bool {
        if !self.wants_voters() {
            return false;
        }

        let is_testing =
            self.ranked_learners().iter().take(TESTED_MAX).any(|member| !member.is_tested);
        is_testing || !self.next_voters().is_empty()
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
}

// Voters to replace.
impl<'a> Planner<'a> {
    /// The voter to replace next. A dead voter comes first. A disconnected voter still votes, so it
    /// is chosen only if a learner can take its place. Each such replacement reduces the number of
    /// missing links, so roles cannot flap.
    pub(super) fn voter_to_replace(&self) -> Option<NodeId> {
        let has_successor = |id: NodeId| !self.candidates(Some(id)).is_empty();

        let dead = self.longest_dead();
        if dead.is_some_and(has_successor) {
            return dead;
        }

        // A dead voter without a successor must not block another replacement.
        let replaceable = self.disconnected_voters().filter(|voter| has_successor(voter.id));
        self.voter_to_demote(replaceable).or(dead)
    }

    /// The best of these voters to demote, never the leader. It prefers the voter that has been
    /// unreachable for longest, then a voter that is behind, then the voter with the most missing
    /// links, then the newest. A voter with a one-way link appears reachable but never catches up.
    pub(super) fn voter_to_demote(
        &self,
        voters: impl Iterator<Item = &'a MemberState>,
    ) -> Option<NodeId> {
        let followers = voters.filter(|voter| voter.id != self.leader);
        let worst = followers.max_by_key(|voter| {
            let is_behind = !voter.is_caught_up;
            let missing_links = self.missing_links(voter, None);
            (voter.unreachable_for, is_behind, missing_links, Reverse(voter.role_for), voter.id)
        })?;
        Some(worst.id)
    }

    /// The voter has been unreachable for as long as the settings allow.
    pub(super) fn is_dead(&self, member: &MemberState) -> bool {
        member.unreachable_for.is_some_and(|time| time >= self.settings.replace_after)
    }

    pub(super) fn dead_voters(&self) -> impl Iterator<Item = &'a MemberState> {
        self.voters().filter(|member| self.is_dead(member))
    }

    fn longest_dead(&self) -> Option<NodeId> {
        self.dead_voters()
            .max_by_key(|member| (member.unreachable_for, member.id))
            .map(|member| member.id)
    }

    /// The disconnected voters. None while the number of voters is even, because that must be
    /// repaired first.
    pub(super) fn disconnected_voters(&self) -> impl Iterator<Item = &'a MemberState> {
        let is_odd = !self.voters().count().is_multiple_of(2);
        let replace_after = self.settings.replace_after;
        self.voters().filter(move |voter| {
            is_odd && voter.disconnected_for.is_some_and(|time| time >= replace_after)
        })
    }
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
