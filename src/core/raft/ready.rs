//! The output of a node: the work that its caller must do. The field comments define the required
//! order.

use solder_base::types::{Entry, EntryId, Error, HardState, Index, NodeId, ProposalId};

use super::Envelope;

/// The work that has accumulated since the last `Ready`. It need not wait for an earlier `Ready` to
/// be finished, unless a field's documentation requires it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ready {
    /// Messages that may be sent immediately, before `persist` is durable.
    pub send: Vec<Envelope>,
    /// Make this durable, in the order of the tickets, then call `Node::persisted` with its ticket.
    /// Reporting a ticket also reports all earlier ones.
    pub persist: Option<Persist>,
    /// Messages to send only after `persist`, and therefore all earlier writes, are durable: votes,
    /// vote requests and Append acknowledgements. Empty if `persist` is `None`.
    pub send_after_persist: Vec<Envelope>,
    /// Committed entries in order, each once. Apply them, then call `Node::applied` with the last
    /// index. A majority holds them durably; this board's own log may not yet.
    pub apply: Vec<Entry>,
    /// Answer each read once the store has applied its `index`.
    pub reads: Vec<ReadReady>,
    /// Requests that were refused, and reads that will not be answered.
    pub refused: Vec<Rejection>,
    /// Peers that need entries which are no longer in memory. Send them the store. A peer is not
    /// listed again before `Node::catch_up_ended`.
    pub catch_up: Vec<NodeId>,
    /// Events to report to the user. A notice may be repeated often.
    pub notices: Vec<Notice>,
}

impl Ready {
    /// Ignores `persist` and `apply`, which `Node::ready` fills in last.
    pub(crate) fn is_empty(&self) -> bool {
        self.send.is_empty()
            && self.send_after_persist.is_empty()
            && self.reads.is_empty()
            && self.refused.is_empty()
            && self.catch_up.is_empty()
            && self.notices.is_empty()
    }
}

/// An event that users should know about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// This board's storage was rolled back: `by` remembers state that is not on the disk. The log
    /// ends at `last`. If `votes` is set, the board keeps voting, because the only other voter has
    /// every committed entry.
    RolledBack { by: NodeId, last: EntryId, votes: bool },
    /// The board has recovered everything it lost. The caller must reset its list of starts
    /// (`StartHistory::reset`).
    Recovered { last: EntryId },
    /// Leader: a peer had acknowledged the log up to `acknowledged`, but has less. The entries are
    /// sent again.
    PeerLostEntries { peer: NodeId, acknowledged: Index },
    /// This voter's election timeout expired, but the leader was only silent for this long.
    LeaderWasSilent { silent_ticks: u32 },
}

/// A write to the WAL. The fields are written in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persist {
    pub ticket: WriteTicket,
    /// Set if term or vote has changed.
    pub hard_state: Option<HardState>,
    /// Set if the log was dropped: it is now empty and begins after this entry.
    pub log_start: Option<EntryId>,
    /// Entries to append. If an index is already in the log, the entry replaces the one there and
    /// all after it.
    ///
    /// If all three fields are empty, this is a barrier: nothing is written, but the ticket is
    /// reported once everything before it is durable.
    pub entries: Vec<Entry>,
}

/// The sequence number of a `Persist`. At most about a thousand are pending at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteTicket(pub u64);

/// A read that is linearizable once `index` is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadReady {
    pub id: ProposalId,
    pub index: Index,
}

/// A request that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub id: ProposalId,
    pub error: Error,
    /// The request did not and will not take effect. Otherwise its outcome is unknown, and only
    /// applying it would show it.
    pub is_certain: bool,
}
