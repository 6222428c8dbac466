//! Autopilot decides which members are voters. The leader runs it regularly and proposes the change
//! that it advises.
//!
//! ```text
//!   Observation    --> Autopilot --MemberState--> Planner --> one membership change, or none
//!   of each member     adds durations                '------> the reason for each role, for users
//! ```
//!
//! - The number of voters should be odd. One extra voter tolerates no more failures: a quorum of 2
//!   is 2, and of 4 is 3. So learners are promoted in pairs, one after the other, once both are
//!   eligible. The number stays even only while there is no alternative.
//! - To replace a voter that has been unreachable for long, autopilot first demotes it and then
//!   promotes a learner. The demotion shrinks the quorum, so a promotion that goes wrong is safe.
//! - A change is advised only if a quorum is reachable both before and after it.
//! - A learner gets the CA key before it is promoted. Otherwise losing the members that hold the
//!   key could prevent new boards from ever joining.
//! - Any voter may become the leader, which cuts off each voter that has no connection to it. So a
//!   learner must first show that it is connected to all reachable voters and to the other learner
//!   of its pair. Otherwise it stays a learner. A voter that lacks such a connection for long is
//!   replaced, but only by a learner that lacks none.
//! - Roles do not flap. A board must be healthy for a while before it is promoted, and a demoted
//!   board that returns is an ordinary learner. If the number of voters is right and all are
//!   connected, nothing changes.
//!
//! `handover` decides when another voter should lead, because it has better connections.
//!
//! This module does no I/O and does not call Raft. The caller passes in the time.

mod candidates;
mod explain;
mod handover;
mod key_recipients;
mod plan;
mod stopwatch;
#[cfg(test)]
mod tests;
mod tracker;

use std::time::Duration;

use solder_base::types::{Bugs, Bytes, MembershipChange, NodeId};

pub use self::explain::{Contact, RoleReason};
pub use self::handover::{Handover, HandoverStep, VoterLinks};
pub use self::tracker::Autopilot;

/// How long a learner must be continuously reachable and caught up before it may be promoted. A
/// flapping voter could cost the cluster its quorum each time it goes offline.
pub const STABILIZATION_TIME: Duration = Duration::from_secs(5);

/// The cluster's settings, and what follows from them.
#[derive(Clone, Copy, Debug)]
pub struct AutopilotSettings {
    /// The largest number of voters. An even number is rounded down.
    pub voters_max: usize,
    /// A voter that is unreachable for this long is replaced. So is a voter that has no connection
    /// to another voter.
    pub replace_after: Duration,
    /// `STABILIZATION_TIME`, or zero while a cluster is being formed, which no client uses yet.
    pub stabilization: Duration,
    /// How long a member that has died may still appear reachable.
    pub detection_delay: Duration,
    pub bugs: Bugs,
}

/// The leader's observation of one member at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub id: NodeId,
    pub is_voter: bool,
    /// The member holds data only and never votes.
    pub is_permanent_learner: bool,
    /// Identifies the member's hardware. Empty if unknown.
    pub hardware_id: Bytes,
    /// The member is connected, or answers. The leader always reaches itself.
    pub is_reachable: bool,
    /// The member has nearly all that the leader has.
    pub is_caught_up: bool,
    /// The member has the CA key, which voters need to admit boards, or there is no member that
    /// could give it one.
    pub has_ca_key: bool,
    /// The member has tested its connections to the voters and to the other learners in
    /// `Advice::to_test`, or its version cannot report that.
    pub is_tested: bool,
    /// Reachable members to which this one has no connection, according to either of the two.
    pub unreachable_peers: Vec<NodeId>,
}

/// One membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    Promote(NodeId),
    Demote(NodeId),
    Remove(NodeId),
}

impl MembershipStep {
    pub fn change(self) -> MembershipChange {
        match self {
            MembershipStep::Promote(id) => MembershipChange::Promote(id),
            MembershipStep::Demote(id) => MembershipChange::Demote(id),
            MembershipStep::Remove(id) => MembershipChange::Remove(id),
        }
    }
}

/// The next change, and why each member has its role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advice {
    /// The change, with its reason.
    pub step: Option<(MembershipStep, String)>,
    /// The reason for each member's role, ordered by member ID.
    pub reasons: Vec<RoleReason>,
    /// Members that may be promoted soon and first need the CA key. The most urgent comes first.
    pub need_ca_key: Vec<NodeId>,
    /// Learners that may be promoted soon and must first test their connections to the voters and
    /// to each other.
    pub to_test: Vec<NodeId>,
    /// Members that report the same hardware ID but are different boards. The caller should clear
    /// their hardware IDs.
    pub distinct: Vec<NodeId>,
}

/// A member, with the time that it has spent in its state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct MemberState {
    id: NodeId,
    is_voter: bool,
    is_permanent_learner: bool,
    is_caught_up: bool,
    has_ca_key: bool,
    is_tested: bool,
    unreachable_peers: Vec<NodeId>,
    /// `None`: it is reachable.
    unreachable_for: Option<Duration>,
    /// How long this voter has lacked a connection to another voter, while the leader reached both.
    /// `None`: it lacks none.
    disconnected_for: Option<Duration>,
    /// How long it has been reachable and caught up without a break. `None`: it is not.
    stable_for: Option<Duration>,
    /// How long it has had its role, voter or learner, as far as this leader has seen.
    role_for: Duration,
    /// Set if this member's board lost its data and rejoined. Holds the new member's ID.
    rejoined_as: Option<NodeId>,
}

impl MemberState {
    /// Returns whether the leader reaches this member.
    fn is_reachable(&self) -> bool {
        self.unreachable_for.is_none()
    }

    /// Returns whether this member is known to have no connection to `other`.
    fn lacks_link_to(&self, other: &MemberState) -> bool {
        self.unreachable_peers.contains(&other.id)
    }
}

/// The largest odd number that is not above `count`, or 0 if `count` is 0.
fn round_down_to_odd(count: usize) -> usize {
    if count.is_multiple_of(2) { count.saturating_sub(1) } else { count }
}
