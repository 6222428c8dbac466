//! Explains each member's role, and each change, in a sentence for users.
//!
//! A role's sentence is `voter: STATE` or `learner: STATE`. In each `match`, the first arm that
//! applies wins, so problems come before the ordinary reasons. A *dead* voter has been unreachable
//! for `replace_after`. An *eligible* learner has been reachable and caught up for long enough to
//! be promoted.

use std::time::Duration;

use solder_base::input::{Rounding, format_duration};
use solder_base::types::NodeId;
use solder_base::types::notes::{REACHABILITY_UNKNOWN, UNREACHABLE};

use super::plan::Planner;
use super::{MemberState, MembershipStep};

/// Why the change is made.
pub(super) fn step_reason(plan: &Planner<'_>, step: MembershipStep) -> String {
    let find = |id| plan.members.iter().find(|member| member.id == id);
    let voters = plan.voters().count();
    match step {
        MembershipStep::Promote(_) if voters.is_multiple_of(2) => {
            format!("it has caught up, and makes the number of voters odd ({})", voters + 1)
        }
        MembershipStep::Promote(_) => {
            format!(
                "it is the first of two caught-up learners to be promoted, for {} voters",
                voters + 2
            )
        }
        MembershipStep::Demote(_) if voters > plan.voters_max() => {
            format!("the cluster has {} voters, but the limit is {}", voters, plan.voters_max())
        }
        MembershipStep::Demote(id) => {
            match find(id)
                .filter(|member| plan.is_dead(member))
                .and_then(|member| member.unreachable_for)
            {
                Some(time) => {
                    format!("it was unreachable for {}, and a learner can replace it", span(time))
                }
                None if voters % 2 == 1 => {
                    "it cannot reach every voter, and a learner can replace it".into()
                }
                None => format!(
                    "with {voters} voters the cluster tolerates no more failures than with {}",
                    voters - 1
                ),
            }
        }
        MembershipStep::Remove(id) => match find(id).and_then(|member| member.rejoined_as) {
            Some(id) => format!("its board has lost its data and joined again as member {id}"),
            None => "its board has lost its data and joined again".to_owned(),
        },
    }
}

/// Whether the leader reaches a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    Reachable,
    /// The leader was just elected, and has no answer yet.
    Pending,
    Unreachable,
}

/// Why a member has its role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleReason {
    pub id: NodeId,
    pub is_voter: bool,
    pub contact: Contact,
    /// The sentence for users. Notes may be appended, but its beginning is part of the wire format
    /// (see `replica::codec`).
    pub text: String,
}

impl RoleReason {
    fn new(id: NodeId, is_voter: bool, contact: Contact, state: &str) -> RoleReason {
        let role = if is_voter { "voter" } else { "learner" };
        RoleReason { id, is_voter, contact, text: format!("{role}: {state}") }
    }

    /// Describes a member that has not yet responded to a leader that was only just elected.
    pub fn pending(id: NodeId, is_voter: bool) -> RoleReason {
        let state = format!("{REACHABILITY_UNKNOWN}: the leader was just elected");
        RoleReason::new(id, is_voter, Contact::Pending, &state)
    }

    /// Says only whether the member responds to the leader, because an operator chose its role.
    pub fn without_autopilot(id: NodeId, is_voter: bool, responds: bool) -> RoleReason {
        if responds {
            RoleReason::new(id, is_voter, Contact::Reachable, "responding")
        } else {
            RoleReason::new(id, is_voter, Contact::Unreachable, UNREACHABLE)
        }
    }
}

pub(super) fn role_reason(plan: &Planner<'_>, member: &MemberState) -> RoleReason {
    // A board that has joined again is online, although its former member never responds.
    let is_offline = member.unreachable_for.is_some() && member.rejoined_as.is_none();
    let contact = if is_offline { Contact::Unreachable } else { Contact::Reachable };

    let state =
        if member.is_voter { voter_reason(plan, member) } else { learner_reason(plan, member) };
    RoleReason::new(member.id, member.is_voter, contact, &state)
}

fn voter_reason(plan: &Planner<'_>, member: &MemberState) -> String {
    let voters = plan.voters().count();
    let replace_after = span(plan.settings.replace_after);
    match (member.unreachable_for, member.rejoined_as) {
        (_, Some(id)) => {
            format!("its board has joined again as member {id}, so this member will be removed")
        }
        (Some(time), _) if !plan.has_quorum() => {
            format!("{UNREACHABLE} for {}, and the cluster has no quorum", span(time))
        }
        (Some(time), _) if plan.is_dead(member) => {
            format!(
                "{UNREACHABLE} for {}, will be replaced as soon as a learner can vote",
                span(time)
            )
        }
        (Some(time), _) => {
            format!("{UNREACHABLE} for {}, will be replaced after {replace_after}", span(time))
        }
        _ if voters > plan.voters_max() => {
            format!("one of {voters}, but the limit is {}", plan.voters_max())
        }
        _ if voters.is_multiple_of(2) => {
            format!("one of {voters}, an even number until another member can vote")
        }
        _ if voters == 1 => "the only one".to_owned(),
        _ if member.id == plan.leader && !plan.survives_leader_loss() => {
            format!(
                "one of {voters}. If it fails, too few of the others can reach each other to elect a leader"
            )
        }
        _ if member.disconnected_for > Some(plan.settings.stabilization) => {
            format!("one of {voters}, until a learner that reaches every voter can replace it")
        }
        _ => format!("one of {voters}"),
    }
}

fn learner_reason(plan: &Planner<'_>, member: &MemberState) -> String {
    let voters = plan.voters().count();
    let max = plan.voters_max();
    let all_reachable = plan.voters().all(|voter| voter.unreachable_for.is_none());
    let is_wanted = plan.target_voters() > voters && plan.is_eligible(member) && all_reachable;
    match (member.unreachable_for, member.rejoined_as) {
        (_, Some(id)) => {
            format!("its board has joined again as member {id}, so this member will be removed")
        }
        (Some(time), _) => format!("{UNREACHABLE} for {}", span(time)),
        _ if member.is_replica => "a replica, which holds the data and never votes".to_owned(),
        _ if !member.is_caught_up => "catching up".to_owned(),
        _ if plan.is_isolated(member) => match plan.missing_links(member, None) {
            0 => "learners are promoted in pairs, and the two must reach each other".to_owned(),
            _ => "it must reach every voter before it can vote".to_owned(),
        },
        _ if is_wanted && (!member.is_tested || plan.may_promote()) => {
            "about to become a voter".to_owned()
        }
        _ if voters >= max => format!("the cluster has its maximum of {max} voters"),
        _ if !plan.is_eligible(member) => "caught up, but not for long enough yet".to_owned(),
        _ if !all_reachable => "no voter is added while another voter is unreachable".to_owned(),
        _ => format!(
            "with {} voters the cluster would tolerate no more failures than with {voters}",
            voters + 1
        ),
    }
}

/// A duration as text, in whole units that suit its size.
pub fn span(time: Duration) -> String {
    format_duration(time.as_secs(), Rounding::Down)
}
