//! Request errors, with etcd's messages. The server maps them to gRPC codes and HTTP statuses.

use std::{fmt, io};

use super::{AuthError, NodeId, Revision, limits};

/// Why a request was rejected. The error is returned to the client and is never fatal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    /// The keys belong to the cluster itself, and are hidden from clients.
    #[error(
        "etcdserver: permission denied: keys under /_solder/ belong to the cluster itself: \
         `solder invite list` shows invitations, `solder invite remove ID` revokes them"
    )]
    PrivateKeys,
    #[error("etcdserver: key is too long ({bytes} bytes, limit {})", limits::KEY_BYTES_MAX)]
    KeyTooLong { bytes: usize },
    #[error("etcdserver: key not found")]
    KeyNotFound,
    /// A put has both a value and `ignore_value`.
    #[error("etcdserver: value is provided")]
    ValueProvided,
    /// A put has both a lease and `ignore_lease`.
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: too many operations in txn request")]
    TooManyOps,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    /// The requested revision is below the compacted revision, which this variant carries.
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted(Revision),
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    LeaseTtlTooLarge,
    #[error("etcdserver: too many leases (limit {}): revoke some", limits::LEASES_MAX)]
    TooManyLeases,
    #[error("etcdserver: too many alarms (limit {}): deactivate some", limits::ALARMS_MAX)]
    TooManyAlarms,
    #[error("etcdserver: too many requests")]
    TooManyRequests,
    #[error("etcdserver: request is too large")]
    RequestTooLarge,
    /// The request is within this member's limits, but not all members are known to support it.
    #[error(
        "etcdserver: not capable: a request above 1.5 MiB or 128 operations needs Solder 0.3 on \
         every member. Upgrade and start all members first"
    )]
    LargeRequestUnsupported,
    /// A range is too large to sort in memory, and its temporary file has failed.
    #[error(
        "etcdserver: cannot use a temporary file to sort this range ({0}). Free some disk space, \
         or request at most 1000 keys"
    )]
    CannotSort(io::ErrorKind),
    /// The service instances that a lookup needs exceed this board's memory budget.
    #[error(
        "these services need more memory than this board's catalog-bytes-max allows. Look up a \
         single service, remove instances, or raise that limit"
    )]
    CatalogTooLarge,
    /// This member cannot serve the request yet, usually because it is still receiving a copy of
    /// the leader's store. Another member may respond (gRPC: unavailable).
    #[error("etcdserver: not capable: this member is catching up: ask another one")]
    NotReady,
    /// This member is a learner. Its data may be stale, so clients must not rely on it.
    #[error("etcdserver: rpc not supported for learner")]
    IsLearner,
    /// Some member runs a version that does not support this kind of command.
    #[error("etcdserver: not capable: a member's build does not know this yet: upgrade it first")]
    NotCapable,
    #[error("etcdserver: no leader")]
    NoLeader,
    #[error("etcdserver: not leader")]
    NotLeader,
    #[error("etcdserver: leader changed")]
    LeaderChanged,
    #[error("etcdserver: request timed out")]
    Timeout,
    #[error("etcdserver: member not found")]
    MemberNotFound,
    #[error("etcdserver: member ID already exist")]
    MemberExists,
    #[error("etcdserver: Peer URLs already exists")]
    PeerUrlExists,
    /// Another member has this name.
    #[error("etcdserver: another member has that name already")]
    NameTaken,
    /// Members are identified by keys, so adding one by its id alone is not possible.
    #[error(
        "this cluster identifies members by TLS keys, and `member add` does not know the new \
         board's key. Start the board with a URL from `solder invite` instead"
    )]
    InviteRequired,
    #[error("etcdserver: too many learner members in cluster")]
    TooManyLearners,
    /// A member that may be needed for quorum is not connected.
    #[error("etcdserver: unhealthy cluster")]
    UnhealthyCluster,
    #[error("etcdserver: member {0} was removed for good: add the board under a new id")]
    MemberRemoved(NodeId),
    #[error("etcdserver: can only promote a learner member")]
    NotLearner,
    #[error("etcdserver: can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    /// Another membership change is in progress, or the leader has not committed in its term yet.
    #[error("etcdserver: another membership change is under way: try again when it is done")]
    MembershipBusy,
    #[error("etcdserver: bad leader transferee")]
    BadLeaderTransferee,
    /// A leadership transfer timed out, so the next leader is unknown.
    #[error("etcdserver: request timed out, leader transfer took too long")]
    TransferTimeout,
    /// The heartbeat interval or election timeout is invalid. Both are in milliseconds.
    #[error(fmt = bad_timeouts)]
    BadTimeouts { heartbeat: u32, election: u32 },
    /// A cluster setting is out of range.
    #[error("{name} is {given}, but must be from {least} to {most}")]
    OutOfRange { name: &'static str, given: u32, least: u32, most: u32 },
    /// The cluster is not waiting for founding boards.
    #[error("this cluster is not waiting for boards. It has already formed, or is about to")]
    AlreadyFormed,
    /// The cluster is being formed by `size` boards, and `missing` of them have not joined yet.
    #[error("etcdserver: not ready: waiting for {missing} more of {size} boards")]
    StillForming { missing: u32, size: u32 },
    /// The change would leave no voter, or too few started voters for a quorum.
    #[error("etcdserver: re-configuration failed due to not enough started members")]
    NotEnoughStartedMembers,
    /// Authentication or authorization failed.
    #[error(transparent)]
    Auth(#[from] AuthError),
}

/// Appends `reason` to an etcd error message, without repeating text that they share.
pub fn append_reason(message: &str, reason: &str) -> String {
    if reason.starts_with(message) {
        return reason.to_owned();
    }

    // The reason may repeat the last parts of the message: "no leader" in "etcdserver: no leader".
    for (index, separator) in message.match_indices(": ") {
        let (head, tail) = message.split_at(index + separator.len());
        if reason.starts_with(tail) {
            return format!("{head}{reason}");
        }
    }

    format!("{message}: {reason}")
}

/// Formats `BadTimeouts` with etcd's messages about its flags.
fn bad_timeouts(&heartbeat: &u32, &election: &u32, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if heartbeat == 0 {
        return f.write_str("--heartbeat-interval must be >0 (set to 0ms)");
    }
    if election == 0 {
        return f.write_str("--election-timeout must be >0 (set to 0ms)");
    }

    if election > limits::ELECTION_MS_MAX {
        let max_ms = limits::ELECTION_MS_MAX;
        return write!(
            f,
            "--election-timeout[{election}ms] is too long, and should be set less than {max_ms}ms"
        );
    }

    write!(
        f,
        "--election-timeout[{election}ms] should be at least as {} times as \
         --heartbeat-interval[{heartbeat}ms]",
        limits::ELECTION_HEARTBEATS_MIN
    )
}

#[cfg(test)]
mod tests {
    use super::append_reason;

    #[test]
    fn common_text_is_not_repeated() {
        let reason = "no leader: 1 of 3 voters reachable";

        assert_eq!(
            append_reason("context deadline exceeded", reason),
            format!("context deadline exceeded: {reason}")
        );
        assert_eq!(append_reason("etcdserver: no leader", reason), format!("etcdserver: {reason}"));
        assert_eq!(append_reason("no leader", reason), reason);
    }
}
