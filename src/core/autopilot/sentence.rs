//! Explains each member's role, and each change, in a sentence for users.

use std::time::Duration;

use solder_base::types::notes::{NO_ANSWER_YET, NOT_REACHED};

use super::{Member, Step, plan::Plan};

/// Why the change is made.
pub(super) fn of_step(plan: &Plan<'_>, step: Step) -> String {
    let find = |id| plan.members.iter().find(|member| member.id == id);
    let voters = plan.voters().count();
    match step {
        Step::Promote(_) if voters.is_multiple_of(2) => {
            format!("it has caught up, and makes the number of voters odd ({})", voters + 1)
        }
        Step::Promote(_) => {
            format!("it is the first of two that have caught up and make {} voters", voters + 2)
        }
        Step::Demote(_) if voters > plan.voters_max() => {
            format!("the cluster has {} voters, and {} are allowed", voters, plan.voters_max())
        }
        Step::Demote(id) => {
            match find(id).filter(|member| plan.is_dead(member)).and_then(|member| member.unreached_for) {
                Some(time) => format!("it was not reached for {}, and a learner can replace it", span(time)),
                None => format!(
                    "with {voters} voters the cluster tolerates no more failures than with {}",
                    voters - 1
                ),
            }
        }
        Step::Remove(id) => match find(id).and_then(|member| member.back_as) {
            Some(back) => format!("its board has lost its data and joined again as member {back}"),
            None => "its board has lost its data and joined again".to_owned(),
        },
    }
}

/// Whether the leader reaches a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    There,
    /// The leader was just elected, and has no answer yet.
    Awaited,
    Lost,
}

impl Contact {
    /// Parses a sentence from `of_member` or `awaited`. Followers receive only these sentences, so their prefixes are
    /// part of the protocol. No other code parses them.
    pub fn told_in(why: &str) -> Contact {
        match state_of(why) {
            state if state.starts_with(NOT_REACHED) => Contact::Lost,
            state if state.starts_with(NO_ANSWER_YET) => Contact::Awaited,
            _ => Contact::There,
        }
    }
}

/// Rewrites a `NOT_REACHED` sentence for a leader that was only just elected.
pub fn awaited(why: &str) -> String {
    let role = why.strip_suffix(state_of(why)).unwrap_or_default();
    format!("{role}{NO_ANSWER_YET}: the leader was just elected")
}

fn state_of(why: &str) -> &str {
    why.strip_prefix("voter: ").or_else(|| why.strip_prefix("learner: ")).unwrap_or_default()
}

/// Why the member has its role.
pub(super) fn of_member(plan: &Plan<'_>, member: &Member) -> String {
    if member.is_voter {
        format!("voter: {}", of_voter(plan, member))
    } else {
        format!("learner: {}", of_learner(plan, member))
    }
}

fn of_voter(plan: &Plan<'_>, member: &Member) -> String {
    let voters = plan.voters().count();
    let replace_after = span(plan.settings.replace_after);
    match (member.unreached_for, member.back_as) {
        (_, Some(back)) => format!("its board has joined again as member {back}; this one will be removed"),
        (Some(time), _) if !plan.has_majority() => {
            format!("{NOT_REACHED} for {}, and no majority of the voters is reached", span(time))
        }
        (Some(time), _) if plan.is_dead(member) => {
            format!("{NOT_REACHED} for {}, replaced as soon as a learner can vote", span(time))
        }
        (Some(time), _) => format!("{NOT_REACHED} for {}, replaced after {replace_after}", span(time)),
        _ if voters > plan.voters_max() => format!("one of {voters}, and {} are allowed", plan.voters_max()),
        _ if voters.is_multiple_of(2) => {
            format!("one of {voters}, an even number until another member can vote")
        }
        _ if voters == 1 => "the only one".to_owned(),
        _ if member.id == plan.me && !plan.outlives_leader(&plan.voters().collect::<Vec<_>>()) => {
            format!(
                "one of {voters}; if it fails, the others elect no leader: too few of them reach each other"
            )
        }
        _ => format!("one of {voters}"),
    }
}

fn of_learner(plan: &Plan<'_>, member: &Member) -> String {
    let voters = plan.voters().count();
    let max = plan.voters_max();
    let all_there = plan.voters().all(|voter| voter.unreached_for.is_none());
    match (member.unreached_for, member.back_as) {
        (_, Some(back)) => format!("its board has joined again as member {back}; this one will be removed"),
        (Some(time), _) => format!("{NOT_REACHED} for {}", span(time)),
        _ if member.is_replica => "a replica, which holds the data and never votes".to_owned(),
        _ if !member.is_caught_up => "catching up".to_owned(),
        _ if voters < max && plan.is_apart(member) => {
            "it reaches too few of the other members to elect a leader with them if this one fails".to_owned()
        }
        _ if plan.wanted() > voters && plan.is_fit(member) && all_there => {
            "about to become a voter".to_owned()
        }
        _ if voters >= max => format!("the cluster has all {max} voters that it may have"),
        _ if !plan.is_fit(member) => "caught up, but not for long enough yet".to_owned(),
        _ if !all_there => "no voter is added while another voter is not reached".to_owned(),
        _ => format!(
            "with {} voters the cluster would tolerate no more failures than with {voters}",
            voters + 1
        ),
    }
}

/// A duration as text, in whole units that suit its size.
pub fn span(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}
