//! The commands in Raft log entries, and their encoding.
//!
//! ```text
//! | 0       | 1 ..                            |
//! | version | postcard(Command)               |     version = 1
//!
//! put "a" = "1":  01 00 01 61 01 31 00 00 00 00
//!                 |  |  |     |     |  prev_kv, ignore_value, ignore_lease: false
//!                 |  |  |     |     lease 0 (zigzag)
//!                 |  |  |     value, length first
//!                 |  |  key, length first
//!                 |  variant 0: Put
//!                 version
//! ```
//!
//! The *auth revision* counts the changes to users and roles. From level 4 on, a client's write
//! also carries the auth revision at which it was authorized, because it must not take effect at a
//! later auth revision. The value 0 means that authentication was disabled.
//!
//! ```text
//! | 0       | 1 ..              | .. end        |
//! | version | postcard(Command) | postcard(u64) |     version = 2
//! ```
//!
//! A transaction with more than 128 operations needs level 5. A member with a lower level would
//! reject it and continue with different data, so it has a format that makes such a member stop.
//!
//! ```text
//! | 0       | 1 ..              | .. end                |
//! | version | postcard(Command) | postcard(Option<u64>) |     version = 3
//! ```
//!
//! A *level*, or *feature level*, is a protocol version. Each kind of command belongs to a level,
//! and is only proposed once all members support that level.

use std::convert::Infallible;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};

use super::test_hooks::{HAS_TEST_HOOKS, test_variable};
use super::{
    AuthChange, AutopilotChange, Bytes, ClusterChange, DeleteRangeRequest, LeaseId, NodeId,
    PutRequest, Revision, Term, TxnRequest, codec, limits,
};

/// The format that `Command::encode` writes.
const VERSION: u8 = 1;

/// The format that `Command::encode_authorized` writes.
const WITH_REVISION: u8 = 2;

/// The format of a transaction with more than `limits::TXN_OPS_MAX` operations.
const MANY_OPS: u8 = 3;

/// The highest level that this version supports. Level 3 added no commands. It means that a member
/// stores no invitation secrets.
const LEVEL: u32 = 5;

/// The number of `Command` variants. The variant index that follows the version byte must be lower.
/// A release build does not decode `Probe`.
const VARIANT_COUNT: u32 = if HAS_TEST_HOOKS { 16 } else { 15 };

/// A command to the store. Every member that applies it at the same log index gets the same result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact {
        revision: Revision,
    },
    /// The proposer chooses the id, and has already raised `ttl_s` to the minimum.
    LeaseGrant {
        id: LeaseId,
        ttl_s: i64,
    },
    /// If `only_in` is set, the command only takes effect if its entry has that term. A leader's
    /// proposal to revoke an expired lease must not take effect after the leader was deposed.
    LeaseRevoke {
        id: LeaseId,
        only_in: Option<Term>,
    },
    /// Records the remaining time of long leases, as tracked by the leader, for the next leader.
    LeaseCheckpoint {
        leases: Vec<LeaseRemaining>,
        only_in: Option<Term>,
    },
    Alarm(AlarmRequest),
    /// Publishes a member's own details when it starts serving. It is rejected if the board has the
    /// member's id but has lost the member's data.
    Publish {
        member: NodeId,
        name: String,
        client_urls: Vec<String>,
        level: u32,
        /// The random ID of the member's data directory.
        incarnation: u64,
    },
    /// A member's peer URLs, changed by an operator or by the member after an address change.
    UpdateMember {
        member: NodeId,
        peer_urls: Vec<String>,
    },
    UpdateCluster(ClusterChange),
    /// Sets the hash of a member's public key, and its hardware id (`board`). Since level 2.
    Identify {
        member: NodeId,
        key: Bytes,
        board: Bytes,
    },
    /// Changes the settings for choosing voters automatically. Since level 2.
    Autopilot(AutopilotChange),
    /// Adds details to existing member rows. Removed members are skipped. Since level 2.
    Amend {
        members: Vec<NodeId>,
        /// The Unix time at which the role began, for those members that have no such time yet.
        since_s: Option<u64>,
        /// The new hardware id. Empty if the id does not distinguish these members
        /// from others.
        board: Option<Bytes>,
    },
    /// Users, roles and their permissions. Since level 4.
    Auth(AuthChange),
    /// A no-op that belongs to the next level, so that tests can run mixed-version clusters.
    Probe,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRemaining {
    pub id: LeaseId,
    pub remaining_s: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmRequest {
    pub action: AlarmAction,
    pub member: NodeId,
    pub kind: AlarmKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmAction {
    Activate,
    Deactivate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlarmKind {
    NoSpace,
    Corrupt,
}

impl Command {
    /// The level that introduced users, and the auth revision in clients' writes.
    pub const AUTH_LEVEL: u32 = 4;

    /// The level that allows commands beyond `limits::COMMAND_BYTES_MAX` and `limits::TXN_OPS_MAX`.
    pub const LARGE_LEVEL: u32 = 5;

    /// The level that a cluster adopts when all its members support the level `supported`.
    /// `LARGE_LEVEL` waits until a command needs it, because it raises the memory limits.
    pub fn automatic_level(supported: u32) -> u32 {
        if supported == Command::LARGE_LEVEL { Command::AUTH_LEVEL } else { supported }
    }

    /// The highest level that this version supports. It is raised for each new kind of command.
    /// Commands above the cluster's level (`ClusterRow::level`) are not proposed.
    ///
    /// Tests can set `SOLDER_TEST_LEVEL` to 1 to imitate the previous level, or to 3 to imitate the
    /// next level.
    pub fn supported_level() -> u32 {
        static SUPPORTED: OnceLock<u32> = OnceLock::new();
        *SUPPORTED.get_or_init(|| match test_variable("SOLDER_TEST_LEVEL").as_deref() {
            Some("1") => LEVEL - 1,
            Some("3") => LEVEL + 1,
            _ => LEVEL,
        })
    }

    /// Recognizes an encoded `Compact` by its variant number, without decoding the command.
    pub fn is_compaction(encoded: &[u8]) -> bool {
        const COMPACT_VARIANT: u8 = 3;
        encoded.get(1) == Some(&COMPACT_VARIANT)
    }

    /// The level that introduced this kind of command.
    pub fn level(&self) -> u32 {
        match self {
            Command::Probe => LEVEL + 1,
            Command::Txn(txn) if txn.op_count() > limits::TXN_OPS_MAX => Command::LARGE_LEVEL,
            Command::Auth(_) => Command::AUTH_LEVEL,
            Command::Identify { .. } | Command::Autopilot(_) | Command::Amend { .. } => 2,
            _ => 1,
        }
    }

    /// An estimate, so that encoding most commands needs only one allocation.
    fn expected_bytes(&self) -> usize {
        /// Enough for the lengths, lease and flags of a put.
        const FIELDS_BYTES: usize = 40;

        match self {
            Command::Put(put) => FIELDS_BYTES + put.key.len() + put.value.len(),
            _ => 4 * FIELDS_BYTES,
        }
    }

    pub fn encode(&self) -> Bytes {
        self.encode_with(None)
    }

    /// Encodes a client's write together with the auth revision at which it was authorized.
    pub fn encode_authorized(&self, auth_revision: u64) -> Bytes {
        self.encode_with(Some(auth_revision))
    }

    fn encode_with(&self, auth_revision: Option<u64>) -> Bytes {
        let encoded = if self.level() == Command::LARGE_LEVEL {
            postcard::serialize_with_flavor(&auth_revision, self.encode_as(MANY_OPS))
        } else if let Some(revision) = auth_revision {
            postcard::serialize_with_flavor(&revision, self.encode_as(WITH_REVISION))
        } else {
            Ok(self.encode_as(VERSION))
        };
        encoded.expect("writing to a Vec cannot fail").into()
    }

    fn encode_as(&self, version: u8) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.expected_bytes());
        bytes.push(version);
        postcard::serialize_with_flavor(self, bytes).expect("writing to a Vec cannot fail")
    }

    /// Decodes a command. Fails if the format is too new or the bytes are invalid. Either way the
    /// writer made a mistake, so a member that finds such a command in its log stops instead of
    /// skipping it.
    pub fn decode(bytes: &[u8]) -> Result<Command, DecodeError> {
        Command::decode_authorized(bytes).map(|(command, _)| command)
    }

    /// Decodes a command, and the auth revision at which a client's write was authorized. The
    /// revision is `None` if the cluster itself wrote the command, or if the cluster was below
    /// level 4 when it was proposed.
    pub fn decode_authorized(bytes: &[u8]) -> Result<(Command, Option<u64>), DecodeError> {
        let (version, body) = codec::split_version(bytes, MANY_OPS)?;
        let (command, rest) = match postcard::take_from_bytes::<Command>(body) {
            Ok(decoded) => decoded,
            Err(_) if variant_index(body) >= VARIANT_COUNT => {
                return Err(DecodeError::Kind(variant_index(body)));
            }
            Err(error) => return Err(DecodeError::Malformed(error)),
        };

        let auth_revision = match version {
            MANY_OPS => codec::decode(rest)?,
            WITH_REVISION => Some(codec::decode(rest)?),
            _ if rest.is_empty() => None,
            _ => return Err(DecodeError::Trailing),
        };

        if command.level() > Command::supported_level() {
            return Err(DecodeError::Kind(variant_index(body)));
        }
        Ok((command, auth_revision))
    }
}

/// Why a command, or a row of the `members` table, could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("an empty command")]
    Empty,
    #[error("a command in format {0}, but this version supports up to {MANY_OPS}. Upgrade Solder")]
    Version(u8),
    /// A command from a higher level, identified by its variant index.
    #[error(
        "a command of kind {0}, but this version supports only commands up to level {level}. \
         Install the version that the other members run",
        level = Command::supported_level()
    )]
    Kind(u32),
    #[error("a command that cannot be read: {0:?}")]
    Malformed(postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>),
    #[error("a command with trailing bytes")]
    Trailing,
}

/// Reads the variant index at the start of an encoded command.
fn variant_index(body: &[u8]) -> u32 {
    postcard::take_from_bytes(body).map_or(0, |(kind, _)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TxnOp;

    fn sample_put() -> Command {
        Command::Put(PutRequest { key: b"a".into(), value: b"1".into(), ..PutRequest::default() })
    }

    fn nested_txn(depth: usize) -> Command {
        let mut txn = TxnRequest::default();
        for _ in 0..depth {
            txn = TxnRequest { success: vec![TxnOp::Txn(Box::new(txn))], ..TxnRequest::default() };
        }
        Command::Txn(txn)
    }

    #[test]
    fn encodes_a_put_in_the_documented_format() {
        let put = sample_put();
        let bytes = put.encode();

        assert_eq!(bytes[..], [1, 0, 1, b'a', 1, b'1', 0, 0, 0, 0]);
        assert_eq!(Command::decode(&bytes), Ok(put));
    }

    #[test]
    fn an_authorized_put_ends_with_the_auth_revision() {
        let put = sample_put();
        let bytes = put.encode_authorized(300);

        assert_eq!(bytes[..], [2, 0, 1, b'a', 1, b'1', 0, 0, 0, 0, 0xac, 2]);
        assert_eq!(Command::decode_authorized(&bytes), Ok((put.clone(), Some(300))));
        assert_eq!(Command::decode_authorized(&put.encode()), Ok((put, None)));

        assert!(matches!(Command::decode(&bytes[..10]), Err(DecodeError::Malformed(_))));
        assert_eq!(Command::decode(&[&bytes[..], &[0]].concat()), Err(DecodeError::Trailing));
    }

    #[test]
    fn only_a_transaction_with_many_operations_has_format_3() {
        let txn = |ops| {
            let success = vec![TxnOp::Put(PutRequest::default()); ops];
            TxnRequest { success, ..TxnRequest::default() }
        };
        assert_eq!(Command::Txn(txn(128)).encode()[0], 1);

        let nested = TxnRequest { failure: vec![TxnOp::Txn(Box::new(txn(128)))], ..txn(0) };
        for command in [Command::Txn(txn(129)), Command::Txn(nested)] {
            assert_eq!(command.encode()[0], 3);
            assert_eq!(Command::decode_authorized(&command.encode()), Ok((command.clone(), None)));

            let authorized = command.encode_authorized(7);
            assert_eq!(Command::decode_authorized(&authorized), Ok((command, Some(7))));
        }
    }

    #[test]
    fn invalid_commands_are_refused() {
        assert_eq!(Command::decode(&[]), Err(DecodeError::Empty));
        assert_eq!(Command::decode(&[9, 0]), Err(DecodeError::Version(9)));
        assert!(matches!(Command::decode(&[1, 0, 5]), Err(DecodeError::Malformed(_))));
        assert_eq!(Command::decode(&[1, 3, 2, 0]), Err(DecodeError::Trailing));
    }

    #[test]
    fn nesting_is_bounded() {
        let deepest = nested_txn(limits::TXN_DEPTH_MAX);
        assert_eq!(Command::decode(&deepest.encode()), Ok(deepest));

        let too_deep = nested_txn(limits::TXN_DEPTH_MAX + 1).encode();
        assert!(matches!(Command::decode(&too_deep), Err(DecodeError::Malformed(_))));

        // An error resets the depth counter.
        assert!(Command::decode(&nested_txn(2).encode()).is_ok());
    }
}
