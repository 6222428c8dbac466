//! What a node is given when it is made: its limits, and what its disk holds.

use crate::types::{Bugs, Entry, EntryId, HardState, Index, Membership, NodeId, Starts};

/// Settings of a node for its whole life. The caller decides the length of a tick.
#[derive(Clone, Debug)]
pub struct Options {
    pub id: NodeId,
    /// A follower asks for votes after this time without a leader, or up to twice as long: the time is random each time, so that
    /// two followers seldom stand for election at once. A leader that hears from no majority for this time steps down.
    pub election_ticks: u32,
    pub heartbeat_ticks: u32,
    /// The most bytes of entries in one Append (`Entry::weight_bytes`). A single larger entry is sent alone.
    pub append_bytes_max: u64,
    /// The most unacknowledged bytes to one peer. A single larger Append may be under way alone.
    pub window_bytes: u64,
    /// The most uncommitted bytes. Beyond it proposals are refused with `TooManyRequests`.
    pub uncommitted_bytes_max: u64,
    /// Entries that this node no longer needs, kept for peers that are a little behind. Peers that need older ones get the store.
    pub tail_bytes_max: u64,
    /// How much more the leader keeps for a voter that is receiving entries. Without it, a few large entries make the slowest voter
    /// copy the store, and fail its clients meanwhile. The other voters keep as much of their recent entries, in case they take over.
    pub lag_bytes_max: u64,
    /// The most bytes that were handed out in `Ready::apply` and not reported as applied. A single larger entry is handed out
    /// alone.
    pub apply_bytes_max: u64,
    /// The most reads that wait for a round of heartbeats. Beyond it they are refused with `TooManyRequests`.
    pub reads_max: usize,
    /// The most learners that one member feeds in the leader's place.
    pub relay_fanout: usize,
    /// How often the leader asks such a learner how far it is.
    pub relay_check_ticks: u32,
    /// In a large cluster that commits this many entries tick after tick, learners get them once a tick.
    pub relay_busy_entries: u64,
    pub bugs: Bugs,
}

/// The state that a board finds on its disk when it starts.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    pub hard_state: HardState,
    /// The last entry that the store holds durably; `0@0` if it is new. While catching up, it is the entry after which the log
    /// begins, whatever the store holds: votes depend on the log.
    pub applied: EntryId,
    /// The members as of `applied`. Blank if this board does not know its cluster yet, and must be filled by a member.
    pub membership: Membership,
    /// The log after `applied`, without a gap: the first entry has index `applied.index + 1`.
    pub entries: Vec<Entry>,
    /// Entries are known to be committed up to here: `applied` or later, and within the log.
    pub committed: Index,
    /// The process ended while catching up.
    pub catching_up: bool,
    /// The starts of this board so far; the last is the current one. Empty if old storage is not to be detected.
    pub starts: Starts,
}
