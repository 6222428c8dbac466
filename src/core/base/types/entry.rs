//! The entries of the Raft log.

use serde::{Deserialize, Serialize};

use super::{Bytes, Index, MembershipChange, NodeId, ProposalId, Term, limits};

/// Identifies a log entry. If two logs have an entry with the same id, they are identical up to and
/// including that entry (Raft thesis 3.5: log matching).
#[derive(derive_more::Debug, derive_more::Display)]
#[debug("{self}")]
#[display("{index}@{term}")]
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EntryId {
    // The field order makes `Ord` decide which log is more up to date (Raft thesis 3.6.1): term
    // first, then index.
    pub term: Term,
    pub index: Index,
}

impl EntryId {
    pub const fn new(term: u64, index: u64) -> EntryId {
        EntryId { term: Term(term), index: Index(index) }
    }
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub id: EntryId,
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// A new leader appends this to commit earlier entries (Raft thesis 6.4 step 1).
    Empty,
    /// A command for the store, encoded by `Command::encode`. Raft does not look inside.
    Command { id: ProposalId, data: Bytes },
    /// A membership change. `info` is the member's row in the store (name, URLs). Raft does not
    /// look inside.
    Membership { id: ProposalId, change: MembershipChange, info: Bytes },
}

impl Entry {
    pub fn index(&self) -> Index {
        self.id.index
    }

    pub fn term(&self) -> Term {
        self.id.term
    }

    /// The size that counts against byte limits: the payload plus a fixed overhead per entry.
    pub fn weight_bytes(&self) -> u64 {
        let payload_bytes = match &self.payload {
            Payload::Empty => 0,
            Payload::Command { data, .. } => data.len(),
            Payload::Membership { info, .. } => info.len(),
        };
        payload_bytes as u64 + limits::ENTRY_OVERHEAD_BYTES
    }
}

/// The term and vote, which a member must persist before it responds in an election (Raft thesis
/// figure 3.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    pub term: Term,
    pub vote: Option<NodeId>,
}
