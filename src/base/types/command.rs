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
//! From level 4 on, a client's write also carries the auth revision at which it was authorized,
//! because it must not take effect at a later auth revision. The value 0 means that authentication
//! was disabled.
//!
//! ```text
//! | 0       | 1 ..              | .. end        |
//! | version | postcard(Command) | postcard(u64) |     version = 2
//! ```
//!
//! Requests have the same fields and semantics as in etcd. Fields that do not concern the store
//! (`serializable`, `physical`) are handled before the command is built.
//!
//! A *level* is a protocol version. Each kind of command belongs to a level, and is only proposed
//! once all members support that level.

use std::cell::Cell;

use serde::{Deserialize, Deserializer, Serialize, de};

use super::{AuthChange, Bytes, KeyRange, LeaseId, NodeId, Revision, Term, codec, limits};

/// The format that `Command::encode` writes.
const VERSION: u8 = 1;

/// The format that `Command::encode_authorized` writes.
const WITH_REVISION: u8 = 2;

/// The highest level that this version supports. Level 3 added no commands. It means that a member
/// stores no invitation secrets.
const LEVEL: u32 = 4;

/// The number of `Command` variants. The variant index that follows the version byte must be lower.
const KINDS: u32 = 15 + cfg!(feature = "testing") as u32;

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
        incarnation: u64,
    },
    /// A member's peer URLs, changed by an operator.
    UpdateMember {
        member: NodeId,
        peer_urls: Vec<String>,
    },
    UpdateCluster(ClusterChange),
    /// The key that identifies a member, and its hardware. Since level 2.
    Identify {
        member: NodeId,
        key: Bytes,
        board: Bytes,
    },
    /// Since level 2.
    Autopilot(AutopilotChange),
    /// Adds details to existing member rows. Removed members are skipped. Since level 2.
    Amend {
        members: Vec<NodeId>,
        /// The `MemberRow::since_s` for those members that have none yet.
        since_s: Option<u64>,
        /// The new `MemberRow::board`. Empty if the hardware id does not distinguish these members
        /// from others.
        board: Option<Bytes>,
    },
    /// Users, roles and their permissions. Since level 4.
    Auth(AuthChange),
    /// A no-op that belongs to the next level, so that tests can run mixed-version clusters.
    #[cfg(feature = "testing")]
    Probe,
}

/// A change of cluster-wide settings. Fields that are `None` stay unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterChange {
    /// Heartbeat interval and election timeout, in milliseconds. They only make sense together.
    pub timeouts_ms: Option<(u32, u32)>,
    /// Can only raise the level.
    pub level: Option<u32>,
}

/// A change of the autopilot's settings (see `ClusterRow`). Fields that are `None` stay unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotChange {
    pub voters_max: Option<u32>,
    pub replace_after_s: Option<u32>,
    pub learners_max: Option<u32>,
    pub forming: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutRequest {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: LeaseId,
    pub prev_kv: bool,
    pub ignore_value: bool,
    pub ignore_lease: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRangeRequest {
    pub range: KeyRange,
    pub prev_kv: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    pub range: KeyRange,
    /// The maximum number of rows. 0 or less means no limit.
    pub limit: i64,
    /// 0 or less means the newest revision.
    pub revision: Revision,
    pub sort_order: SortOrder,
    pub sort_target: SortTarget,
    pub keys_only: bool,
    pub count_only: bool,
    /// This and the next three bounds are inclusive. 0 means no bound.
    pub min_mod_revision: Revision,
    pub max_mod_revision: Revision,
    pub min_create_revision: Revision,
    pub max_create_revision: Revision,
}

impl RangeRequest {
    /// The maximum number of rows to return, if the request has a limit.
    pub fn rows_max(&self) -> Option<u64> {
        u64::try_from(self.limit).ok().filter(|&limit| limit > 0)
    }

    pub fn has_filters(&self) -> bool {
        let bounds = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        bounds.iter().any(|bound| bound.0 != 0)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SortTarget {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

/// A transaction. It runs `success` if all compares hold, and otherwise `failure`, all in one
/// revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnRequest {
    pub compare: Vec<Compare>,
    pub success: Vec<TxnOp>,
    pub failure: Vec<TxnOp>,
}

impl TxnRequest {
    /// Returns whether either branch directly contains a put. Nested puts are ignored: members that
    /// run version 0.1 apply them despite a `NoSpace` alarm, so all members must. They are rejected
    /// before they are proposed instead, using `has_put`.
    pub fn has_top_level_put(&self) -> bool {
        self.ops().any(|op| matches!(op, TxnOp::Put(_)))
    }

    /// Returns whether either branch contains a put, at any depth.
    pub fn has_put(&self) -> bool {
        self.ops().any(|op| match op {
            TxnOp::Put(_) => true,
            TxnOp::Txn(inner) => inner.has_put(),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => false,
        })
    }

    /// Returns whether either branch contains an operation other than a range.
    pub fn has_write(&self) -> bool {
        self.ops().any(|op| !matches!(op, TxnOp::Range(_)))
    }

    fn ops(&self) -> impl Iterator<Item = &TxnOp> {
        self.success.iter().chain(&self.failure)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOp {
    Range(RangeRequest),
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    #[serde(deserialize_with = "deserialize_nested")]
    Txn(Box<TxnRequest>),
}

/// A condition that holds if, for every key in `range`, comparing the key with `value` gives
/// `result`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    pub range: KeyRange,
    pub result: CompareResult,
    pub value: CompareValue,
}

impl Compare {
    /// Evaluates the compare for a missing key. Its version, revisions and lease count as 0, and a
    /// value compare fails.
    pub fn holds_without_key(&self) -> bool {
        let order = match &self.value {
            CompareValue::Version(operand) => 0.cmp(operand),
            CompareValue::Create(operand) | CompareValue::Mod(operand) => Revision(0).cmp(operand),
            CompareValue::Lease(operand) => 0.cmp(&operand.0),
            CompareValue::Value(_) => return false,
        };
        self.result.accepts(order)
    }
}

impl CompareResult {
    /// Returns whether a compare holds, given how the stored value is ordered relative to the
    /// operand.
    pub fn accepts(self, order: std::cmp::Ordering) -> bool {
        match self {
            CompareResult::Equal => order.is_eq(),
            CompareResult::NotEqual => order.is_ne(),
            CompareResult::Greater => order.is_gt(),
            CompareResult::Less => order.is_lt(),
            CompareResult::Unknown => true,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareResult {
    #[default]
    Equal,
    Greater,
    Less,
    NotEqual,
    /// An enum value that etcd does not define. As in etcd, such a compare is true.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompareValue {
    Version(i64),
    Create(Revision),
    Mod(Revision),
    Value(Bytes),
    Lease(LeaseId),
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

    /// The highest level that this version supports. It is raised for each new kind of command.
    /// Commands above the cluster's level (`ClusterRow::level`) are not proposed.
    #[cfg(not(feature = "testing"))]
    pub fn supported_level() -> u32 {
        LEVEL
    }

    /// The highest level that this version supports. Tests can set `SOLDER_TEST_LEVEL` to imitate
    /// an older or newer version.
    #[cfg(feature = "testing")]
    pub fn supported_level() -> u32 {
        static KNOWN: std::sync::OnceLock<u32> = std::sync::OnceLock::new();
        *KNOWN.get_or_init(|| match std::env::var("SOLDER_TEST_LEVEL").as_deref() {
            Ok("1") => LEVEL - 1,
            Ok("3") => LEVEL + 1,
            _ => LEVEL,
        })
    }

    /// The level that introduced this kind of command.
    pub fn level(&self) -> u32 {
        match self {
            #[cfg(feature = "testing")]
            Command::Probe => LEVEL + 1,
            Command::Auth(_) => Command::AUTH_LEVEL,
            Command::Identify { .. } | Command::Autopilot(_) | Command::Amend { .. } => 2,
            _ => 1,
        }
    }

    /// An estimate, so that encoding most commands needs only one allocation.
    fn expected_bytes(&self) -> usize {
        const FIELDS_BYTES: usize = 40;
        match self {
            Command::Put(put) => FIELDS_BYTES + put.key.len() + put.value.len(),
            _ => 4 * FIELDS_BYTES,
        }
    }

    pub fn encode(&self) -> Bytes {
        self.encode_as(VERSION).into()
    }

    /// Encodes a client's write together with the auth revision at which it was authorized.
    pub fn encode_authorized(&self, auth_revision: u64) -> Bytes {
        let bytes = self.encode_as(WITH_REVISION);
        postcard::to_io(&auth_revision, bytes).expect("writing to a Vec cannot fail").into()
    }

    fn encode_as(&self, version: u8) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.expected_bytes());
        bytes.push(version);
        postcard::to_io(self, bytes).expect("writing to a Vec cannot fail")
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
        let (version, body) = codec::split_version(bytes, WITH_REVISION)?;
        let (command, rest) = match postcard::take_from_bytes::<Command>(body) {
            Ok(decoded) => decoded,
            Err(_) if variant_index(body) >= KINDS => {
                return Err(DecodeError::Kind(variant_index(body)));
            }
            Err(error) => return Err(DecodeError::Malformed(error)),
        };
        let (auth_revision, rest) = match version {
            VERSION => (None, rest),
            _ => postcard::take_from_bytes(rest)
                .map(|(revision, rest)| (Some(revision), rest))
                .map_err(DecodeError::Malformed)?,
        };
        match rest {
            [] if command.level() <= Command::supported_level() => Ok((command, auth_revision)),
            [] => Err(DecodeError::Kind(variant_index(body))),
            _ => Err(DecodeError::Trailing),
        }
    }
}

/// Why a command could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("an empty command")]
    Empty,
    #[error(
        "a command in format {0}, but this version supports up to {WITH_REVISION}. Upgrade Solder"
    )]
    Version(u8),
    /// A command from a higher level, identified by its variant index.
    #[error("a command of kind {0}, but this version supports only commands up to level {level}. \
             Install the version that the other members run", level = Command::supported_level())]
    Kind(u32),
    #[error("a command that cannot be read: {0}")]
    Malformed(postcard::Error),
    #[error("a command with trailing bytes")]
    Trailing,
}

/// Reads the variant index at the start of an encoded command.
fn variant_index(body: &[u8]) -> u32 {
    postcard::take_from_bytes(body).map_or(0, |(kind, _)| kind)
}

/// Deserializes a nested transaction with a depth limit. Decoding is recursive, so untrusted input
/// could otherwise overflow the stack.
fn deserialize_nested<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Box<TxnRequest>, D::Error> {
    thread_local!(static DEPTH: Cell<usize> = const { Cell::new(0) });

    if DEPTH.get() >= limits::TXN_DEPTH_MAX {
        return Err(de::Error::custom("transactions nested too deep"));
    }
    DEPTH.set(DEPTH.get() + 1);
    let request = TxnRequest::deserialize(deserializer);
    DEPTH.set(DEPTH.get() - 1);
    request.map(Box::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_put() {
        let put = Command::Put(PutRequest {
            key: b"a".into(),
            value: b"1".into(),
            ..PutRequest::default()
        });
        let bytes = put.encode();
        assert_eq!(bytes[..], [1, 0, 1, b'a', 1, b'1', 0, 0, 0, 0]);
        assert_eq!(Command::decode(&bytes), Ok(put));
    }

    #[test]
    fn the_bytes_of_an_allowed_put() {
        let put = Command::Put(PutRequest {
            key: b"a".into(),
            value: b"1".into(),
            ..PutRequest::default()
        });
        let bytes = put.encode_authorized(300);
        assert_eq!(bytes[..], [2, 0, 1, b'a', 1, b'1', 0, 0, 0, 0, 0xac, 2]);
        assert_eq!(Command::decode_authorized(&bytes), Ok((put.clone(), Some(300))));
        assert_eq!(Command::decode_authorized(&put.encode()), Ok((put, None)));
        assert!(matches!(Command::decode(&bytes[..10]), Err(DecodeError::Malformed(_))));
        assert_eq!(Command::decode(&[&bytes[..], &[0]].concat()), Err(DecodeError::Trailing));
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
        let nest = |depth: usize| {
            (0..depth).fold(TxnRequest::default(), |inner, _| TxnRequest {
                success: vec![TxnOp::Txn(Box::new(inner))],
                ..TxnRequest::default()
            })
        };
        let deepest = Command::Txn(nest(limits::TXN_DEPTH_MAX));
        assert_eq!(Command::decode(&deepest.encode()), Ok(deepest));
        let deeper = Command::Txn(nest(limits::TXN_DEPTH_MAX + 1)).encode();
        assert!(matches!(Command::decode(&deeper), Err(DecodeError::Malformed(_))));
        // An error resets the depth counter.
        assert!(Command::decode(&Command::Txn(nest(2)).encode()).is_ok());
    }
}
