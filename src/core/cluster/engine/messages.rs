//! The engine's input and output: requests from other tasks, their results, and events.
//!
//! The engine handles requests in batches. One iteration of its event loop is called a *turn*.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::{Bytes, ClusterId, Command, MembershipChange, NodeId, Outcome};
use solder_raft::Notice;
use solder_replica::PeerMessage;

use super::SharedRecorder;
use crate::threads::oneshot::{Query, ResultSlot};
use crate::threads::pins::HistoryPin;
use crate::threads::store_thread::StoreJob;
use crate::threads::token_feed::TokenRow;

/// A request to the engine from another task on the main thread.
pub(crate) enum EngineRequest {
    /// Proposes an encoded command.
    Propose(Bytes, Proposer),
    /// A linearizable query. It runs after Raft has confirmed the read.
    Read(Box<dyn Query>),
    /// A serializable query. It runs immediately on the local store.
    ReadLocal(Box<dyn Query>),
    /// Completes once everything that was acknowledged before this request can be read here.
    Barrier(ResultSlot<()>),
    /// The bytes are stored with the change: a new member's row, or the time of a role change.
    ChangeMembers(MembershipChange, Bytes, Proposer),
    /// Transfers leadership. `None` means to any other voter.
    TransferLeader(Option<NodeId>, ResultSlot<()>),
    /// A command issued by the lessor, which tracks the leases' deadlines.
    Lease(Command, ResultSlot<()>),
    Store(StoreJob),
    /// Sends a non-Raft message to another member.
    SendToPeer(PeerMessage),
    /// A request that belongs to a traced call.
    Traced(SharedRecorder, Box<EngineRequest>),
}

/// The task that is waiting for the result of a proposal.
pub(crate) struct Proposer {
    /// The name of the command, for log messages.
    pub(super) command: &'static str,
    pub(super) slot: ResultSlot<Applied>,
    pub(super) submitted_at: Instant,
}

impl Proposer {
    pub(crate) fn new(command: &'static str, slot: ResultSlot<Applied>) -> Proposer {
        Proposer { command, slot, submitted_at: Instant::now() }
    }
}

/// The result of an applied command. While it exists, it pins the history that `outcome` refers to,
/// which stays readable despite a compaction. The pin expires after a minute without a read.
pub struct Applied {
    pub outcome: Outcome,
    /// Shared by all commands that were applied together.
    pub(super) _pin: Option<Rc<HistoryPin>>,
}

impl Applied {
    pub(crate) fn map(self, change: impl FnOnce(Outcome) -> Outcome) -> Applied {
        Applied { outcome: change(self.outcome), ..self }
    }
}

/// Something that has happened in a turn. The modules above the engine keep their own state from
/// these events. They receive them in order at the end of the turn, before any other task runs.
pub(crate) enum EngineEvent {
    /// It is time for periodic checks.
    Tick(Instant),
    /// The WAL was synced, which took this long.
    Synced(Duration),
    /// Raft's report about storage that has lost acknowledged writes, or was repaired.
    Notice(Notice),
    StoreDamaged,
    /// The membership, the member table or the users may have changed.
    MembersChanged,
    /// All stored access tokens. They are reported at startup and after each change.
    AccessRows {
        rows: Vec<TokenRow>,
        /// The clusters whose rows are valid here: this cluster, and the cluster that it was
        /// restored from (0 if there is none).
        cluster_ids: [ClusterId; 2],
    },
    PeerConnected(NodeId),
    PeerDeparted(NodeId, Departure),
    /// A board of the cluster that this one was recovered from has tried to connect.
    FormerPeer {
        address: IpAddr,
        has_leader: bool,
    },
}

/// How a member has left for a new cluster.
#[derive(Clone, Copy, derive_more::Display)]
pub(crate) enum Departure {
    #[display("recovered")]
    Recovered,
    /// A restored board cannot prove who it was, so it counts only while it keeps responding.
    #[display("restored")]
    Restored { seen_at: Instant },
}

/// A fatal error that stopped the member. The message describes the problem and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct FatalError {
    pub message: String,
    /// The error will recur at every start until an operator follows the advice in the message.
    pub is_permanent: bool,
    /// The cluster will never accept this board with its present data.
    pub is_rejection: bool,
    /// This member was removed from the cluster.
    pub is_removal: bool,
}

impl FatalError {
    /// An error that a restart may cure.
    pub fn temporary(message: String) -> FatalError {
        FatalError { message, is_permanent: false, is_rejection: false, is_removal: false }
    }

    pub(crate) fn permanent(message: String) -> FatalError {
        FatalError { is_permanent: true, ..FatalError::temporary(message) }
    }

    pub(crate) fn rejection(message: String) -> FatalError {
        FatalError { is_rejection: true, ..FatalError::permanent(message) }
    }

    pub(crate) fn removal(message: String) -> FatalError {
        FatalError { is_removal: true, ..FatalError::rejection(message) }
    }
}
