//! The messages between members. `codec` defines their wire format.
//!
//! | messages | purpose | handled by |
//! |---|---|---|
//! | `Raft` | elections and replication | `Replica` |
//! | `Transfer` | copy the store to a member that is too far behind | `Replica` |
//! | `Request`, `Response` | calls that bypass the log, such as a lease renewal | its caller |
//! | `LinkTest`, `LinkReport` | find out which members can reach each other | its caller |
//!
//! A new call between members does not belong here. It is a topic (`board_calls` in
//! `solder_member`).

use derive_more::Display;
use serde::{Deserialize, Serialize};
use solder_base::types::{EntryId, NodeId, Revision};
use solder_raft as raft;

use super::{PeerRequest, PeerResponse, TransferMessage, TransferSession};

/// A message from one member to another.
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
            | PeerMessage::LinkTest { from, to, .. } => (*from, *to),
        }
    }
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
