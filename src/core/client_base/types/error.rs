//! Request errors, with etcd's messages. The server maps them to gRPC codes and HTTP statuses.

use std::{fmt, io};

use super::{AuthError, NodeId, Revision, limits};

/// Why a request was rejected. The error is returned to the client and is never fatal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    EmptyKey,
    /// The keys belong to the cluster itself, and are hidden from clients.
    PrivateKeys,
    KeyTooLong {
        bytes: usize,
    },
    KeyNotFound,
    /// A put has both a value and `ignore_value`.
    ValueProvided,
    /// A put has both a lease and `ignore_lease`.
    LeaseProvided,
    TooManyOps,
    DuplicateKey,
    /// The requested revision is below the compacted revision, which this variant carries.
    Compacted(Revision),
    FutureRevision,
    NoSpace,
    Corrupt,
    LeaseNotFound,
    LeaseExists,
    LeaseTtlTooLarge,
    TooManyLeases,
    TooManyAlarms,
    TooManyRequests,
    RequestTooLarge,
    /// The request is within this member's limits, but not all members are known to support it.
    LargeRequestUnsupported,
    /// A range is too large to sort in memory, and its temporary file has failed.
    CannotSort(io::ErrorKind),
    /// The service instances that a lookup needs exceed this board's memory budget.
    CatalogTooLarge,
    /// This member cannot serve the request yet, usually because it is still receiving a copy of
    /// the leader's store. Another member may respond (gRPC: unavailable).
    NotReady,
    /// This member is a learner. Its data may be stale, so clients must not rely on it.
    IsLearner,
    /// Some member runs a version that does not support this kind of command.
    NotCapable,
    NoLeader,
    NotLeader,
    LeaderChanged,
    Timeout,
    MemberNotFound,
    MemberExists,
    PeerUrlExists,
    /// Another member has this name.
    NameTaken,
    /// Members are identified by keys, so adding one by its id alone is not possible.
    InviteRequired,
    TooManyLearners,
    /// A member that may be needed for quorum is not connected.
    UnhealthyCluster,
    MemberRemoved(NodeId),
    NotLearner,
    LearnerNotReady,
    /// Another membership change is in progress, or the leader has not committed in its term yet.
    MembershipBusy,
    BadLeaderTransferee,
    /// A leadership transfer timed out, so the next leader is unknown.
    TransferTimeout,
    /// The heartbeat interval or election timeout is invalid. Both are in milliseconds.
    BadTimeouts {
        heartbeat: u32,
        election: u32,
    },
    /// A cluster setting is out of range.
    OutOfRange {
        name: &'static str,
        given: u32,
        least: u32,
        most: u32,
    },
    /// The cluster is not waiting for founding boards.
    AlreadyFormed,
    /// The cluster is being formed by `size` boards, and `missing` of them have not joined yet.
    StillForming {
        missing: u32,
        size: u32,
    },
    /// The change would leave no voter, or too few started voters for a quorum.
    NotEnoughStartedMembers,
    /// Authentication or authorization failed.
    Auth(AuthError),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::EmptyKey => f.write_str("etcdserver: key is not provided"),
            Error::PrivateKeys => f.write_str(
                "etcdserver: permission denied: keys under /_solder/ belong to the cluster \
                 itself: `solder invite list` shows invitations, `solder invite remove ID` \
                 revokes them",
            ),
            Error::KeyTooLong { bytes } => write!(
                f,
                "etcdserver: key is too long ({bytes} bytes, limit {})",
                limits::KEY_BYTES_MAX
            ),
            Error::KeyNotFound => f.write_str("etcdserver: key not found"),
            Error::ValueProvided => f.write_str("etcdserver: value is provided"),
            Error::LeaseProvided => f.write_str("etcdserver: lease is provided"),
            Error::TooManyOps => f.write_str("etcdserver: too many operations in txn request"),
            Error::DuplicateKey => f.write_str("etcdserver: duplicate key given in txn request"),
            Error::Compacted(_) => {
                f.write_str("etcdserver: mvcc: required revision has been compacted")
            }
            Error::FutureRevision => {
                f.write_str("etcdserver: mvcc: required revision is a future revision")
            }
            Error::NoSpace => f.write_str("etcdserver: mvcc: database space exceeded"),
            Error::Corrupt => f.write_str("etcdserver: corrupt cluster"),
            Error::LeaseNotFound => f.write_str("etcdserver: requested lease not found"),
            Error::LeaseExists => f.write_str("etcdserver: lease already exists"),
            Error::LeaseTtlTooLarge => f.write_str("etcdserver: too large lease TTL"),
            Error::TooManyLeases => {
                write!(f, "etcdserver: too many leases (limit {}): revoke some", limits::LEASES_MAX)
            }
            Error::TooManyAlarms => write!(
                f,
                "etcdserver: too many alarms (limit {}): deactivate some",
                limits::ALARMS_MAX
            ),
            Error::TooManyRequests => f.write_str("etcdserver: too many requests"),
            Error::RequestTooLarge => f.write_str("etcdserver: request is too large"),
            Error::LargeRequestUnsupported => f.write_str(
                "etcdserver: not capable: a request above 1.5 MiB or 128 operations needs the \
                 support of every member. Start all members first",
            ),
            Error::CannotSort(cause) => write!(
                f,
                "etcdserver: cannot use a temporary file to sort this range ({cause}). Free some \
                 disk space, or request at most 1000 keys"
            ),
            Error::CatalogTooLarge => f.write_str(
                "these services need more memory than this board's catalog-bytes-max allows. \
                 Look up a single service, remove instances, or raise that limit",
            ),
            Error::NotReady => {
                f.write_str("etcdserver: not capable: this member is catching up: ask another one")
            }
            Error::IsLearner => f.write_str("etcdserver: rpc not supported for learner"),
            Error::NotCapable => f.write_str(
                "etcdserver: not capable: a member does not support this request. Upgrade it \
                 first",
            ),
            Error::NoLeader => f.write_str("etcdserver: no leader"),
            Error::NotLeader => f.write_str("etcdserver: not leader"),
            Error::LeaderChanged => f.write_str("etcdserver: leader changed"),
            Error::Timeout => f.write_str("etcdserver: request timed out"),
            Error::MemberNotFound => f.write_str("etcdserver: member not found"),
            Error::MemberExists => f.write_str("etcdserver: member ID already exist"),
            Error::PeerUrlExists => f.write_str("etcdserver: Peer URLs already exists"),
            Error::NameTaken => f.write_str("etcdserver: another member has that name already"),
            Error::InviteRequired => f.write_str(
                "this cluster identifies members by TLS keys, and `member add` does not know the \
                 new board's key. Start the board with a URL from `solder invite` instead",
            ),
            Error::TooManyLearners => {
                f.write_str("etcdserver: too many learner members in cluster")
            }
            Error::UnhealthyCluster => f.write_str("etcdserver: unhealthy cluster"),
            Error::MemberRemoved(id) => write!(
                f,
                "etcdserver: member {id} was removed for good: add the board under a new id"
            ),
            Error::NotLearner => f.write_str("etcdserver: can only promote a learner member"),
            Error::LearnerNotReady => f.write_str(
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
            Error::MembershipBusy => f.write_str(
                "etcdserver: another membership change is under way: try again when it is done",
            ),
            Error::BadLeaderTransferee => f.write_str("etcdserver: bad leader transferee"),
            Error::TransferTimeout => {
                f.write_str("etcdserver: request timed out, leader transfer took too long")
            }
            Error::BadTimeouts { heartbeat, election } => bad_timeouts(*heartbeat, *election, f),
            Error::OutOfRange { name, given, least, most } => {
                write!(f, "{name} is {given}, but must be from {least} to {most}")
            }
            Error::AlreadyFormed => f.write_str(
                "this cluster is not waiting for boards. It has already formed, or is about to",
            ),
            Error::StillForming { missing, size } => {
                write!(f, "etcdserver: not ready: waiting for {missing} more of {size} boards")
            }
            Error::NotEnoughStartedMembers => {
                f.write_str("etcdserver: re-configuration failed due to not enough started members")
            }
            Error::Auth(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for Error {}

impl From<AuthError> for Error {
    fn from(error: AuthError) -> Error {
        Error::Auth(error)
    }
}

/// The warning about a write without a result. etcd's messages do not say it, and cannot
/// change because clients match them.
pub const UNKNOWN_OUTCOME: &str =
    "The write may still take effect, or may have done so. Check before you repeat it";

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
fn bad_timeouts(heartbeat: u32, election: u32, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
