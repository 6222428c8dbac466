//! The rows of the store's `members` table: the details of each member, and the cluster-wide
//! settings.
//!
//! ```text
//! | 0       | 1 ..             |
//! | version | postcard(fields) |     version 1: up to `incarnation` (member) or `level` (cluster); 2: all fields
//! ```
//!
//! A member's row is stored under its id. No member has id 0, and that row holds the cluster's
//! settings. A row that uses none of the version 2 fields is written as version 1, so that members
//! at level 1 can read it.
//!
//! A *level* is a version of the cluster's protocol. The *autopilot* chooses the voters
//! automatically. A member has *served* once it has started and published its name and incarnation.
//!
//! *Automatic* timeouts come from a board profile, and a voter with a slower profile may raise
//! them. Their election timeout is ten heartbeats, and is stored as 1 ms less. A new field would
//! lock out older versions, which cannot decode it. They round the stored value up to whole
//! heartbeats, so they run with the same timeouts.

use serde::{Deserialize, Serialize};

use super::codec::{decode, encode, split_version};
use super::{Bytes, DecodeError};

/// The version of an encoded `RoleChange`.
const ROLE_CHANGE_V1: u8 = 1;

/// The row format of level 1.
const ROW_V1: u8 = 1;
/// The row format of level 2, which added the fields for keys and the autopilot.
const ROW_V2: u8 = 2;

/// The row of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    /// Empty: the member was added, but has never served.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    /// The highest level that the member supports (`Command::supported_level`). 0 before it has
    /// served.
    pub level: u32,
    /// A random id of its data directory, used to detect a board that has the member's id but has
    /// lost its data. 0 before it has served.
    pub incarnation: u64,
    /// SHA-256 of its public key, 32 bytes. Empty: it is identified by certificate files.
    pub key: Bytes,
    /// Identifies its hardware, so that a board is recognized when it comes back without its data.
    /// Empty: unknown, or shared with another board.
    pub board: Bytes,
    /// The member holds data only, and never votes.
    pub is_replica: bool,
    /// When it became a voter or learner, in Unix seconds on the clock of the board that caused the
    /// change. It is only used for display. 0 means unknown.
    pub since_s: u64,
}

/// Additional data in the entry of a promotion or demotion. Written only when all members have
/// level 2.
///
/// ```text
/// | 0       | 1 ..                            |
/// | version | postcard(since_s, why)          |     version = 1
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleChange {
    /// The new `MemberRow::since_s`.
    pub since_s: u64,
    /// The reason, for users. Empty: an operator requested the change.
    pub why: String,
}

/// The cluster-wide settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRow {
    /// This and the next two fields are 0 until they are set.
    pub heartbeat_ms: u32,
    pub election_ms: u32,
    /// The cluster's protocol level, which never decreases. Commands of higher levels are not
    /// proposed, because some member could not decode them.
    pub level: u32,
    /// The maximum number of voters. 0 means that operators decide which members vote, as in etcd.
    pub voters_max: u32,
    /// A voter that is unreachable for this long is replaced.
    pub replace_after_s: u32,
    /// The maximum number of learners. 0 means that each member's own setting applies.
    pub learners_max: u32,
    /// The number of founding boards. The cluster accepts no writes until all have joined. 0 once
    /// it is formed.
    pub forming: u32,
    /// The id of the cluster that this one was restored from, and whose CA and invitations it
    /// inherited. 0 if none.
    pub follows: u64,
}

impl MemberRow {
    pub fn encode(&self) -> Bytes {
        let v1_fields =
            (&self.name, &self.peer_urls, &self.client_urls, self.level, self.incarnation);
        let fits_v1 =
            self.key.is_empty() && self.board.is_empty() && !self.is_replica && self.since_s == 0;
        if fits_v1 { encode(ROW_V1, &v1_fields) } else { encode(ROW_V2, self) }
    }

    pub fn decode(bytes: &[u8]) -> Result<MemberRow, DecodeError> {
        match split_version(bytes, ROW_V2)? {
            (ROW_V1, fields) => {
                let (name, peer_urls, client_urls, level, incarnation) = decode(fields)?;
                Ok(MemberRow {
                    name,
                    peer_urls,
                    client_urls,
                    level,
                    incarnation,
                    ..MemberRow::default()
                })
            }
            (_, fields) => decode(fields),
        }
    }

    pub fn has_served(&self) -> bool {
        !self.name.is_empty() && self.incarnation != 0
    }
}

impl RoleChange {
    pub fn encode(&self) -> Bytes {
        encode(ROLE_CHANGE_V1, self)
    }

    /// Returns `None` for invalid bytes, which includes anything that versions before 0.1 wrote
    /// here.
    pub fn decode(bytes: &[u8]) -> Option<RoleChange> {
        decode(bytes.strip_prefix(&[ROLE_CHANGE_V1])?).ok()
    }
}

impl ClusterRow {
    /// A sentinel value of `forming`: the founding board is not yet ready to admit the others.
    pub const FORMING_NOT_READY: u32 = u32::MAX;

    /// Heartbeat interval and election timeout, in milliseconds, if they are set.
    pub fn timeouts_ms(&self) -> Option<(u32, u32)> {
        Some((
            self.heartbeat_ms,
            self.election_ms.saturating_add(self.has_automatic_timeouts().into()),
        ))
        .filter(|(heartbeat, election)| *heartbeat > 0 && *election > 0)
    }

    pub fn has_automatic_timeouts(&self) -> bool {
        u64::from(self.election_ms) + 1 == 10 * u64::from(self.heartbeat_ms)
    }

    /// The values to store for these timeouts. Only a timeout of ten heartbeats can be automatic.
    pub fn stored_timeouts(
        (heartbeat_ms, election_ms): (u32, u32),
        is_automatic: bool,
    ) -> (u32, u32) {
        match heartbeat_ms.saturating_mul(10).checked_sub(election_ms) {
            Some(0) if is_automatic => (heartbeat_ms, election_ms - 1),
            Some(1) => (heartbeat_ms, election_ms + 1),
            _ => (heartbeat_ms, election_ms),
        }
    }

    pub fn encode(&self) -> Bytes {
        let settings = [self.voters_max, self.replace_after_s, self.learners_max, self.forming];
        let fits_v1 = settings == [0; 4] && self.follows == 0;
        if fits_v1 {
            encode(ROW_V1, &(self.heartbeat_ms, self.election_ms, self.level))
        } else {
            encode(ROW_V2, self)
        }
    }

    pub fn decode(bytes: &[u8]) -> Result<ClusterRow, DecodeError> {
        match split_version(bytes, ROW_V2)? {
            (ROW_V1, fields) => {
                let (heartbeat_ms, election_ms, level) = decode(fields)?;
                Ok(ClusterRow { heartbeat_ms, election_ms, level, ..ClusterRow::default() })
            }
            (_, fields) => decode(fields),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_changes_are_decoded_as_encoded() {
        let change = RoleChange { since_s: 300, why: "why".into() };
        let bytes = change.encode();
        assert_eq!(bytes[..], *b"\x01\xac\x02\x03why");
        assert_eq!(RoleChange::decode(&bytes), Some(change));
        for other in [&b""[..], b"\x01", b"\x02\x00\x00", b"\x01\x00\x00\x00", b"words"] {
            assert_eq!(RoleChange::decode(other), None, "{other:?}");
        }
    }

    #[test]
    fn only_timeouts_from_a_profile_are_automatic() {
        let read_back = |timeouts, is_automatic| {
            let (heartbeat_ms, election_ms) = ClusterRow::stored_timeouts(timeouts, is_automatic);
            let row = ClusterRow { heartbeat_ms, election_ms, ..ClusterRow::default() };
            assert_eq!(
                election_ms.div_ceil(heartbeat_ms),
                timeouts.1.div_ceil(timeouts.0),
                "older versions"
            );
            (row.timeouts_ms(), row.has_automatic_timeouts())
        };
        assert_eq!(read_back((100, 1000), true), (Some((100, 1000)), true));
        assert_eq!(read_back((100, 1000), false), (Some((100, 1000)), false));
        assert_eq!(read_back((100, 999), false), (Some((100, 1000)), false));
        assert_eq!(read_back((100, 3000), true), (Some((100, 3000)), false));
        assert!(!ClusterRow::default().has_automatic_timeouts());
    }

    #[test]
    fn rows_are_decoded_as_encoded() {
        let row = MemberRow {
            name: "a".into(),
            peer_urls: vec!["http://h:1".into()],
            client_urls: Vec::new(),
            level: 1,
            incarnation: 300,
            ..MemberRow::default()
        };
        let bytes = row.encode();
        assert_eq!(bytes[..], *b"\x01\x01a\x01\x0ahttp://h:1\x00\x01\xac\x02");
        assert_eq!(MemberRow::decode(&bytes), Ok(row.clone()));
        let joined = MemberRow { key: b"k".into(), board: b"b".into(), since_s: 3, ..row };
        let bytes = joined.encode();
        assert_eq!(bytes[..], *b"\x02\x01a\x01\x0ahttp://h:1\x00\x01\xac\x02\x01k\x01b\x00\x03");
        assert_eq!(MemberRow::decode(&bytes), Ok(joined));
        let cluster =
            ClusterRow { heartbeat_ms: 1, election_ms: 2, level: 3, ..ClusterRow::default() };
        assert_eq!(cluster.encode()[..], [1, 1, 2, 3]);
        assert_eq!(ClusterRow::decode(&[1, 1, 2, 3]), Ok(cluster.clone()));
        let led = ClusterRow {
            voters_max: 5,
            replace_after_s: 6,
            learners_max: 7,
            forming: 8,
            ..cluster
        };
        let led = ClusterRow { follows: 9, ..led };
        assert_eq!(led.encode()[..], [2, 1, 2, 3, 5, 6, 7, 8, 9]);
        assert_eq!(ClusterRow::decode(&led.encode()), Ok(led));
        assert_eq!(ClusterRow::decode(&[]), Err(DecodeError::Empty));
        assert_eq!(ClusterRow::decode(&[3, 0, 0, 0]), Err(DecodeError::Version(3)));
        assert_eq!(ClusterRow::decode(&[1, 0, 0, 0, 9]), Err(DecodeError::Trailing));
        assert!(matches!(ClusterRow::decode(&[1, 0]), Err(DecodeError::Malformed(_))));
    }
}
