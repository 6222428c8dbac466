//! The messages between nodes. They are encoded with postcard, so the order of fields and variants
//! is part of the wire format. Add new ones at the end, and never reorder or reuse them.

use std::fmt;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use solder_base::types::{
    Bytes, Entry, EntryId, Error, Index, MembershipChange, NodeId, ProposalId, Term, limits,
};

/// A message with its addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    pub from: NodeId,
    pub to: NodeId,
    /// The sender's term. A pre-vote request, and a response that grants it, instead carry the term
    /// in which the election would be held.
    pub term: Term,
    pub message: Message,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// With `pre`, asks whether the receiver would vote for the sender, without changing any term
    /// (Raft thesis 9.6). With `transfer`, the leader asked for this election, so voters do not
    /// ignore it as disruptive (thesis 4.2.3).
    VoteRequest {
        pre: bool,
        last: EntryId,
        transfer: bool,
    },
    VoteResponse {
        pre: bool,
        granted: bool,
    },
    /// Entries that directly follow `prev`. An Append without entries is a probe, or carries a new
    /// commit index.
    Append {
        prev: EntryId,
        #[serde(deserialize_with = "bounded_entries")]
        entries: Vec<Entry>,
        commit: Index,
    },
    /// The receiver's log equals the leader's up to `matched`, durably.
    AppendAccepted {
        matched: Index,
    },
    /// The Append after `prev` does not match. `hint` is the last entry up to `prev` that may
    /// match.
    ///
    /// With `catching_up`, the sender cannot use Appends until it has received the store. With
    /// `prev` 0 and without `catching_up`, the message means that the sender's disk is nearly full
    /// (see `disk_space`).
    AppendRejected {
        prev: Index,
        hint: EntryId,
        catching_up: bool,
    },
    /// `commit` never exceeds what the receiver has acknowledged, possibly before a restart. Round
    /// 0 only carries the commit index and needs no response.
    Heartbeat {
        commit: Index,
        round: u64,
    },
    /// Round 0 acknowledges nothing. It shows a stale leader the newer term. `has_room` means that
    /// the sender would accept proposals if it were the leader.
    HeartbeatAck {
        round: u64,
        has_room: bool,
    },
    /// A proposal that a follower forwards to the leader. A request is forwarded at most once.
    Propose {
        id: ProposalId,
        data: Bytes,
    },
    ChangeMembers {
        id: ProposalId,
        change: MembershipChange,
        info: Bytes,
    },
    ReadIndex {
        id: ProposalId,
    },
    ReadIndexAt {
        id: ProposalId,
        index: Index,
    },
    /// The sender rejected a forwarded request. With `is_certain`, no other member has accepted it
    /// or ever will.
    Refuse {
        id: ProposalId,
        reason: RejectReason,
        is_certain: bool,
    },
    /// Tells the receiver to start an election immediately (thesis 3.10).
    TimeoutNow,
    /// Sent only to members that set `PeerMemory::relays` in their handshake.
    Relay(super::RelayMessage),
}

/// Why the leader, or a member that was mistaken for it, rejected a forwarded request. This is a
/// fixed-size wire form of the errors that Raft can cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RejectReason {
    TooManyRequests,
    NoLeader,
    NotLeader,
    LeaderChanged,
    MemberNotFound,
    MemberExists,
    MemberRemoved(NodeId),
    NotLearner,
    LearnerNotReady,
    MembershipBusy,
    LastVoter,
    NoSpace,
    /// This variant and the following ones come from the member table, not from Raft. They exist
    /// since level 2.
    NameTaken,
    PeerUrlExists,
    TooManyLearners,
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

impl From<RejectReason> for Error {
    fn from(reason: RejectReason) -> Error {
        match reason {
            RejectReason::TooManyRequests => Error::TooManyRequests,
            RejectReason::NoLeader => Error::NoLeader,
            RejectReason::NotLeader => Error::NotLeader,
            RejectReason::LeaderChanged => Error::LeaderChanged,
            RejectReason::MemberNotFound => Error::MemberNotFound,
            RejectReason::MemberExists => Error::MemberExists,
            RejectReason::MemberRemoved(id) => Error::MemberRemoved(id),
            RejectReason::NotLearner => Error::NotLearner,
            RejectReason::LearnerNotReady => Error::LearnerNotReady,
            RejectReason::MembershipBusy => Error::MembershipBusy,
            RejectReason::LastVoter => Error::NotEnoughStartedMembers,
            RejectReason::NoSpace => Error::NoSpace,
            RejectReason::NameTaken => Error::NameTaken,
            RejectReason::PeerUrlExists => Error::PeerUrlExists,
            RejectReason::TooManyLearners => Error::TooManyLearners,
        }
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::Payload;

    use super::*;

    #[test]
    fn an_append_with_too_many_entries_is_refused() {
        let entry = Entry { id: EntryId::new(1, 1), payload: Payload::Empty };
        let append = |count| Message::Append {
            prev: EntryId::default(),
            entries: vec![entry.clone(); count],
            commit: Index(0),
        };
        let read = |message: &Message| {
            let bytes = postcard::to_stdvec(message).expect("writing to a Vec cannot fail");
            postcard::from_bytes::<Message>(&bytes)
        };
        let most = append(limits::APPEND_ENTRIES_MAX);
        assert_eq!(read(&most), Ok(most));
        assert!(read(&append(limits::APPEND_ENTRIES_MAX + 1)).is_err());
    }
}
