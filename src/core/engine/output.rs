//! What comes out of the engine.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::{ClusterId, NodeId, Outcome, Revision};
use solder_peer::PeerTable;
use solder_raft::Notice;
use solder_replica::PeerMessage;

use crate::storage::pins::HistoryPin;
use crate::storage::store_worker::StoreJob;
use crate::storage::token_feed::TokenRow;
use crate::storage::wal_worker::WalJob;

/// What the caller must do after a turn. It must empty the lists, and keep the order within each.
#[derive(Default)]
pub struct Outputs {
    /// The member must stop. Only `events` still count, because they may explain why.
    pub exit: Option<FatalError>,
    /// The storage has failed. The caller must close the WAL and the connections to peers.
    pub is_halted: bool,
    /// This board's storage had lost acknowledged writes and has now caught up. Before any job
    /// runs, the caller must reset the list of process starts by which peers detect such a loss.
    pub rollback_repaired: bool,
    pub to_wal: Vec<WalJob>,
    pub to_store: Vec<StoreJob>,
    /// The members to connect to, if they have changed.
    pub peer_table: Option<PeerTable>,
    pub to_peers: Vec<PeerMessage>,
    pub calls: Vec<Call>,
    pub events: Vec<EngineEvent>,
}

/// Work that takes several steps. The caller runs it in the background, and must respond exactly
/// once, with `Request::CallDone`. A policy has at most one call for each member in progress.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    pub work: Work,
    pub(crate) purpose: Purpose,
}

#[derive(Clone, Copy, Debug)]
pub enum Work {
    /// Sends `Engine::own_statement` to a member, and receives that member's statement.
    Compare(NodeId),
    /// Asks a member for its `Engine::store_report`.
    FetchStoreReport(NodeId),
    /// Checks the whole store, as it is in the cache.
    CheckStore,
    /// Hashes all keys at a revision, after a linearizable read. Also checks the whole store.
    HashKeys(Revision),
}

/// Which policy waits for a call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    LeaderComparison,
    Dispute,
    CheckAfterMismatch,
    AfterCompaction,
    Limits,
    FreshCopy,
    RepairSpace,
}

/// The result of an applied command. While it exists, it pins the history that `outcome` refers to,
/// which stays readable despite a compaction. The pin expires after a minute without a read.
pub struct Applied {
    pub outcome: Outcome,
    /// Shared by all commands that were applied together.
    pub(crate) _pin: Option<Rc<HistoryPin>>,
}

impl Applied {
    /// The result of a read that no log entry has caused.
    pub fn pinned(outcome: Outcome, pin: HistoryPin) -> Applied {
        Applied { outcome, _pin: Some(Rc::new(pin)) }
    }

    #[must_use]
    pub fn map(self, change: impl FnOnce(Outcome) -> Outcome) -> Applied {
        Applied { outcome: change(self.outcome), ..self }
    }
}

/// Something that has happened in a turn. The modules above the engine keep their own state from
/// these events. They receive them in order at the end of the turn, before any other task runs.
pub enum EngineEvent {
    /// It is time for periodic checks.
    Tick(Instant),
    /// The WAL was synced, which took this long.
    Synced(Duration),
    /// Raft's report about storage that has lost acknowledged writes, or was repaired.
    Notice(Notice),
    StoreDamaged,
    /// This member's data is in doubt from now on.
    DisputeBegan,
    /// A proposed change of a role carries this Unix time.
    RoleStamped(u64),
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
pub enum Departure {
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

    pub fn permanent(message: String) -> FatalError {
        FatalError { is_permanent: true, ..FatalError::temporary(message) }
    }

    pub fn rejection(message: String) -> FatalError {
        FatalError { is_rejection: true, ..FatalError::permanent(message) }
    }

    pub fn removal(message: String) -> FatalError {
        FatalError { is_removal: true, ..FatalError::rejection(message) }
    }
}
