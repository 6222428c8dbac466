//! The cluster-wide settings, which the store's `members` table holds under id 0.
//!
//! ```text
//! | 0       | 1 ..             |
//! | version | postcard(fields) |     version 1: up to `level`; 2: all fields
//! ```
//!
//! A row that uses none of the version 2 fields is written as version 1, so that members at level 1
//! can read it. A *level* is a version of the cluster's protocol. The *autopilot* chooses the
//! voters automatically.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::codec::{decode, encode, split_version};
use super::{Bytes, DecodeError};

/// The row format of level 1.
const ROW_V1: u8 = 1;
/// The row format of level 2, which added the fields for the autopilot.
const ROW_V2: u8 = 2;

/// The length of an automatic election timeout, in heartbeat intervals.
const AUTOMATIC_HEARTBEATS: u64 = 10;

/// The cluster-wide settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRow {
    /// All zero until they are set.
    pub timeouts: Timeouts,
    /// The cluster's protocol level, which never decreases. Commands of higher levels are not
    /// proposed, because some member could not decode them.
    pub level: u32,
    /// The maximum number of voters. 0 means that operators decide which members vote, as in etcd.
    pub voters_max: u32,
    /// A voter that is unreachable for this long is replaced.
    pub replace_after_s: u32,
    /// The maximum number of learners. 0 means that each member's own setting applies.
    pub learners_max: u32,
    pub forming: Forming,
    /// The id of the cluster that this one was restored from, and whose CA and invitations it
    /// inherited. 0 if none.
    pub follows: u64,
}

/// A change of cluster-wide settings. Fields that are `None` stay unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterChange {
    pub timeouts: Option<Timeouts>,
    /// Can only raise the level.
    pub level: Option<u32>,
}

/// A change of the autopilot's settings (see `ClusterRow`). Fields that are `None` stay unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotChange {
    pub voters_max: Option<u32>,
    pub replace_after_s: Option<u32>,
    pub learners_max: Option<u32>,
    pub forming: Option<Forming>,
}

/// The cluster's Raft timeouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    pub heartbeat_ms: u32,
    pub election_ms: u32,
    /// The timeouts come from a *profile*, the defaults for a kind of board. A voter with a slower
    /// profile may raise them. This is only stored for an election timeout of ten heartbeats.
    pub is_automatic: bool,
}

/// Whether the cluster is waiting for its founding boards. It accepts no writes until all have
/// joined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "u32", into = "u32")]
pub enum Forming {
    #[default]
    Done,
    /// The first board is not yet ready to admit the others.
    NotReady,
    /// The cluster waits until it has this many boards.
    Boards(u32),
}

impl ClusterRow {
    /// Heartbeat interval and election timeout, in milliseconds, if they are set.
    pub fn timeouts_ms(&self) -> Option<(u32, u32)> {
        let Timeouts { heartbeat_ms, election_ms, .. } = self.timeouts;
        if heartbeat_ms == 0 || election_ms == 0 {
            return None;
        }
        Some((heartbeat_ms, election_ms))
    }

    pub fn encode(&self) -> Bytes {
        let fits_v1 = self.voters_max == 0
            && self.replace_after_s == 0
            && self.learners_max == 0
            && u32::from(self.forming) == 0
            && self.follows == 0;

        if fits_v1 { encode(ROW_V1, &(self.timeouts, self.level)) } else { encode(ROW_V2, self) }
    }

    pub fn decode(bytes: &[u8]) -> Result<ClusterRow, DecodeError> {
        match split_version(bytes, ROW_V2)? {
            (ROW_V1, fields) => {
                let (timeouts, level) = decode(fields)?;
                Ok(ClusterRow { timeouts, level, ..ClusterRow::default() })
            }
            (_, fields) => decode(fields),
        }
    }
}

impl Timeouts {
    /// Returns the heartbeat interval and election timeout as they are encoded.
    ///
    /// The encoding has no third field, so automatic timeouts are marked by storing 1 ms less than
    /// ten heartbeats.
    pub fn to_stored(self) -> (u32, u32) {
        let election_ms = match ms_below_automatic(self.heartbeat_ms, self.election_ms) {
            Some(0) if self.is_automatic => self.election_ms.saturating_sub(1),
            // An operator's value must not be mistaken for the mark.
            Some(1) => self.election_ms + 1,
            _ => self.election_ms,
        };
        (self.heartbeat_ms, election_ms)
    }

    /// Interprets the encoded numbers. `to_stored` returns the same numbers again.
    pub fn from_stored((heartbeat_ms, stored_ms): (u32, u32)) -> Timeouts {
        let is_automatic = ms_below_automatic(heartbeat_ms, stored_ms) == Some(1);
        let election_ms = if is_automatic { stored_ms + 1 } else { stored_ms };
        Timeouts { heartbeat_ms, election_ms, is_automatic }
    }
}

/// How much shorter `election_ms` is than an automatic election timeout. `None` if it is longer.
fn ms_below_automatic(heartbeat_ms: u32, election_ms: u32) -> Option<u64> {
    (AUTOMATIC_HEARTBEATS * u64::from(heartbeat_ms)).checked_sub(election_ms.into())
}

impl Serialize for Timeouts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_stored().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Timeouts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Timeouts, D::Error> {
        Deserialize::deserialize(deserializer).map(Timeouts::from_stored)
    }
}

impl From<u32> for Forming {
    fn from(stored: u32) -> Forming {
        match stored {
            0 => Forming::Done,
            u32::MAX => Forming::NotReady,
            boards => Forming::Boards(boards),
        }
    }
}

impl From<Forming> for u32 {
    fn from(forming: Forming) -> u32 {
        match forming {
            Forming::Done => 0,
            Forming::NotReady => u32::MAX,
            Forming::Boards(boards) => boards,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Command;

    fn timeouts(election_ms: u32, is_automatic: bool) -> Timeouts {
        Timeouts { heartbeat_ms: 10, election_ms, is_automatic }
    }

    #[test]
    fn automatic_timeouts_are_stored_as_one_ms_less() {
        for (given, stored_ms, decoded) in [
            (timeouts(100, true), 99, timeouts(100, true)),
            (timeouts(100, false), 100, timeouts(100, false)),
            (timeouts(99, false), 100, timeouts(100, false)),
            (timeouts(120, true), 120, timeouts(120, false)),
        ] {
            let row = ClusterRow { timeouts: given, ..ClusterRow::default() }.encode();
            assert_eq!(row[..], [1, 10, stored_ms, 0]);
            assert_eq!(ClusterRow::decode(&row).map(|row| row.timeouts), Ok(decoded));

            let change = ClusterChange { timeouts: Some(given), level: None };
            assert_eq!(Command::UpdateCluster(change).encode()[..], [1, 10, 1, 10, stored_ms, 0]);
        }

        assert_eq!(Timeouts::from_stored((0, 0)), Timeouts::default());
    }

    /// A row must get exactly its command's numbers, because all stores must stay equal.
    #[test]
    fn stored_timeouts_survive_decoding() {
        for heartbeat_ms in [0, 1, 10, u32::MAX / 10, u32::MAX / 10 + 1, u32::MAX] {
            for election_ms in (0..=110).chain(u32::MAX - 10..=u32::MAX) {
                let stored = (heartbeat_ms, election_ms);
                assert_eq!(Timeouts::from_stored(stored).to_stored(), stored);
            }
        }
    }

    #[test]
    fn version_2_rows_keep_their_bytes() {
        for (forming, stored) in [
            (Forming::Done, &[0][..]),
            (Forming::Boards(8), &[8]),
            (Forming::NotReady, &[0xff, 0xff, 0xff, 0xff, 0x0f]),
        ] {
            let row = ClusterRow {
                timeouts: timeouts(50, false),
                level: 3,
                voters_max: 5,
                replace_after_s: 6,
                learners_max: 7,
                forming,
                follows: 9,
            };
            let bytes = [&[2, 10, 50, 3, 5, 6, 7], stored, &[9]].concat();

            assert_eq!(row.encode()[..], bytes);
            assert_eq!(ClusterRow::decode(&bytes), Ok(row));
        }
    }

    #[test]
    fn rejects_invalid_rows() {
        assert_eq!(ClusterRow::decode(&[]), Err(DecodeError::Empty));
        assert_eq!(ClusterRow::decode(&[3, 0, 0, 0]), Err(DecodeError::Version(3)));
        assert_eq!(ClusterRow::decode(&[1, 0, 0, 0, 9]), Err(DecodeError::Trailing));
        assert!(matches!(ClusterRow::decode(&[1, 0]), Err(DecodeError::Malformed(_))));
    }
}
