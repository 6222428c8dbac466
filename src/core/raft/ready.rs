//! The output of a node: a to-do list. Its field comments are the ordering contract.

use crate::types::{Entry, EntryId, Error, HardState, Index, NodeId, ProposalId};

use super::Envelope;

/// What to do since the last `Ready`. Nothing in it must wait until an earlier `Ready` is finished, except where a field says so.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ready {
    /// May be sent at once, even before anything of this `Ready` is durable.
    pub send: Vec<Envelope>,
    /// Make this durable, in the order of the tickets, then call `Node::persisted` with its ticket. Reporting a ticket also
    /// reports all earlier ones.
    pub persist: Option<Persist>,
    /// Send only after `persist` of this `Ready`, and so all earlier ones, is durable: votes and requests for them, and
    /// acknowledged Appends. Empty if `persist` is `None`.
    pub send_after_persist: Vec<Envelope>,
    /// Committed entries in order, each once. Apply them, then call `Node::applied` with the last index. A majority holds them
    /// durably; this board's own log may not yet.
    pub apply: Vec<Entry>,
    /// Answer each read once the store has applied its `index`.
    pub reads: Vec<ReadReady>,
    /// Requests that were refused, and reads that will not be answered.
    pub refused: Vec<Refused>,
    /// Peers that the log in memory can no longer help: send them the store. Each is listed once, until `Node::catch_up_ended`.
    pub catch_up: Vec<NodeId>,
    /// Messages for users. The same one may be repeated often.
    pub notices: Vec<Notice>,
}

/// An event that users should know about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// This board's storage went back in time, as `by` remembers more than it holds; its log ends at `last`. With `votes` that
    /// does no harm: the only other voter has everything that was ever committed.
    StorageIsOld { by: NodeId, last: EntryId, votes: bool },
    /// The board has everything again that it had lost. Its list of starts must begin anew (`Starts::begin_anew`).
    StorageIsWhole { last: EntryId },
    /// Leader: a peer had acknowledged the log up to `acknowledged`, but has less. The entries are sent again.
    PeerIsOld { peer: NodeId, acknowledged: Index },
    /// The leader's log differs from what is committed here: the storage of a majority went back in time.
    Contradiction { leader: NodeId, commit: EntryId },
    /// A source has another committed entry than this learner at that index. Nothing was taken from it.
    SourceDiffers { source: NodeId, entry: EntryId },
}

/// A write to the log on disk, in the order of the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Persist {
    pub ticket: Ticket,
    /// Set if term or vote has changed.
    pub hard_state: Option<HardState>,
    /// Set if the log was dropped: it is now empty and begins after this entry.
    pub log_start: Option<EntryId>,
    /// Entries to append. If an index is already in the log, the entry replaces the one there and all after it.
    ///
    /// If all three fields are empty, this is a barrier: nothing is written, but the ticket is reported once everything before it
    /// is durable.
    pub entries: Vec<Entry>,
}

/// Identifies one `Persist`. Later ones are greater. At most about a thousand are under way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A read that is linearizable once `index` is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadReady {
    pub id: ProposalId,
    pub index: Index,
}

/// A request that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    pub id: ProposalId,
    pub error: Error,
    /// The request did not and will not take effect. Otherwise its outcome is unknown, and only applying it would show it.
    pub is_certain: bool,
}
