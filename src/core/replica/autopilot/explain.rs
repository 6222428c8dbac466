//! Explains the decisions of *autopilot*, with which the leader chooses the voters. Each member's
//! role and each change gets a sentence for users.
//!
//! A role's sentence is `voter: STATE` or `learner: STATE`. The first reason that applies is shown,
//! so problems are checked before the ordinary reasons. A *dead* voter has been unreachable for
//! `replace_after`. An *eligible* learner has been reachable and caught up for long enough to be
//! promoted.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::input::format_elapsed;
use solder_base::types::NodeId;

use super::plan::Planner;
use super::{MemberState, MembershipStep};

/// Why the change is made.
pub(super) fn step_reason(plan: &Planner<'_>, step: MembershipStep) -> String {
    match step {
        MembershipStep::Promote(_) => promotion_reason(plan),
        MembershipStep::Demote(id) => demotion_reason(plan, id),
        MembershipStep::Remove(id) => removal_reason(plan, id),
    }
}

fn promotion_reason(plan: &Planner<'_>) -> String {
    let voters = plan.voters().count();
    if voters.is_multiple_of(2) {
        format!("it has caught up, and makes the number of voters odd ({})", voters + 1)
    } else {
        format!(
            "it is the first of two caught-up learners to be promoted, for {} voters",
            voters + 2
        )
    }
}

fn demotion_reason(plan: &Planner<'_>, id: NodeId) -> String {
    let voters = plan.voters().count();
    if voters > plan.voters_max() {
        return format!("the cluster has {voters} voters, but the limit is {}", plan.voters_max());
    }

    if let Some(member) = plan.member(id)
        && let Some(time) = member.unreachable_for
        && plan.is_dead(member)
    {
        return format!(
            "it was unreachable for {}, and a learner can replace it",
            format_elapsed(time)
        );
    }

    if voters.is_multiple_of(2) {
        format!(
            "with {voters} voters the cluster tolerates no more failures than with {}",
            voters - 1
        )
    } else {
        "it cannot reach every voter, and a learner can replace it".to_owned()
    }
}

fn removal_reason(plan: &Planner<'_>, id: NodeId) -> String {
    match plan.member(id).and_then(|member| member.rejoined_as) {
        Some(new_id) => format!("its board has lost its data and joined again as member {new_id}"),
        None => "its board has lost its data and joined again".to_owned(),
    }
}

/// Whether the leader reaches a member. The order of the variants is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Contact {
    Reachable,
    /// The leader was just elected, and has no answer yet.
    Pending,
    Unreachable,
}

/// Why a member has its role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleReason {
    pub id: NodeId,
    pub is_voter: bool,
    pub contact: Contact,
    /// The sentence for users. Notes may be appended, but clients may match its beginning.
    pub text: String,
}

impl RoleReason {
    fn new(id: NodeId, is_voter: bool, contact: Contact, state: &str) -> RoleReason {
        let role = if is_voter { "voter" } else { "learner" };
        RoleReason { id, is_voter, contact, text: format!("{role}: {state}") }
    }

    /// Describes a member that has not yet responded to a leader that was only just elected.
    pub fn pending(id: NodeId, is_voter: bool) -> RoleReason {
        let state = "no answer yet: the leader was just elected";
        RoleReason::new(id, is_voter, Contact::Pending, state)
    }

    /// Describes a reachable learner that is too small to vote.
    pub fn over_quota(id: NodeId) -> RoleReason {
        let is_voter = false;
        RoleReason::new(id, is_voter, Contact::Reachable, "the cluster's data exceeds its quota")
    }

    /// Describes a member that responds, but counts as failed.
    pub fn hung_disk(id: NodeId, is_voter: bool) -> RoleReason {
        RoleReason::new(
            id,
            is_voter,
            Contact::Reachable,
            "its disk is hung, so it counts as failed",
        )
    }

    /// Says only whether the member responds to the leader, because an operator chose its role.
    pub fn without_autopilot(id: NodeId, is_voter: bool, responds: bool) -> RoleReason {
        if responds {
            RoleReason::new(id, is_voter, Contact::Reachable, "responding")
        } else {
            RoleReason::new(id, is_voter, Contact::Unreachable, "not reached")
        }
    }
}

pub(super) fn role_reason(plan: &Planner<'_>, member: &MemberState) -> RoleReason {
    // A board that has joined again is online, although its former member never responds.
    let is_offline = !member.is_reachable() && member.rejoined_as.is_none();
    let contact = if is_offline { Contact::Unreachable } else { Contact::Reachable };

    let state = if let Some(new_id) = member.rejoined_as {
        format!("its board has joined again as member {new_id}, so this member will be removed")
    } else if let Some(time) = member.unreachable_for {
        unreachable_reason(plan, member, time)
    } else if member.is_voter {
        voter_reason(plan, member)
    } else {
        learner_reason(plan, member)
    };
    RoleReason::new(member.id, member.is_voter, contact, &state)
}

/// Describes a member that has been unreachable for `time`.
fn unreachable_reason(plan: &Planner<'_>, member: &MemberState, time: Duration) -> String {
    let time = format_elapsed(time);
    if !member.is_voter {
        format!("not reached for {time}")
    } else if !plan.has_quorum() {
        format!("not reached for {time}, and the cluster has no quorum")
    } else if plan.is_dead(member) {
        format!("not reached for {time}, will be replaced as soon as a learner can vote")
    } else {
        let replace_after = format_elapsed(plan.settings.replace_after);
        format!("not reached for {time}, will be replaced after {replace_after}")
    }
}

/// Describes a reachable voter.
fn voter_reason(plan: &Planner<'_>, member: &MemberState) -> String {
    let voters = plan.voters().count();
    // A connection that was only just lost may be back in a moment, so it is not mentioned.
    let lacks_link = member.disconnected_for.is_some_and(|time| time > plan.settings.stabilization);

    if voters > plan.voters_max() {
        format!("one of {voters}, but the limit is {}", plan.voters_max())
    } else if voters.is_multiple_of(2) {
        format!("one of {voters}, an even number until another member can vote")
    } else if voters == 1 {
        "the only one".to_owned()
    } else if member.id == plan.leader && !plan.survives_leader_loss() {
        format!(
            "one of {voters}. If it fails, too few of the others can reach each other to elect a \
             leader"
        )
    } else if lacks_link {
        format!("one of {voters}, until a learner that reaches every voter can replace it")
    } else {
        format!("one of {voters}")
    }
}

/// Explains why a reachable learner is not a voter.
fn learner_reason(plan: &Planner<'_>, member: &MemberState) -> String {
    if member.is_permanent_learner {
        return "a replica, which holds the data and never votes".to_owned();
    }
    if !member.is_caught_up {
        return "catching up".to_owned();
    }
    if plan.is_isolated(member) {
        return isolation_reason(plan, member).to_owned();
    }

    let voters = plan.voters().count();
    let voters_max = plan.voters_max();
    let all_reachable = plan.voters().all(MemberState::is_reachable);
    let is_wanted = plan.target_voters() > voters && plan.is_eligible(member) && all_reachable;

    // `is_tested`: the learner has finished testing its connections to the other members.
    if is_wanted && (!member.is_tested || plan.may_promote()) {
        "about to become a voter".to_owned()
    } else if voters >= voters_max {
        format!("the cluster has its maximum of {voters_max} voters")
    } else if !plan.is_eligible(member) {
        "caught up, but not for long enough yet".to_owned()
    } else if !all_reachable {
        "no voter is added while another voter is unreachable".to_owned()
    } else {
        format!(
            "with {} voters the cluster would tolerate no more failures than with {voters}",
            voters + 1
        )
    }
}

/// Explains which missing connection keeps a learner from being promoted.
fn isolation_reason(plan: &Planner<'_>, member: &MemberState) -> &'static str {
    if plan.missing_links(member, None) > 0 {
        "it must reach every voter before it can vote"
    } else {
        "learners are promoted in pairs, and the two must reach each other"
    }
}
