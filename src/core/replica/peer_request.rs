//! Requests between members that bypass Raft. Most ask for state that only the leader has and that
//! is not in the log. Some go from the leader to other members. The replica only defines them. Its
//! caller sends and answers them.
//!
//! The order of variants and fields is part of the wire format.
//!
//! A new call between members does not belong here. It is a topic (`board_calls` in
//! `solder_member`).

use serde::{Deserialize, Serialize};
use solder_base::types::{LeaseId, NodeId};
use solder_raft::ReplicationStatus;

use crate::autopilot::RoleReason;

/// The lowest `number` of a request. The wire format reserves 0 (see `codec`).
pub const REQUEST_NUMBER_MIN: u64 = 1;

/// Keeps the index of a variant that no member sends, so that the following variants keep theirs.
/// It has no values, so decoding it fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retired {}

/// A request to another member. Every request is safe to retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Renew this lease for its full time.
    KeepAlive(LeaseId),
    /// The remaining time of this lease.
    TimeLeft(LeaseId),
    Retired(Retired),
    /// The reason for each member's role.
    Roles,
    /// From the leader to a learner: fetch the CA key from here, because you will soon vote.
    CaKey,
    /// To the member that issued this token: which user does it belong to?
    Login(String),
    /// The replication status of each member.
    Positions,
    /// The member's conditions. `of_all` asks the leader to collect those of all members.
    Conditions {
        of_all: bool,
    },
    /// Does the member set `auto-compaction-retention`, even to 0?
    HasRetention,
    /// A topic's request for the member `target`. Any other receiver forwards it, and
    /// waits up to `timeout_ms`. `body` is JSON, so that later versions can add requests.
    BoardCall {
        target: NodeId,
        timeout_ms: u32,
        body: String,
    },
}

/// The response to a `PeerRequest`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerResponse {
    /// The member is not the leader, or could not confirm that it is.
    NotLeading,
    /// The granted TTL in seconds. `None`: there is no such lease.
    KeptAlive(Option<i64>),
    /// The remaining and the granted time, in whole seconds.
    TimeLeft(Option<(i64, i64)>),
    Retired(Retired),
    /// Exists only on the wire, for link messages (see `codec`).
    MemberTexts(Vec<(NodeId, String)>),
    /// Tells whether the asked member has the key now.
    CaKey(bool),
    /// The user, and the auth revision at which the password was checked. `None`: the token is
    /// unknown, or has expired.
    Login(Option<(String, u64)>),
    Positions(Vec<ReplicationStatus>),
    /// A JSON array, so that later versions can add fields.
    Conditions(String),
    HasRetention(bool),
    BoardCall(Result<String, BoardCallError>),
    /// Ordered by member ID.
    Roles(Vec<RoleReason>),
}

/// Why a `PeerRequest::BoardCall` got no response from its target. The messages omit the target's
/// name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BoardCallError {
    #[error("its version of Solder does not support this request")]
    Unsupported,
    /// Holds the address, the error and the duration of the failed connection attempts.
    #[error("it is unreachable ({0}). Check that it is running and that its network is up")]
    Unreachable(String),
    #[error(
        "it did not respond in time. Check whether its process is stopped or its disk is stuck"
    )]
    Timeout,
    #[error("the leader, which forwards requests to it, did not respond. Try again")]
    LeaderTimeout,
    #[error("it is starting or stopping. Try again")]
    NotServing,
    #[error("it is not a member of this cluster")]
    UnknownMember,
}
