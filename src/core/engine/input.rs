//! What goes into the engine.

use std::time::Instant;

use solder_base::types::{Bytes, Command, MembershipChange, NodeId, ReservePurpose};
use solder_mvcc::store::RevisionHash;
use solder_peer::{MemberList, PeerEvent, PeerReachability, PeerUrl};
use solder_replica::PeerMessage;

use crate::storage::oneshot::{Query, ResultSlot};
use crate::storage::reports::StorageReport;
use crate::storage::store_worker::StoreJob;
use crate::{Applied, Call, DataStatement, SharedRecorder, StoreReport};

/// Everything that has arrived since the previous turn. A turn empties it.
#[derive(Default)]
pub struct Inputs {
    /// Required if `Engine::is_tick_due`.
    pub observations: Option<Observations>,
    pub peer_events: Vec<PeerEvent>,
    pub reports: Vec<StorageReport>,
    pub requests: Vec<Request>,
}

/// What the periodic checks need to know about the world.
#[derive(Default)]
pub struct Observations {
    /// The time of day decides nothing. Changes of roles record it, to show it to operators.
    pub unix_time_s: u64,
    /// When the oldest write began that the disk should have finished by now.
    pub overdue_write: Option<Instant>,
    /// The connections to other members. They are costly to list, so see `Engine::needs_links`.
    pub links: Option<Vec<PeerReachability>>,
}

/// A request to the engine. Its response goes into the slot that it carries.
pub enum Request {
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
    /// Succeeds if the up-to-date store has space for this many bytes. Otherwise raises NOSPACE.
    EnforceQuota(u64, ResultSlot<()>),
    CallDone(Call, CallResult),
    Store(StoreJob),
    /// Sends a non-Raft message to another member.
    SendToPeer(PeerMessage),
    /// A request that belongs to a traced call.
    Traced(SharedRecorder, Box<Request>),
}

/// Who waits for the result of a proposal.
pub struct Proposer {
    /// The name of the command, for log messages.
    pub(crate) command: &'static str,
    pub(crate) recipient: Recipient,
    pub(crate) submitted_at: Instant,
    /// The reserve that allows the command beyond the quota, and the bytes that it takes.
    pub(crate) reserve: Option<(ReservePurpose, u64)>,
}

pub(crate) enum Recipient {
    Task(ResultSlot<Applied>),
    /// The command raises NOSPACE, so the check fails whatever becomes of the command.
    QuotaCheck(ResultSlot<()>),
    Nobody,
}

impl Proposer {
    pub fn new(command: &'static str, slot: ResultSlot<Applied>, now: Instant) -> Proposer {
        Proposer { command, recipient: Recipient::Task(slot), submitted_at: now, reserve: None }
    }

    /// Makes the proposal fail with `NoSpace` unless this reserve has `bytes` left.
    #[must_use]
    pub fn with_reserve(self, reserve: Option<ReservePurpose>, bytes: u64) -> Proposer {
        Proposer { reserve: reserve.map(|purpose| (purpose, bytes)), ..self }
    }
}

/// The result of a [`Call`].
pub enum CallResult {
    /// `None`: the other member does not take part in comparisons.
    Statement(Option<DataStatement>),
    StoreReport(StoreReport),
    CheckPassed,
    KeyHash(RevisionHash),
    Failed,
}

/// A request that takes effect immediately (see `Engine::control`), and has no response.
pub enum Control {
    /// Changes this member's name, and publishes it.
    SetName(String),
    /// Sets the client URLs at startup, without logging a change.
    InitClientUrls(Vec<String>),
    /// Changes the client URLs, and publishes them.
    SetClientUrls(Vec<String>),

    /// A member was found at a URL other than the one in its row.
    FoundMember(NodeId, PeerUrl),
    /// A board that knows no members yet has received this list from this URL.
    FoundCluster(MemberList, PeerUrl),
    /// This peer lists this member as removed.
    RemovedAccordingTo(NodeId),
    /// A linearizable read has succeeded, so this member has the cluster's settings.
    UpToDate,

    /// Tries to reach the voters for a while, because someone has asked why there is no leader.
    TestVoters,
    /// Moves the leadership to a voter that reaches `learner`, unless the last handover is recent.
    HandOverForLearner {
        to: NodeId,
        learner: NodeId,
    },
    /// Whether this board has the CA key. Only then does autopilot wait for learners to have it.
    CanSendCaKey(bool),
    /// The result of an attempt to give the CA key to a learner.
    SentCaKey {
        to: NodeId,
        has_key: bool,
    },

    /// Another member has described its data, other than in the result of a call.
    Statement(DataStatement),
    ClearOwnCorruptAlarm,
}
