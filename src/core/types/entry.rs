//! The entries of the Raft log.

use serde::{Deserialize, Serialize};

use super::{Bytes, Index, MembershipChange, NodeId, ProposalId, Term, limits};

/// Identifies a log entry: if two logs have an entry with the same id, it is the same entry, and all before it are equal, too
/// (Raft thesis 3.5: log matching).
#[derive(derive_more::Debug, derive_more::Display)]
#[debug("{self}")]
#[display("{index}@{term}")]
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EntryId {
    // The fields have the order that decides which log is more up to date (Raft thesis 3.6.1): last term first, then length.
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
    /// One change of the members. `info` is the member's row in the store (name, URLs). Raft does not look inside.
    Membership { id: ProposalId, change: MembershipChange, info: Bytes },
}

impl Entry {
    pub fn index(&self) -> Index {
        self.id.index
    }

    pub fn term(&self) -> Term {
        self.id.term
    }

    /// The size that counts against limits in bytes: the content, and the memory of an entry itself.
    pub fn weight_bytes(&self) -> u64 {
        let carried = match &self.payload {
            Payload::Empty => 0,
            Payload::Command { data, .. } => data.len(),
            Payload::Membership { info, .. } => info.len(),
        };
        carried as u64 + limits::ENTRY_OVERHEAD_BYTES
    }
}

/// What a member must not forget between two messages of an election (Raft thesis figure 3.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    pub term: Term,
    pub vote: Option<NodeId>,
}
