//! Beginnings of sentences that version 0.2.0 and existing programs match, so they are part of the protocol.
//!
//! New code uses the codes of conditions instead.

/// A note of a status: the cluster decides nothing, because it has no leader.
pub const NO_LEADER: &str = "no leader";

/// A note of a status: the cluster accepts no writes until the boards that found it are there.
pub const WAITING_FOR: &str = "waiting for ";

/// A note of a status: there is a leader, but voters are missing.
pub const MISSING_VOTERS: &str = "not all voters are reached";

/// A note of a status: a new member gets its data. That is no trouble.
pub const SENDING: &str = "sending the store to member ";

/// Follows `voter: ` or `learner: ` in a member's role: the leader has no contact with that member.
pub const NOT_REACHED: &str = "not reached";

/// The same place in a role: there is no leader that could know, or it is so new that the member may still answer.
pub const NO_ANSWER_YET: &str = "no answer yet";
