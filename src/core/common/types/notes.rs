//! Prefixes of status messages. Version 0.2.0 and existing programs match them, so they are part of
//! the protocol.
//!
//! New code should use condition codes instead.

/// A status note: the cluster has no leader and cannot commit anything.
pub const NO_LEADER: &str = "no leader";

/// A status note: the cluster accepts no writes until all founding boards have joined.
pub const WAITING_FOR: &str = "waiting for ";

/// A status note: there is a leader, but some voters are unreachable.
pub const MISSING_VOTERS: &str = "not all voters are reached";

/// A status note: a new member is receiving its data. This is not a problem.
pub const SENDING: &str = "sending the store to member ";

/// Follows `voter: ` or `learner: ` in a member's role: the leader has no contact with that member.
pub const UNREACHABLE: &str = "not reached";

/// Follows `voter: ` or `learner: ` in a member's role: it is unknown whether the member is
/// reachable. Either there is no leader, or the leader is so new that the member may still respond.
pub const REACHABILITY_UNKNOWN: &str = "no answer yet";
