//! The details of each member, which the store's `members` table holds under the member's id.
//!
//! ```text
//! | 0       | 1 ..             |
//! | version | postcard(fields) |     version 1: up to `incarnation`; 2: all fields
//! ```
//!
//! A row that uses none of the version 2 fields is written as version 1, so that members at level 1
//! can read it.
//!
//! A *level* is a version of the cluster's protocol. The *autopilot* chooses the voters
//! automatically. A member has *served* once it has started and published its name and incarnation.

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
    /// The member holds the data, but never votes. Users see it as the role `replica`.
    pub is_permanent_learner: bool,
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

impl MemberRow {
    pub fn encode(&self) -> Bytes {
        let fits_v1 = self.key.is_empty()
            && self.board.is_empty()
            && !self.is_permanent_learner
            && self.since_s == 0;
        if !fits_v1 {
            return encode(ROW_V2, self);
        }

        let v1_fields =
            (&self.name, &self.peer_urls, &self.client_urls, self.level, self.incarnation);
        encode(ROW_V1, &v1_fields)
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

    /// Returns `None` for invalid bytes.
    pub fn decode(bytes: &[u8]) -> Option<RoleChange> {
        let fields = bytes.strip_prefix(&[ROLE_CHANGE_V1])?;
        decode(fields).ok()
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
    }
}
