//! The messages between nodes. `codec` defines their wire format.
//!
//! Heartbeats go out in numbered *rounds*. A quorum that acknowledges a round confirms that the
//! sender still leads, which a linearizable read requires.

use serde::{Deserialize, Serialize};
use solder_base::types::{
    Bytes, Entry, EntryId, Error, Index, MembershipChange, NodeId, ProposalId, Term,
};

use super::RelayMessage;

/// A message with its addresses. The order of the fields is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    pub from: NodeId,
    pub to: NodeId,
    /// The sender's term. A pre-vote request, and a response that grants it, instead carry the term
    /// in which the election would be held.
    pub term: Term,
    pub message: Message,
}

#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// With `catching_up`, the sender cannot use Appends until it has received the store.
    AppendRejected {
        prev: Index,
        hint: EntryId,
        catching_up: bool,
    },
    /// The sender's disk is nearly full (see `additions::disk`).
    DiskFull,
    /// The response to a heartbeat while the sender's disk is hung.
    DiskHung,
    /// The sender's storage has lost synced data, and its log ends at `last` (see
    /// `additions::rollback`). It needs Appends or, with `catching_up`, a copy of the store.
    RolledBack {
        last: EntryId,
        catching_up: bool,
    },
    /// Asks the leader to compare logs, because the sender does not know that its log matches up to
    /// a heartbeat's `commit`. The sender's log ends at `last`.
    ProbeRequest {
        last: EntryId,
    },
    /// `commit` never exceeds what the receiver has acknowledged, possibly before a restart. Rounds
    /// are numbered from 1.
    Heartbeat {
        commit: Index,
        round: u64,
    },
    /// Like `Heartbeat`, but belongs to no round and needs no response.
    CommitUpdate {
        commit: Index,
    },
    /// `has_space` means that the sender would accept proposals if it were the leader.
    HeartbeatAck {
        round: u64,
        has_space: bool,
    },
    /// Like `HeartbeatAck`, but acknowledges nothing. It shows that the sender is running, and
    /// tells a stale leader the newer term.
    Alive {
        has_space: bool,
    },
    /// A proposal that a follower forwards to the leader. A request is forwarded at most once.
    Propose {
        id: ProposalId,
        data: Bytes,
    },
    /// A membership change that a follower forwards to the leader. `info` holds the member's name
    /// and URLs, and is opaque to Raft.
    ChangeMembers {
        id: ProposalId,
        change: MembershipChange,
        info: Bytes,
    },
    /// Asks the leader for the index at which a read is linearizable.
    ReadIndex {
        id: ProposalId,
    },
    /// The response to `ReadIndex`.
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
    /// Lets learners get committed entries from other members instead of the leader.
    Relay(RelayMessage),
}

impl Message {
    /// Returns true for forwarded client requests and their responses. They are handled in any
    /// term, if only to be rejected.
    pub(crate) fn is_term_independent(&self) -> bool {
        matches!(
            self,
            Message::Propose { .. }
                | Message::ChangeMembers { .. }
                | Message::ReadIndex { .. }
                | Message::ReadIndexAt { .. }
                | Message::Refuse { .. }
        )
    }
}

/// Why the leader, or a member that was mistaken for it, rejected a forwarded request. This is a
/// fixed-size wire form of the errors that Raft can cause, so add new variants at the end.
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
    /// This variant and the following ones come from the member table, not from Raft. They need
    /// feature level 2.
    NameTaken,
    PeerUrlExists,
    TooManyLearners,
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
