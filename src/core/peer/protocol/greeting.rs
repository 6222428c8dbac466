//! Encodes and decodes the *greeting*, which each side sends first on a peer connection. It
//! identifies the sender and the receiver, and says what the sender supports.
//!
//! The fields from `start` on let a board detect that its storage was rolled back (see
//! `rollback` in `solder_raft`). Such a board has forgotten its votes. Each run of a
//! process has a sequence number and a random mark. The sender reports the receiver's latest run
//! that it has seen, the highest term in which the receiver voted or accepted entries, and the last
//! index that it accepted. The receiver compares these with its disk.
//!
//! ```text
//! offset  field             meaning (all numbers are little endian)
//!      0  magic             "SolderPe"
//!      8  length            of the whole greeting; 138 in this version
//!     10  min_version       the range of protocol versions that the sender supports;
//!     12  max_version       the highest common version is used
//!     14  purpose           0 urgent, 1 bulk, 2 member list, 3 join, 4 CA key, 5 certificate,
//!                           6 credentials
//!     15  refusal           the reason for rejecting; 0 in the first greeting, and to accept
//!     16  cluster           these three IDs are 0 if the sender is not a member,
//!     24  from              and requests the member list or asks to join
//!     32  to
//!     40  frame_bytes_max   the longest frame payload that the sender accepts
//!     44  incarnation       the random ID of the sender's data directory; new after a disk wipe
//!     52  your_incarnation  the receiver's incarnation as the sender knows it; 0 if unknown
//!     60  has_leader        1 if the sender knows a leader, so its cluster has a quorum
//!     61  start             the current run of the sender's process: number and mark,
//!                           8 bytes each; 0 if not tracked
//!     77  your_start        these three are what the sender remembers about the receiver
//!     93  term              (see `raft::PeerMemory`); 0 if nothing
//!    101  index
//!    109  last              the term and index of the last entry in the sender's log
//!    125  flags             see the `FLAG_` constants
//!    126  last_candidacy    the highest term in which the sender may have been a candidate
//!    134  crc32             always last, and covers everything before it
//! ```
//!
//! Another version's greeting may be shorter or longer. Missing fields are 0, and unknown fields
//! are ignored. A new call between members needs no field: it is a topic (`board_calls` in
//! `solder_member`).
//!
//! In this example, member 1 of cluster 5 (incarnation 9, third start) opens an urgent connection
//! to member 2, accepting frames of 4 MiB. It knows member 2 with incarnation 7, second start, term
//! 6 and index 40, as one of two voters. Its own log ends at index 41 of term 7, and it is the
//! leader of term 7.
//!
//! ```text
//!   53 6f 6c 64 65 72 50 65 8a 00 01 00 03 00 00 00  magic, 138, versions 1 to 3, urgent, accepted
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
//!   dc 2d 73 17                                      crc32
//! ```
//!
//! The dialling side sends its greeting first. Nothing else is read until both greetings have been
//! checked.

use solder_base::types::{ClusterId, EntryId, Index, NodeId, ProcessStart, Term};
use solder_raft::PeerMemory;

use super::{PeerRejection, version};

const MAGIC: &[u8; 8] = b"SolderPe";

/// The length of the greeting that this version sends.
pub const GREETING_BYTES: usize = 138;

/// The longest greeting that a future version may send. No more than this is read from an unknown
/// host.
pub(crate) const GREETING_BYTES_MAX: usize = 256;

/// The shortest valid greeting, which ends after `incarnation`.
const GREETING_BYTES_MIN: usize = 56;

/// The greeting's beginning up to the end of its length field.
pub(crate) const GREETING_HEAD_BYTES: usize = 10;

// The other bits are reserved (see `version`).

/// As far as the sender knows, the receiver is one of exactly two voters.
const FLAG_ONE_OF_TWO: u8 = 1;
/// The sender's storage was rolled back, so it does not vote.
const FLAG_ROLLED_BACK: u8 = 2;
/// The entry at `index` is from `term`.
const FLAG_ENTRY_OF_TERM: u8 = 8;
/// The sender has not lost power since it last had a leader.
const FLAG_KEPT_POWER: u8 = 128;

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
    /// A restore requests the users and access tokens. See `exchange::credentials`.
    #[display("credentials")]
    Credentials,
}

impl Purpose {
    /// The purposes of long-lived connections between members.
    pub(crate) const LANES: [Purpose; 2] = [Purpose::Urgent, Purpose::Bulk];

    /// Every purpose, indexed by its code in a greeting.
    const ALL: [Purpose; 7] = [
        Self::Urgent,
        Self::Bulk,
        Self::MemberList,
        Self::Join,
        Self::CaKey,
        Self::Certificate,
        Self::Credentials,
    ];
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
    pub(crate) fn anonymous(purpose: Purpose, frame_bytes_max: u32) -> Greeting {
        Greeting {
            min_version: *version::OFFERED.start(),
            max_version: *version::OFFERED.end(),
            purpose,
            frame_bytes_max,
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
        bytes[61..69].copy_from_slice(&self.start.number.to_le_bytes());
        bytes[69..77].copy_from_slice(&self.start.mark.to_le_bytes());

        let memory = &self.memory;
        bytes[77..85].copy_from_slice(&memory.start.number.to_le_bytes());
        bytes[85..93].copy_from_slice(&memory.start.mark.to_le_bytes());
        bytes[93..101].copy_from_slice(&memory.term.0.to_le_bytes());
        bytes[101..109].copy_from_slice(&memory.index.0.to_le_bytes());
        bytes[109..117].copy_from_slice(&memory.last.term.0.to_le_bytes());
        bytes[117..125].copy_from_slice(&memory.last.index.0.to_le_bytes());
        bytes[125] = self.flags();
        bytes[126..134].copy_from_slice(&memory.last_candidacy.0.to_le_bytes());

        let checksum = crc32fast::hash(&bytes[..134]);
        bytes[134..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    fn flags(&self) -> u8 {
        let flag_if = |is_set, flag| if is_set { flag } else { 0 };

        flag_if(self.memory.is_one_of_two, FLAG_ONE_OF_TWO)
            | flag_if(self.memory.is_rolled_back, FLAG_ROLLED_BACK)
            | flag_if(self.memory.is_entry_of_term, FLAG_ENTRY_OF_TERM)
            | flag_if(self.memory.has_kept_power, FLAG_KEPT_POWER)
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
        let received = verified_fields(bytes)?;
        let mut fields = [0; GREETING_BYTES_MAX];
        fields[..received.len()].copy_from_slice(received);

        let purpose_code = fields[14];
        let Some(&purpose) = Purpose::ALL.get(usize::from(purpose_code)) else {
            return Err(GreetingError::Purpose(purpose_code));
        };

        let min_version = read_le(&fields[10..12]) as u16;
        let max_version = read_le(&fields[12..14]) as u16;
        if min_version > max_version {
            return Err(GreetingError::Versions);
        }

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
            your_incarnation: read_le(&fields[52..60]),
            has_leader: fields[60] != 0,
            start: read_process_start(&fields[61..77]),
            memory: read_memory(&fields),
        })
    }

    /// Whether the sender cannot share a cluster with this version.
    pub(crate) fn is_too_old(&self) -> bool {
        version::is_too_old(self.min_version..=self.max_version)
    }

    /// The highest version that both sides support.
    pub fn common_version(&self, other: &Greeting) -> Option<u16> {
        let min_version = self.min_version.max(other.min_version);
        let max_version = self.max_version.min(other.max_version);
        if min_version <= max_version { Some(max_version) } else { None }
    }
}

/// Checks the magic, length and checksum of a greeting. Returns everything before the checksum.
fn verified_fields(bytes: &[u8]) -> Result<&[u8], GreetingError> {
    if Greeting::length(bytes)? != bytes.len() {
        let actual_length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
        return Err(GreetingError::Length(actual_length));
    }

    // `length` has rejected anything shorter than `GREETING_BYTES_MIN`.
    let (fields, checksum) = bytes.split_at(bytes.len() - size_of::<u32>());
    if crc32fast::hash(fields).to_le_bytes() != checksum {
        return Err(GreetingError::Checksum);
    }
    Ok(fields)
}

fn read_memory(fields: &[u8]) -> PeerMemory {
    let flags = fields[125];
    PeerMemory {
        start: read_process_start(&fields[77..93]),
        term: Term(read_le(&fields[93..101])),
        index: Index(read_le(&fields[101..109])),
        last: EntryId::new(read_le(&fields[109..117]), read_le(&fields[117..125])),
        is_one_of_two: flags & FLAG_ONE_OF_TWO != 0,
        is_rolled_back: flags & FLAG_ROLLED_BACK != 0,
        is_entry_of_term: flags & FLAG_ENTRY_OF_TERM != 0,
        last_candidacy: Term(read_le(&fields[126..134])),
        has_kept_power: flags & FLAG_KEPT_POWER != 0,
    }
}

fn read_process_start(bytes: &[u8]) -> ProcessStart {
    ProcessStart { number: read_le(&bytes[..8]), mark: read_le(&bytes[8..]) }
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
        max_version: 3,
        purpose: Purpose::Urgent,
        refusal: None,
        cluster: ClusterId(5),
        from: NodeId(1),
        to: NodeId(2),
        frame_bytes_max: 4 << 20,
        incarnation: 9,
        your_incarnation: 7,
        has_leader: true,
        start: ProcessStart { number: 3, mark: 0x33 },
        memory: PeerMemory {
            start: ProcessStart { number: 2, mark: 0x22 },
            term: Term(6),
            index: Index(40),
            last: EntryId::new(7, 41),
            is_one_of_two: true,
            is_rolled_back: false,
            is_entry_of_term: false,
            last_candidacy: Term(7),
            has_kept_power: false,
        },
    };

    #[test]
    fn encodes_the_documented_bytes() {
        let bytes = GREETING.encode();
        let expected = [
            0x53, 0x6f, 0x6c, 0x64, 0x65, 0x72, 0x50, 0x65, 0x8a, 0, 1, 0, 3, 0, 0, 0, 5, 0, 0, 0,
            0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x40, 0, 9, 0, 0, 0,
            0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 1, 3, 0, 0, 0, 0, 0, 0, 0, 0x33, 0, 0, 0, 0, 0, 0,
            0, 2, 0, 0, 0, 0, 0, 0, 0, 0x22, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0, 40, 0, 0,
            0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 41, 0, 0, 0, 0, 0, 0, 0, 1, 7, 0, 0, 0, 0, 0, 0,
            0, 0xdc, 0x2d, 0x73, 0x17,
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
    fn kept_power_is_a_flag() {
        let memory = PeerMemory { has_kept_power: true, ..GREETING.memory };
        let greeting = Greeting { memory, ..GREETING };

        assert_eq!(greeting.encode()[125], 1 | 128);
        assert_eq!(Greeting::decode(&greeting.encode()), Ok(greeting));
    }

    #[test]
    fn every_refusal_code_round_trips() {
        for code in 0..=255 {
            let refusal = PeerRejection::from_code(code);
            assert_eq!(refusal.map_or(0, PeerRejection::code), code);

            let greeting = Greeting { refusal, purpose: Purpose::Bulk, ..GREETING };
            assert_eq!(Greeting::decode(&greeting.encode()), Ok(greeting));
        }
    }

    #[test]
    fn every_purpose_code_round_trips() {
        let purposes = [
            Purpose::Urgent,
            Purpose::Bulk,
            Purpose::MemberList,
            Purpose::Join,
            Purpose::CaKey,
            Purpose::Certificate,
            Purpose::Credentials,
        ];

        for (code, purpose) in (0..).zip(purposes) {
            assert_eq!(purpose as u8, code);
            let greeting = Greeting { purpose, ..GREETING };
            assert_eq!(Greeting::decode(&greeting.encode()), Ok(greeting));
        }
    }

    #[test]
    fn decodes_a_longer_greeting_from_a_newer_version() {
        let mut bytes = GREETING.encode()[..134].to_vec();
        bytes.extend(b"more");
        bytes[8] += 4;
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());

        assert_eq!(Greeting::decode(&bytes), Ok(GREETING));
    }

    #[test]
    fn the_fields_that_a_shorter_greeting_lacks_are_zero() {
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

        let shortest = Greeting { your_incarnation: 0, has_leader: false, ..without_starts };
        assert_eq!(shorter(52), Ok(shortest));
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
        let versions = |min_version, max_version| Greeting { min_version, max_version, ..GREETING };

        assert_eq!(versions(1, 3).common_version(&versions(2, 5)), Some(3));
        assert_eq!(versions(2, 5).common_version(&versions(1, 3)), Some(3));
        assert_eq!(versions(1, 1).common_version(&versions(2, 5)), None);
    }
}
