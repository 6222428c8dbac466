//! The greeting, which each side sends first on a connection. It identifies the sender and the
//! receiver, and says what the sender supports.
//!
//! ```text
//! | 0     | 8      | 10     | 12      | 14      | 15      | 16      | 24   | 32 | 40              | 44          |
//! | magic | length | min_v  | max_v   | purpose | refusal | cluster | from | to | frame_bytes_max | incarnation |
//! | your_incarnation | has_leader | start  | your_start | term | index | last  | flags | last_candidacy | crc32 |
//! | 52               | 60         | 61     | 77         | 93   | 101   | 109   | 125   | 126            | 134   |
//!
//! magic "SolderPe"; all numbers little endian; `length` covers the whole greeting and is 138 in this version.
//! Version 0.2 ends after `flags`, and version 0.1 may also end after `incarnation` or `has_leader`. Newer versions may
//! add fields before the CRC, which is always last and covers everything before it.
//! min_v, max_v      protocol versions that the sender supports; the highest common one is used
//! purpose           0 urgent, 1 bulk, 2 member list: a non-member (cluster, from and to are 0) requests it,
//!                   3 join: a non-member asks to join, 4 CA key: a voter requests the CA key,
//!                   5 certificate: a member requests a certificate
//! refusal           0 in the first greeting and in a response that accepts; otherwise the reason for rejecting
//! frame_bytes_max   the longest frame payload that the sender accepts
//! incarnation       a random ID created with the sender's data directory; it changes if the disk is wiped
//! your_incarnation  the receiver's incarnation as the sender knows it; 0: unknown
//! has_leader        1: the sender knows a leader, so its cluster has a quorum
//! start             the current run of the sender's process: number and mark, 8 bytes each; 0: not tracked
//! your_start, term, index   what the sender remembers about the receiver (see `raft::PeerMemory`); 0: nothing
//! last              the term and index of the last entry in the sender's log
//! flags             1: as far as the sender knows, the receiver is one of exactly two voters
//!                   2: the sender's storage was rolled back, so it does not vote
//!                   4: the sender supports the relay messages for learners
//!                   8: the entry at `index` is from `term`
//!                   16: the sender supports `PeerRequest::Conditions`
//!                   32: the sender supports `PeerRequest::HasRetention`
//! last_candidacy    the highest term in which the sender may have been a candidate
//!
//! Example: member 1 of cluster 5 (incarnation 9, third start) opens an urgent connection to member 2, accepting
//! frames of 4 MiB. It knows member 2 with incarnation 7, second start, term 6 and index 40, as one of two voters.
//! Its own log ends at 41@7, and it is the leader of term 7.
//!   53 6f 6c 64 65 72 50 65 8a 00 01 00 01 00 00 00  magic, 138, versions 1 to 1, urgent, accepted
//!   05 00 00 00 00 00 00 00 01 00 00 00 00 00 00 00  cluster, from
//!   02 00 00 00 00 00 00 00 00 00 40 00              to, frame_bytes_max
//!   09 00 00 00 00 00 00 00                          incarnation
//!   07 00 00 00 00 00 00 00 01                       your_incarnation, has_leader
//!   03 00 00 00 00 00 00 00 33 00 00 00 00 00 00 00  start
//!   02 00 00 00 00 00 00 00 22 00 00 00 00 00 00 00  your_start
//!   06 00 00 00 00 00 00 00 28 00 00 00 00 00 00 00  term, index
//!   07 00 00 00 00 00 00 00 29 00 00 00 00 00 00 00  last
//!   01                                               flags
//!   07 00 00 00 00 00 00 00                          last_candidacy
//!   61 5b a5 e6                                      crc32
//! ```
//!
//! The dialling side sends its greeting first. Nothing else is read until both greetings have been
//! checked.

use std::ops::RangeInclusive;

use solder_base::types::{ClusterId, EntryId, Index, NodeId, ProcessStart, Term};
use solder_core::raft::PeerMemory;

use super::PeerRejection;
use super::compat::GREETING_BYTES_MIN;

const MAGIC: &[u8; 8] = b"SolderPe";

/// The length of the greeting that this version sends.
pub const GREETING_BYTES: usize = 138;

/// The longest greeting that a future version may send. No more than this is read from an unknown
/// host.
pub(crate) const GREETING_BYTES_MAX: usize = 256;

/// The greeting's beginning up to the end of its length field.
pub(crate) const GREETING_HEAD_BYTES: usize = 10;

/// The supported protocol versions. `frame` describes them.
const VERSIONS: RangeInclusive<u16> = 1..=1;

/// The first message from each side of a connection. The module documentation describes the fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    pub min_version: u16,
    pub max_version: u16,
    pub purpose: Purpose,
    pub refusal: Option<PeerRejection>,
    pub cluster: ClusterId,
    pub from: NodeId,
    pub to: NodeId,
    pub frame_bytes_max: u32,
    pub incarnation: u64,
    pub your_incarnation: u64,
    pub has_leader: bool,
    /// The sender supports `PeerRequest::Conditions`.
    pub reports_conditions: bool,
    /// The sender supports `PeerRequest::HasRetention`.
    pub reports_retention: bool,
    /// Identifies the current run of the sender's process.
    pub start: ProcessStart,
    /// What the sender remembers about the receiver, and its own Raft state.
    pub memory: PeerMemory,
}

/// What a connection is for. The order of the variants is part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, derive_more::Display)]
pub enum Purpose {
    /// For messages that must not wait: votes, heartbeats, appends of ordinary size.
    #[default]
    #[display("urgent")]
    Urgent,
    /// For messages that may take their time: catching up, and single large entries.
    #[display("bulk")]
    Bulk,
    /// A non-member requests the member list. See `exchange::member_query`.
    #[display("asking")]
    MemberList,
    /// A non-member asks to join. See `exchange::join`.
    #[display("joining")]
    Join,
    /// A voter asks another for the CA key. See `exchange::ca_key`.
    #[display("authority")]
    CaKey,
    /// A member requests a certificate for a renewed key or for HTTPS. See `exchange::certificate`.
    #[display("certificate")]
    Certificate,
}

impl Purpose {
    /// The purposes of long-lived connections between members.
    pub(in crate::peer) const LANES: [Purpose; 2] = [Purpose::Urgent, Purpose::Bulk];

    /// Every purpose, indexed by its code in a greeting.
    const ALL: [Purpose; 6] =
        [Self::Urgent, Self::Bulk, Self::MemberList, Self::Join, Self::CaKey, Self::Certificate];
}

/// Why a greeting cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GreetingError {
    /// Another protocol, or none.
    #[error("the remote side does not speak the peer protocol")]
    Magic,
    #[error("invalid greeting length of {0} bytes")]
    Length(u16),
    #[error("wrong checksum in the greeting")]
    Checksum,
    #[error("unknown purpose {0} in the greeting")]
    Purpose(u8),
    /// The lowest version is above the highest.
    #[error("invalid version range in the greeting")]
    Versions,
}

impl Greeting {
    /// Returns the greeting of a non-member, with all IDs set to 0.
    pub(in crate::peer) fn anonymous(purpose: Purpose, frame_bytes_max: u32) -> Greeting {
        Greeting {
            min_version: *VERSIONS.start(),
            max_version: *VERSIONS.end(),
            purpose,
            frame_bytes_max,
            reports_conditions: true,
            reports_retention: true,
            ..Greeting::default()
        }
    }

    pub fn encode(&self) -> [u8; GREETING_BYTES] {
        let mut bytes = [0; GREETING_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..10].copy_from_slice(&(GREETING_BYTES as u16).to_le_bytes());
        bytes[10..12].copy_from_slice(&self.min_version.to_le_bytes());
        bytes[12..14].copy_from_slice(&self.max_version.to_le_bytes());
        bytes[14] = self.purpose as u8;
        bytes[15] = self.refusal.map_or(0, PeerRejection::code);
        bytes[16..24].copy_from_slice(&self.cluster.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.from.0.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.to.0.to_le_bytes());
        bytes[40..44].copy_from_slice(&self.frame_bytes_max.to_le_bytes());
        bytes[44..52].copy_from_slice(&self.incarnation.to_le_bytes());
        bytes[52..60].copy_from_slice(&self.your_incarnation.to_le_bytes());
        bytes[60] = self.has_leader.into();
        let memory @ PeerMemory { start, term, index, last, last_candidacy, .. } = self.memory;
        let starts = [self.start.number, self.start.mark, start.number, start.mark];
        let positions = [term.0, index.0, last.term.0, last.index.0];
        for (field, value) in
            bytes[61..125].chunks_exact_mut(8).zip(starts.into_iter().chain(positions))
        {
            field.copy_from_slice(&value.to_le_bytes());
        }
        bytes[125] = u8::from(memory.is_one_of_two)
            | u8::from(memory.is_rolled_back) << 1
            | u8::from(memory.relays) << 2
            | u8::from(memory.is_entry_of_term) << 3
            | u8::from(self.reports_conditions) << 4
            | u8::from(self.reports_retention) << 5;
        bytes[126..134].copy_from_slice(&last_candidacy.0.to_le_bytes());
        let checksum = crc32fast::hash(&bytes[..134]);
        bytes[134..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// The length of the greeting that begins with `head`, which needs at least
    /// `GREETING_HEAD_BYTES`.
    pub fn length(head: &[u8]) -> Result<usize, GreetingError> {
        let head = head.get(..GREETING_HEAD_BYTES).ok_or(GreetingError::Length(0))?;
        if !head.starts_with(MAGIC) {
            return Err(GreetingError::Magic);
        }
        let length = u16::from_le_bytes([head[8], head[9]]);
        match usize::from(length) {
            bytes @ GREETING_BYTES_MIN..=GREETING_BYTES_MAX => Ok(bytes),
            _ => Err(GreetingError::Length(length)),
        }
    }

    /// Decodes exactly as many bytes as `length` returned.
    pub fn decode(bytes: &[u8]) -> Result<Greeting, GreetingError> {
        let length = Greeting::length(bytes)?;
        let (fields, checksum) = match bytes.split_last_chunk() {
            Some((fields, checksum)) if bytes.len() == length => {
                (fields, u32::from_le_bytes(*checksum))
            }
            _ => return Err(GreetingError::Length(u16::try_from(bytes.len()).unwrap_or(u16::MAX))),
        };
        if crc32fast::hash(fields) != checksum {
            return Err(GreetingError::Checksum);
        }
        let purpose =
            *Purpose::ALL.get(usize::from(fields[14])).ok_or(GreetingError::Purpose(fields[14]))?;
        let (min_version, max_version) =
            (read_le(&fields[10..12]) as u16, read_le(&fields[12..14]) as u16);
        if min_version > max_version {
            return Err(GreetingError::Versions);
        }
        // Older versions omit the fields from offset 52 on.
        let optional = |offset| fields.get(offset..offset + 8).map_or(0, read_le);
        let flags = fields.get(125).copied().unwrap_or_default();
        let start = |offset| ProcessStart { number: optional(offset), mark: optional(offset + 8) };
        Ok(Greeting {
            min_version,
            max_version,
            purpose,
            refusal: PeerRejection::from_code(fields[15]),
            cluster: ClusterId(read_le(&fields[16..24])),
            from: NodeId(read_le(&fields[24..32])),
            to: NodeId(read_le(&fields[32..40])),
            frame_bytes_max: read_le(&fields[40..44]) as u32,
            incarnation: read_le(&fields[44..52]),
            your_incarnation: optional(52),
            has_leader: fields.get(60).is_some_and(|has_leader| *has_leader != 0),
            reports_conditions: flags & 16 != 0,
            reports_retention: flags & 32 != 0,
            start: start(61),
            memory: PeerMemory {
                start: start(77),
                term: Term(optional(93)),
                index: Index(optional(101)),
                last: EntryId::new(optional(109), optional(117)),
                is_one_of_two: flags & 1 != 0,
                is_rolled_back: flags & 2 != 0,
                relays: flags & 4 != 0,
                is_entry_of_term: flags & 8 != 0,
                last_candidacy: Term(optional(126)),
            },
        })
    }

    /// The highest version that both sides support.
    pub fn common_version(&self, other: &Greeting) -> Option<u16> {
        let max_version = self.max_version.min(other.max_version);
        (max_version >= self.min_version.max(other.min_version)).then_some(max_version)
    }
}

/// Reads a little-endian integer of up to 8 bytes.
fn read_le(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, &byte| value << 8 | u64::from(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GREETING: Greeting = Greeting {
        min_version: 1,
        max_version: 1,
        purpose: Purpose::Urgent,
        refusal: None,
        cluster: ClusterId(5),
        from: NodeId(1),
        to: NodeId(2),
        frame_bytes_max: 4 << 20,
        incarnation: 9,
        your_incarnation: 7,
        has_leader: true,
        reports_conditions: false,
        reports_retention: false,
        start: ProcessStart { number: 3, mark: 0x33 },
        memory: PeerMemory {
            start: ProcessStart { number: 2, mark: 0x22 },
            term: Term(6),
            index: Index(40),
            last: EntryId::new(7, 41),
            is_one_of_two: true,
            is_rolled_back: false,
            relays: false,
            is_entry_of_term: false,
            last_candidacy: Term(7),
        },
    };

    #[test]
    fn the_bytes_of_a_greeting() {
        let bytes = GREETING.encode();
        let expected = [
            0x53, 0x6f, 0x6c, 0x64, 0x65, 0x72, 0x50, 0x65, 0x8a, 0, 1, 0, 1, 0, 0, 0, 5, 0, 0, 0,
            0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x40, 0, 9, 0, 0, 0,
            0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 1, 3, 0, 0, 0, 0, 0, 0, 0, 0x33, 0, 0, 0, 0, 0, 0,
            0, 2, 0, 0, 0, 0, 0, 0, 0, 0x22, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0, 40, 0, 0,
            0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 41, 0, 0, 0, 0, 0, 0, 0, 1, 7, 0, 0, 0, 0, 0, 0,
            0, 0x61, 0x5b, 0xa5, 0xe6,
        ];
        assert_eq!(bytes, expected, "{bytes:02x?}");
        assert_eq!(Greeting::decode(&bytes), Ok(GREETING));
    }

    #[test]
    fn the_term_of_the_accepted_entry_is_a_flag() {
        let greeting = Greeting {
            memory: PeerMemory { is_entry_of_term: true, ..GREETING.memory },
            ..GREETING
        };
        assert_eq!(greeting.encode()[125], 1 | 8);
        assert_eq!(Greeting::decode(&greeting.encode()), Ok(greeting));
    }

    #[test]
    fn every_refusal_has_its_number() {
        for code in 0..=255 {
            let refusal = PeerRejection::from_code(code);
            assert_eq!(refusal.map_or(0, PeerRejection::code), code);
            let greeting = Greeting { refusal, purpose: Purpose::Bulk, ..GREETING };
            assert_eq!(Greeting::decode(&greeting.encode()), Ok(greeting));
        }
    }

    #[test]
    fn every_purpose_has_its_number() {
        let purposes = [
            Purpose::Urgent,
            Purpose::Bulk,
            Purpose::MemberList,
            Purpose::Join,
            Purpose::CaKey,
            Purpose::Certificate,
        ];
        for (code, purpose) in (0..).zip(purposes) {
            assert_eq!(purpose as u8, code);
            let greeting = Greeting { purpose, ..GREETING };
            assert_eq!(Greeting::decode(&greeting.encode()), Ok(greeting));
        }
    }

    #[test]
    fn a_longer_greeting_of_a_later_build_is_understood() {
        let mut bytes = GREETING.encode()[..134].to_vec();
        bytes.extend(b"more");
        bytes[8] += 4;
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        assert_eq!(Greeting::decode(&bytes), Ok(GREETING));
    }

    #[test]
    fn a_shorter_greeting_of_an_earlier_build_is_understood() {
        let shorter = |fields: u8| {
            let mut bytes = GREETING.encode()[..fields.into()].to_vec();
            bytes[8] = fields + 4;
            bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
            Greeting::decode(&bytes)
        };
        let memory = PeerMemory { last_candidacy: Term(0), ..GREETING.memory };
        assert_eq!(shorter(126), Ok(Greeting { memory, ..GREETING }));
        let without_starts =
            Greeting { start: ProcessStart::NONE, memory: PeerMemory::NONE, ..GREETING };
        assert_eq!(shorter(61), Ok(without_starts));
        assert_eq!(
            shorter(52),
            Ok(Greeting { your_incarnation: 0, has_leader: false, ..without_starts })
        );
    }

    #[test]
    fn invalid_greetings_are_refused() {
        let bytes = GREETING.encode();
        for offset in 0..GREETING_BYTES {
            let mut bad = bytes;
            bad[offset] ^= 0x10;
            assert!(Greeting::decode(&bad).is_err(), "byte {offset} is wrong");
            assert!(Greeting::decode(&bytes[..offset]).is_err(), "{offset} bytes");
        }
        assert_eq!(Greeting::length(b"GET / HTTP/1.1"), Err(GreetingError::Magic));
        assert_eq!(Greeting::length(b"SolderPe\xff\xff"), Err(GreetingError::Length(0xffff)));
        let upside_down = Greeting { min_version: 2, max_version: 1, ..GREETING };
        assert_eq!(Greeting::decode(&upside_down.encode()), Err(GreetingError::Versions));
    }

    #[test]
    fn the_highest_common_version_is_used() {
        let of = |min_version, max_version| Greeting { min_version, max_version, ..GREETING };
        assert_eq!(of(1, 3).common_version(&of(2, 5)), Some(3));
        assert_eq!(of(2, 5).common_version(&of(1, 3)), Some(3));
        assert_eq!(of(1, 1).common_version(&of(2, 5)), None);
    }
}
