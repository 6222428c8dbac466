//! The wire format of `Message`, which is `postcard(WireMessage)`.
//!
//! A peer closes the connection if it receives a variant that it does not know. So some messages
//! are sent as another variant, with a field value that the variant never has otherwise:
//!
//! | message | on the wire |
//! |---|---|
//! | `DiskFull` | `AppendRejected` with `prev` 0, without `catching_up` |
//! | `RolledBack` | `AppendRejected` with `prev` 2^62 |
//! | `ProbeRequest` | `AppendRejected` with `prev` 2^62 - 1, without `catching_up` |
//! | `CommitUpdate` | `Heartbeat` with `round` 0 |
//! | `Alive` | `HeartbeatAck` with `round` 0 |
//! | `DiskHung` | `HeartbeatAck` with `round` 2^62, without `has_space` |

use std::borrow::Cow;
use std::fmt;
use std::mem::discriminant;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use solder_base::types::{Bytes, Entry, EntryId, Index, MembershipChange, ProposalId, limits};

use super::{Message, RejectReason, RelayMessage};

/// All logs match at index 0, so only a member that is catching up (it needs a copy of the store
/// instead of entries) rejects an Append there.
const DISK_FULL_PREV: Index = Index(0);

// No log reaches these indexes. Leaders of all versions probe a peer after a rejection beyond the
// end of their log.
const ROLLED_BACK_PREV: Index = Index(1 << 62);
const PROBE_REQUEST_PREV: Index = Index((1 << 62) - 1);

/// The leader numbers its rounds of heartbeats from 1.
const NO_ROUND: u64 = 0;

/// No leader starts this round, so a leader that does not know `DiskHung` treats it like `Alive`.
const DISK_HUNG_ROUND: u64 = 1 << 62;

/// The order of variants and fields is part of the wire format. Add new ones at the end, and never
/// reorder or reuse them.
#[derive(Serialize, Deserialize)]
enum WireMessage<'a> {
    VoteRequest { pre: bool, last: EntryId, transfer: bool },
    VoteResponse { pre: bool, granted: bool },
    Append { prev: EntryId, entries: WireEntries<'a>, commit: Index },
    AppendAccepted { matched: Index },
    AppendRejected { prev: Index, hint: EntryId, catching_up: bool },
    Heartbeat { commit: Index, round: u64 },
    HeartbeatAck { round: u64, has_space: bool },
    Propose { id: ProposalId, data: Cow<'a, Bytes> },
    ChangeMembers { id: ProposalId, change: MembershipChange, info: Cow<'a, Bytes> },
    ReadIndex { id: ProposalId },
    ReadIndexAt { id: ProposalId, index: Index },
    Refuse { id: ProposalId, reason: RejectReason, is_certain: bool },
    TimeoutNow,
    Relay(Cow<'a, RelayMessage>),
}

impl<'a> WireMessage<'a> {
    fn new(message: &'a Message) -> Self {
        match *message {
            Message::DiskFull => Self::AppendRejected {
                prev: DISK_FULL_PREV,
                hint: EntryId::default(),
                catching_up: false,
            },
            Message::RolledBack { last, catching_up } => {
                Self::AppendRejected { prev: ROLLED_BACK_PREV, hint: last, catching_up }
            }
            Message::ProbeRequest { last } => {
                Self::AppendRejected { prev: PROBE_REQUEST_PREV, hint: last, catching_up: false }
            }
            Message::CommitUpdate { commit } => Self::Heartbeat { commit, round: NO_ROUND },
            Message::DiskHung => Self::HeartbeatAck { round: DISK_HUNG_ROUND, has_space: false },
            Message::Alive { has_space } => Self::HeartbeatAck { round: NO_ROUND, has_space },

            // The other messages have a variant of their own.
            Message::VoteRequest { pre, last, transfer } => {
                Self::VoteRequest { pre, last, transfer }
            }
            Message::VoteResponse { pre, granted } => Self::VoteResponse { pre, granted },
            Message::Append { prev, ref entries, commit } => {
                Self::Append { prev, entries: WireEntries(Cow::Borrowed(entries)), commit }
            }
            Message::AppendAccepted { matched } => Self::AppendAccepted { matched },
            Message::AppendRejected { prev, hint, catching_up } => {
                Self::AppendRejected { prev, hint, catching_up }
            }
            Message::Heartbeat { commit, round } => Self::Heartbeat { commit, round },
            Message::HeartbeatAck { round, has_space } => Self::HeartbeatAck { round, has_space },
            Message::Propose { id, ref data } => Self::Propose { id, data: Cow::Borrowed(data) },
            Message::ChangeMembers { id, change, ref info } => {
                Self::ChangeMembers { id, change, info: Cow::Borrowed(info) }
            }
            Message::ReadIndex { id } => Self::ReadIndex { id },
            Message::ReadIndexAt { id, index } => Self::ReadIndexAt { id, index },
            Message::Refuse { id, reason, is_certain } => Self::Refuse { id, reason, is_certain },
            Message::TimeoutNow => Self::TimeoutNow,
            Message::Relay(ref relay) => Self::Relay(Cow::Borrowed(relay)),
        }
    }

    fn into_message(self) -> Message {
        match self {
            Self::AppendRejected { prev: DISK_FULL_PREV, catching_up: false, .. } => {
                Message::DiskFull
            }
            Self::AppendRejected { prev: ROLLED_BACK_PREV, hint, catching_up } => {
                Message::RolledBack { last: hint, catching_up }
            }
            Self::AppendRejected { prev: PROBE_REQUEST_PREV, hint, catching_up: false } => {
                Message::ProbeRequest { last: hint }
            }
            Self::Heartbeat { commit, round: NO_ROUND } => Message::CommitUpdate { commit },
            Self::HeartbeatAck { round: DISK_HUNG_ROUND, has_space: false } => Message::DiskHung,
            Self::HeartbeatAck { round: NO_ROUND, has_space } => Message::Alive { has_space },

            // The other messages have a variant of their own.
            Self::VoteRequest { pre, last, transfer } => {
                Message::VoteRequest { pre, last, transfer }
            }
            Self::VoteResponse { pre, granted } => Message::VoteResponse { pre, granted },
            Self::Append { prev, entries: WireEntries(entries), commit } => {
                Message::Append { prev, entries: entries.into_owned(), commit }
            }
            Self::AppendAccepted { matched } => Message::AppendAccepted { matched },
            Self::AppendRejected { prev, hint, catching_up } => {
                Message::AppendRejected { prev, hint, catching_up }
            }
            Self::Heartbeat { commit, round } => Message::Heartbeat { commit, round },
            Self::HeartbeatAck { round, has_space } => Message::HeartbeatAck { round, has_space },
            Self::Propose { id, data } => Message::Propose { id, data: data.into_owned() },
            Self::ChangeMembers { id, change, info } => {
                Message::ChangeMembers { id, change, info: info.into_owned() }
            }
            Self::ReadIndex { id } => Message::ReadIndex { id },
            Self::ReadIndexAt { id, index } => Message::ReadIndexAt { id, index },
            Self::Refuse { id, reason, is_certain } => Message::Refuse { id, reason, is_certain },
            Self::TimeoutNow => Message::TimeoutNow,
            Self::Relay(relay) => Message::Relay(relay.into_owned()),
        }
    }
}

impl Message {
    /// Returns whether both messages are sent as the same variant. A peer's send queue replaces a
    /// waiting message only with a newer one of the same kind.
    pub fn is_same_kind(&self, other: &Message) -> bool {
        discriminant(&WireMessage::new(self)) == discriminant(&WireMessage::new(other))
    }
}

impl Serialize for Message {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        WireMessage::new(self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        WireMessage::deserialize(deserializer).map(WireMessage::into_message)
    }
}

/// The entries of an Append. Their number is limited when they are decoded.
#[derive(Serialize)]
struct WireEntries<'a>(Cow<'a, [Entry]>);

impl<'de> Deserialize<'de> for WireEntries<'_> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let entries = bounded_entries(deserializer)?;
        Ok(WireEntries(Cow::Owned(entries)))
    }
}

/// Deserializes a list of entries, and fails as soon as it exceeds `APPEND_ENTRIES_MAX`. An entry
/// can be as small as three bytes on the wire, but takes far more memory.
pub(super) fn bounded_entries<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Entry>, D::Error> {
    struct Entries;

    impl<'de> Visitor<'de> for Entries {
        type Value = Vec<Entry>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "at most {} entries", limits::APPEND_ENTRIES_MAX)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<Entry>, A::Error> {
            let mut entries = Vec::new();
            while let Some(entry) = seq.next_element()? {
                if entries.len() == limits::APPEND_ENTRIES_MAX {
                    return Err(A::Error::custom("too many entries"));
                }
                entries.push(entry);
            }
            Ok(entries)
        }
    }

    deserializer.deserialize_seq(Entries)
}

#[cfg(test)]
mod tests {
    use solder_base::types::{NodeId, Payload};

    use super::*;
    use crate::RelayRequest;

    const LAST: EntryId = EntryId::new(2, 7);

    #[track_caller]
    fn assert_encoding(message: Message, bytes: &[u8]) {
        assert_eq!(postcard::to_vec(&message).expect("writing to a Vec cannot fail"), bytes);
        assert_eq!(postcard::from_bytes(bytes), Ok(message));
    }

    #[test]
    fn reports_are_sent_as_rejected_appends() {
        // The variant, `prev` as a varint, the hint's term and index, and `catching_up`.
        assert_encoding(Message::DiskFull, &[4, 0, 0, 0, 0]);
        assert_encoding(
            Message::ProbeRequest { last: LAST },
            &[4, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x3f, 2, 7, 0],
        );
        for catching_up in [false, true] {
            let flag = u8::from(catching_up);
            assert_encoding(
                Message::RolledBack { last: LAST, catching_up },
                &[4, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x40, 2, 7, flag],
            );
        }
    }

    #[test]
    fn a_request_for_the_store_at_index_0_is_not_a_full_disk() {
        let rejection = Message::AppendRejected { prev: Index(0), hint: LAST, catching_up: true };
        assert_encoding(rejection, &[4, 0, 2, 7, 1]);
    }

    #[test]
    fn messages_without_a_round_are_sent_as_round_0() {
        assert_encoding(Message::CommitUpdate { commit: Index(7) }, &[5, 7, 0]);
        assert_encoding(Message::Heartbeat { commit: Index(7), round: 3 }, &[5, 7, 3]);
        assert_encoding(Message::DiskHung, &[6, 128, 128, 128, 128, 128, 128, 128, 128, 64, 0]);
        assert_encoding(Message::Alive { has_space: true }, &[6, 0, 1]);
        assert_encoding(Message::HeartbeatAck { round: 3, has_space: true }, &[6, 3, 1]);
    }

    #[test]
    fn other_messages_keep_their_encoding() {
        assert_encoding(
            Message::VoteRequest { pre: true, last: LAST, transfer: false },
            &[0, 1, 2, 7, 0],
        );
        assert_encoding(Message::VoteResponse { pre: false, granted: true }, &[1, 0, 1]);
        assert_encoding(Message::TimeoutNow, &[12]);

        let entries = vec![Entry { id: EntryId::new(2, 8), payload: Payload::Empty }];
        assert_encoding(
            Message::Append { prev: LAST, entries, commit: Index(6) },
            &[2, 2, 7, 1, 2, 8, 0, 6],
        );
        assert_encoding(Message::AppendAccepted { matched: Index(8) }, &[3, 8]);

        let id = ProposalId { origin: NodeId(3), number: 4 };
        let change = MembershipChange::AddVoter(NodeId(5));
        let reason = RejectReason::NotLeader;
        assert_encoding(Message::Propose { id, data: vec![9].into() }, &[7, 3, 4, 1, 9]);
        assert_encoding(
            Message::ChangeMembers { id, change, info: vec![9].into() },
            &[8, 3, 4, 0, 5, 1, 9],
        );
        assert_encoding(Message::ReadIndex { id }, &[9, 3, 4]);
        assert_encoding(Message::ReadIndexAt { id, index: Index(8) }, &[10, 3, 4, 8]);
        assert_encoding(Message::Refuse { id, reason, is_certain: true }, &[11, 3, 4, 2, 1]);

        let request = RelayRequest { assignment: 3, responses: 4 };
        assert_encoding(
            Message::Relay(RelayMessage::Want { request, after: Index(8) }),
            &[13, 2, 3, 4, 8],
        );
    }

    #[test]
    fn an_append_with_too_many_entries_is_refused() {
        let entry = Entry { id: EntryId::new(1, 1), payload: Payload::Empty };
        let append = |count| Message::Append {
            prev: EntryId::default(),
            entries: vec![entry.clone(); count],
            commit: Index(0),
        };
        let round_trip = |message: &Message| {
            let bytes = postcard::to_vec(message).expect("writing to a Vec cannot fail");
            postcard::from_bytes::<Message>(&bytes)
        };

        let largest = append(limits::APPEND_ENTRIES_MAX);
        assert_eq!(round_trip(&largest), Ok(largest));

        let too_large = append(limits::APPEND_ENTRIES_MAX + 1);
        assert!(round_trip(&too_large).is_err());
    }
}
