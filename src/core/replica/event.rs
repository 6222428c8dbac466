//! The inputs of a `Replica`, and the messages between members.
//!
//! A *transfer* sends a copy of the leader's store to a member that is too far behind for the log.
//! Its *cursor* (`after`) is the position up to which the receiver has all records (see
//! `catch_up`).

use derive_more::Display;
use serde::{Deserialize, Serialize};
use solder_base::types::{
    Bytes, EntryId, Index, KeyRev, Membership, MembershipChange, NodeId, Outcome, ProposalId,
    Revision,
};

use super::{PeerRequest, PeerResponse};
use crate::raft::{self, PeerMemory, WriteTicket};
use crate::store::{TransferBase, TransferSlice, TransferTail};

/// Identifies a client's request until `Effect::Respond`. The caller chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Identifies one transfer to one member. Random, so that no two are confused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TransferSession(pub u64);

#[derive(Clone, Debug)]
pub enum Event {
    /// One tick of this board's monotonic clock has passed.
    Tick,
    /// A peer's message has arrived. Its frame was checked.
    Received(PeerMessage),
    /// A peer's handshake, with what the peer remembers about this member. It precedes the peer's
    /// messages.
    Handshake { by: NodeId, memory: PeerMemory },
    /// There is a new connection with this peer.
    PeerConnected(NodeId),
    /// A peer's process has ended. (A silent peer causes no event: Raft detects that itself.)
    PeerLost(NodeId),
    /// A client proposes an encoded command.
    Propose { request: RequestId, data: Bytes },
    /// A client proposes a membership change.
    ChangeMembers { request: RequestId, change: MembershipChange, info: Bytes },
    /// A client wants to read the newest state.
    Read { request: RequestId },
    /// Hand leadership to this member, or to the best one.
    TransferLeader { request: RequestId, to: Option<NodeId> },
    /// The WAL has synced all writes up to the write with this sequence number.
    Persisted(WriteTicket),
    /// Whether the WAL has free space. If not, a leader accepts no proposals.
    WalSpace(bool),
    /// Whether the store has memory for more changes that are not flushed to its database yet. If
    /// not, a leader accepts no proposals.
    StoreSpace(bool),
    /// Whether free disk space exceeds the reserve for deletes and compactions. If not, the cluster
    /// continues without this member.
    DiskSpace(bool),
    /// Whether this member's data differs from the majority's. If so, it does not relay entries to
    /// learners.
    Corrupt(bool),
    /// The store has applied everything up to `index`. `outcomes` are those of commands that were
    /// proposed here.
    Applied { index: Index, outcomes: Vec<(ProposalId, Outcome)> },
    /// A `TransferJob` is done.
    Transfer(TransferDone),
}

/// The messages between members. `codec` defines their wire format. The replica handles `Raft` and
/// `Transfer`, and its caller handles the others.
#[derive(Clone, Debug)]
pub enum PeerMessage {
    Raft(raft::Envelope),
    Transfer {
        from: NodeId,
        to: NodeId,
        session: TransferSession,
        message: TransferMessage,
    },
    /// The requester chooses `number`, which is at least `REQUEST_NUMBER_MIN`.
    Request {
        from: NodeId,
        to: NodeId,
        number: u64,
        request: PeerRequest,
    },
    Response {
        from: NodeId,
        to: NodeId,
        number: u64,
        response: PeerResponse,
    },
    /// To the leader: the members that the sender cannot reach, each with a non-empty reason.
    LinkReport {
        from: NodeId,
        to: NodeId,
        broken: Vec<(NodeId, String)>,
    },
    /// From the leader: one or more members that the receiver must try to reach, because they may
    /// soon vote together.
    LinkTest {
        from: NodeId,
        to: NodeId,
        peers: Vec<NodeId>,
    },
    /// A checksum of a member's state, for comparison.
    Digest {
        from: NodeId,
        to: NodeId,
        of: DigestScope,
        hash: u32,
    },
}

/// What a checksum covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
pub enum DigestScope {
    /// Everything that was ever applied, up to this entry.
    #[display("the changes applied up to entry {_0}")]
    Applied(EntryId),
    /// All keys that can be read at `revision`.
    #[display("the keys at revision {revision}")]
    Keys { revision: Revision, compacted: Revision },
}

impl PeerMessage {
    /// Sender and receiver.
    pub fn endpoints(&self) -> (NodeId, NodeId) {
        match self {
            PeerMessage::Raft(envelope) => (envelope.from, envelope.to),
            PeerMessage::Transfer { from, to, .. }
            | PeerMessage::Request { from, to, .. }
            | PeerMessage::Response { from, to, .. }
            | PeerMessage::LinkReport { from, to, .. }
            | PeerMessage::LinkTest { from, to, .. }
            | PeerMessage::Digest { from, to, .. } => (*from, *to),
        }
    }
}

/// The messages of a store transfer: `Offer`, then alternating `Want` and `Slice`, then `Done`. The
/// sender resends its last message if it gets no response. The receiver ignores duplicates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TransferMessage {
    /// Sender: how far its store has applied entries and removed compacted records. It can bring
    /// the receiver there, or further.
    Offer { base: TransferBase },
    /// Receiver: everything up to `after` is durable, so send the next chunk. `committed` is known
    /// to be committed.
    Want { after: KeyRev, committed: EntryId },
    /// Sender: the next records (changes of keys) after the cursor.
    Slice(Box<TransferChunk>),
    /// Receiver: the transfer is complete.
    Done,
    /// Receiver: declines the offer, because it is ahead of it. `committed` is known to be
    /// committed.
    Decline { committed: EntryId },
}

/// One chunk of a transfer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TransferChunk {
    pub slice: TransferSlice,
    /// Present in the last chunk: everything except records, such as members, leases and alarms. It
    /// is read in the same instant as the slice.
    pub tail: Option<TransferTail>,
}

/// The result of a `TransferJob`.
#[derive(Clone, Debug)]
pub enum TransferDone {
    /// Sender: the store is ready to be sent, and `base` describes it.
    Opened { peer: NodeId, session: TransferSession, base: TransferBase },
    /// `piece` is `None` if this store is still behind the receiver's cursor. The sender retries
    /// later.
    Read { peer: NodeId, session: TransferSession, piece: Option<Box<TransferChunk>> },
    /// Receiver: the store is marked as catching up, and needs the records after the cursor.
    Begun { session: TransferSession, after: KeyRev, committed: EntryId },
    /// Receiver: a chunk is durable, and the store needs more.
    Stored { session: TransferSession, after: KeyRev, committed: EntryId },
    /// Receiver: the store is complete as of entry `at`.
    Finished { session: TransferSession, at: EntryId, membership: Membership },
}
