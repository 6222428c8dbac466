//! The inputs of a `Replica`, which is one member of the cluster without its I/O.
//!
//! The caller passes in an `Event`, performs the returned `Effect`s, and reports their completion
//! as further events. For a put on the leader of three voters:
//!
//! | event | resulting effects |
//! |---|---|
//! | `Propose` | `Send` the entry to the followers, and `Append` it to the WAL |
//! | `Persisted` | none: one copy is not a quorum |
//! | `Received`, a follower's acknowledgement | `Send` the commit index, and `Apply` the entry |
//! | `Applied` | `Respond` to the client |

use solder_base::types::{
    Bytes, EntryId, Index, Lineage, Membership, MembershipChange, NodeId, Outcome, ProposalId,
};
use solder_raft::{HistoryReport, Message, PeerMemory, WriteTicket};

use super::{PeerMessage, TransferDone};

/// Identifies a client's request until `Effect::Respond`. The caller chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

#[derive(Clone, Debug)]
pub enum Event {
    /// One tick of this board's monotonic clock has passed.
    Tick,

    // From other members.
    /// A peer's message has arrived. Its frame was checked.
    Received(PeerMessage),
    /// A peer's handshake, with what the peer remembers about this member. It precedes the peer's
    /// messages, and can reveal that this member's disk has lost synced data.
    Handshake { by: NodeId, memory: PeerMemory },
    /// A peer's history. It precedes the peer's messages, and is sent again when it changes.
    History { by: NodeId, report: HistoryReport },
    /// There is a new connection with this peer.
    PeerConnected(NodeId),
    /// A peer's process has ended. (A silent peer causes no event: Raft detects that itself.)
    PeerLost(NodeId),

    // From clients. Each gets exactly one `Effect::Respond`.
    /// A client proposes an encoded command.
    Propose { request: RequestId, data: Bytes },
    /// A client proposes a membership change.
    ChangeMembers { request: RequestId, change: MembershipChange, info: Bytes },
    /// A client wants to read the newest state.
    Read { request: RequestId },
    /// Hand leadership to this member, or to the best one.
    TransferLeader { request: RequestId, to: Option<NodeId> },

    // Completions of earlier effects.
    /// The WAL has synced all writes up to the write with this sequence number.
    Persisted(WriteTicket),
    /// The store has applied everything up to `index`. `outcomes` are those of commands that were
    /// proposed here.
    Applied { index: Index, outcomes: Vec<(ProposalId, Outcome)> },
    /// The store has finished a step of sending or receiving a copy of the data (see `catch_up`).
    Transfer(TransferDone),

    // Changes in the condition of this board.
    /// Whether the WAL has free space. If not, a leader accepts no proposals.
    WalSpace(bool),
    /// Whether the store has memory for more changes that are not flushed to its database yet. If
    /// not, a leader accepts no proposals.
    StoreSpace(bool),
    /// Whether free disk space exceeds the reserve for deletes and compactions. If not, the cluster
    /// continues without this member.
    DiskSpace(bool),
    /// Whether a write to the disk is overdue. If so, this member counts as failed.
    DiskHung(bool),
    /// This member's store has reached its maximum size, but a copy of the leader's would fit.
    FreshCopyFits,
    /// The store was marked as damaged, and drops all entries until a transfer has finished. This
    /// must follow its last `Applied`.
    StoreDamaged,
    /// A recheck has made the damaged store usable again. It has applied the entries up to `at`.
    StoreResumed { at: EntryId, membership: Membership, lineage: Lineage },
}

impl Event {
    /// Returns whether this is a command from a local client, or one that a follower has forwarded.
    pub fn is_proposal(&self) -> bool {
        match self {
            Event::Propose { .. } => true,
            Event::Received(PeerMessage::Raft(envelope)) => {
                matches!(envelope.message, Message::Propose { .. })
            }
            _ => false,
        }
    }
}
