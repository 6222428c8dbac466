//! The reasons for rejecting a connection: their codes in a greeting, and their explanations.
//!
//! The *caller* is the board that dialled, and the *callee* is the board that it reached.

use super::Greeting;

/// Why a connection is rejected. The numeric codes are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRejection {
    /// There is no common version.
    VersionMismatch,
    /// The two boards belong to different clusters.
    OtherCluster,
    /// The caller wanted to reach a different member.
    WrongMember,
    /// The caller was permanently removed from the cluster.
    Removed,
    /// The caller is not a member, and the rejecting member's table is known to be current.
    NotMember,
    /// Both sides have the same id.
    DuplicateId,
    /// Too many guests (members that are not in this board's table yet) are connected.
    Busy,
    /// The caller's data directory is not the one that this member had: its disk was wiped.
    WipedDisk,
    /// One side did not present the key that the member table lists for it.
    WrongKey,
    /// The caller did not present a certificate from the cluster's CA.
    NoCertificate,
    /// Joining needs TLS.
    TlsRequired,
    /// The caller asks for the CA key, which only voters get.
    NotVoter,
    /// The called member does not have the CA key.
    NoCaKey,
    /// The called board was restored from a backup of the caller's cluster, and is now a new
    /// cluster.
    Restored,
    /// The caller is a guest, and has not proven the guest secrets. See `link::guest_proof`.
    Unproven,
    /// A reason that only newer versions know.
    Unknown(u8),
}

impl PeerRejection {
    pub(super) fn code(self) -> u8 {
        match self {
            PeerRejection::VersionMismatch => 1,
            PeerRejection::OtherCluster => 2,
            PeerRejection::WrongMember => 3,
            PeerRejection::Removed => 4,
            PeerRejection::NotMember => 5,
            PeerRejection::DuplicateId => 6,
            PeerRejection::Busy => 7,
            PeerRejection::WipedDisk => 8,
            PeerRejection::WrongKey => 9,
            PeerRejection::NoCertificate => 10,
            PeerRejection::TlsRequired => 11,
            PeerRejection::NotVoter => 12,
            PeerRejection::NoCaKey => 13,
            PeerRejection::Restored => 14,
            PeerRejection::Unproven => 15,
            PeerRejection::Unknown(code) => code,
        }
    }

    /// Returns `None` for code 0, which means that the connection is not rejected.
    pub(super) fn from_code(code: u8) -> Option<PeerRejection> {
        let reason = match code {
            0 => return None,
            1 => PeerRejection::VersionMismatch,
            2 => PeerRejection::OtherCluster,
            3 => PeerRejection::WrongMember,
            4 => PeerRejection::Removed,
            5 => PeerRejection::NotMember,
            6 => PeerRejection::DuplicateId,
            7 => PeerRejection::Busy,
            8 => PeerRejection::WipedDisk,
            9 => PeerRejection::WrongKey,
            10 => PeerRejection::NoCertificate,
            11 => PeerRejection::TlsRequired,
            12 => PeerRejection::NotVoter,
            13 => PeerRejection::NoCaKey,
            14 => PeerRejection::Restored,
            15 => PeerRejection::Unproven,
            code => PeerRejection::Unknown(code),
        };
        Some(reason)
    }

    /// Explains the refusal to users of either board, with the next step. `caller` and `callee` are
    /// the two greetings.
    pub(crate) fn describe(self, caller: &Greeting, callee: &Greeting) -> String {
        let caller_id = caller.from;
        let callee_id = callee.from;

        match self {
            PeerRejection::VersionMismatch => format!(
                "member {caller_id} supports protocol versions {} to {}, but member {callee_id} \
                 supports {} to {}. Stop all boards, upgrade them, and start them",
                caller.min_version, caller.max_version, callee.min_version, callee.max_version
            ),
            PeerRejection::OtherCluster => format!(
                "member {} belongs to cluster {}, but member {} belongs to cluster {}. Either a \
                 peer URL points to a board in another cluster, or a board has data from an \
                 earlier cluster",
                caller.from, caller.cluster, callee.from, callee.cluster
            ),
            PeerRejection::WrongMember => format!(
                "the peer URL of member {} belongs to member {}. Correct the URL with `solder \
                 member update`",
                caller.to, callee.from
            ),
            // An older `solder join` matches "was removed from the cluster".
            PeerRejection::Removed => format!(
                "member {caller_id} was removed from the cluster. To add the board again, stop it, \
                 clear its whole data directory, and start it with a URL from `solder invite`. If \
                 the cluster was set up with --initial-cluster, use `solder member add` instead of \
                 a URL"
            ),
            PeerRejection::NotMember => format!(
                "member {caller_id} is not in the cluster's member list. Start it with a URL from \
                 `solder invite`. If the cluster was set up with --initial-cluster, use `solder \
                 member add` instead"
            ),
            PeerRejection::DuplicateId => format!(
                "two boards claim to be member {caller_id}, but only one may run. Either a data \
                 directory was copied, or a peer URL points back to the connecting board"
            ),
            PeerRejection::Busy => {
                format!(
                    "member {callee_id} has too many connections from unknown boards. It will \
                     accept more shortly"
                )
            }
            // An older `solder join` matches "has already been bootstrapped".
            PeerRejection::WipedDisk => format!(
                "member {caller_id} has already been bootstrapped with different data. The board \
                 has lost its voting record, so it must not rejoin with its old ID. Run `solder \
                 member remove {caller_id}`, clear the board's whole data directory, and start it \
                 with a URL from `solder invite`. If the cluster was set up with \
                 --initial-cluster, use `solder member add` and --initial-cluster-state existing \
                 instead of a URL"
            ),
            PeerRejection::WrongKey => format!(
                "the board that connects as member {caller_id} presented neither that member's key \
                 nor a certificate for that ID. It is a different board, or it has another board's \
                 tls directory. Restore its original tls directory, or clear its data directory \
                 and join again"
            ),
            PeerRejection::NoCertificate => format!(
                "member {callee_id} only accepts boards that present a certificate from its \
                 cluster. Join with a URL from `solder invite`, and connect to an https:// peer \
                 URL"
            ),
            PeerRejection::TlsRequired => {
                "joining needs TLS. Use an https:// URL from `solder invite`".into()
            }
            PeerRejection::NotVoter => {
                format!("member {caller_id} is not a voter, according to member {callee_id}")
            }
            PeerRejection::NoCaKey => {
                format!("member {callee_id} does not have the CA key")
            }
            PeerRejection::Restored => {
                format!(
                    "member {} was restored from a backup, and now belongs to another cluster",
                    caller.to
                )
            }
            PeerRejection::Unproven => format!(
                "member {callee_id} does not know member {caller_id}, which may have been admitted \
                 with a stolen SD card. If `solder member list` on the leader shows both, run \
                 `solder move-leader` with a member that {callee_id} knows"
            ),
            PeerRejection::Unknown(code) => {
                format!(
                    "member {callee_id} rejected the connection with reason code {code}, which \
                     this version does not know"
                )
            }
        }
    }
}

/// A rejected connection, with the two greetings that are needed to explain it.
#[derive(Debug, thiserror::Error)]
#[error("{}", reason.describe(caller, callee))]
pub(crate) struct Refusal {
    pub(crate) reason: PeerRejection,
    caller: Box<Greeting>,
    callee: Box<Greeting>,
}

impl Refusal {
    pub(crate) fn new(reason: PeerRejection, caller: &Greeting, callee: &Greeting) -> Refusal {
        Refusal { reason, caller: Box::new(*caller), callee: Box::new(*callee) }
    }
}
