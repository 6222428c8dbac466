//! The inputs for creating a node: its configuration, and the state restored from disk.

use solder_base::types::{
    Bugs, Entry, EntryId, HardState, Index, Lineage, Membership, NodeId, StartHistory, limits,
};

/// The configuration of a node. The caller decides the length of a tick.
#[derive(Clone, Debug)]
pub struct Options {
    pub id: NodeId,
    /// A follower campaigns after one to two times this long without a leader. The time is random,
    /// so that two followers rarely campaign together. A leader steps down if it hears from no
    /// quorum for this long.
    pub election_ticks: u32,
    /// The time between two heartbeats from the leader to a voter.
    pub heartbeat_ticks: u32,
    /// How long the voters wait for each other to boot after all of them have lost power.
    pub power_cut_ticks: u32,
    /// The most bytes of entries in one Append (`Entry::weight_bytes`). A single larger entry is
    /// sent alone.
    pub append_bytes_max: u64,
    /// The most unacknowledged bytes to one peer. A single larger Append is sent alone.
    pub window_bytes: u64,
    /// The most uncommitted bytes. Beyond it proposals are refused with `TooManyRequests`.
    pub uncommitted_bytes_max: u64,
    /// Bytes of entries that this node no longer needs but keeps for lagging peers. A peer that
    /// needs older entries gets a copy of the store.
    pub tail_bytes_max: u64,
    /// Extra bytes that the leader keeps for a voter that is receiving entries. Without them, a few
    /// large entries would force the slowest voter to copy the store, and its clients would fail
    /// while it does. Other voters keep as many bytes of recent entries, in case they become
    /// leader.
    pub lag_bytes_max: u64,
    /// The most bytes that were handed out in `Ready::apply` and not reported as applied. A single
    /// larger entry is handed out alone.
    pub apply_bytes_max: u64,
    /// The most reads that wait for a round of heartbeats. Beyond it they are refused with
    /// `TooManyRequests`.
    pub reads_max: usize,
    /// The most learners that one member relays entries to.
    pub relay_fanout: usize,
    /// How often the leader asks a learner with a relay source for its position.
    pub relay_check_ticks: u32,
    /// If a large cluster commits this many entries in each of several consecutive ticks, entries
    /// are relayed only once per tick.
    pub relay_busy_entries: u64,
    /// Whether a member with a damaged store asks for a copy.
    pub auto_repair: bool,
    /// Deliberate faults, which show that the tests detect them.
    pub bugs: Bugs,
}

impl Options {
    /// Panics if a node cannot work with these options.
    pub(crate) fn assert_valid(&self) {
        assert!(
            self.election_ticks > 0 && self.heartbeat_ticks > 0,
            "time-outs of no ticks: {self:?}"
        );

        let entries_per_append = self.append_bytes_max / limits::ENTRY_OVERHEAD_BYTES;
        assert!(
            entries_per_append < limits::APPEND_ENTRIES_MAX as u64,
            "Appends with more entries than are read: {self:?}"
        );
    }

    /// The most bytes of entries that are not yet applied and durable, so that a slow store or disk
    /// does not fill the memory.
    pub(crate) fn pending_bytes_max(&self) -> u64 {
        self.uncommitted_bytes_max.saturating_add(self.apply_bytes_max)
    }

    /// The time between two heartbeats of an idle learner.
    pub(crate) fn learner_heartbeat_ticks(&self) -> u32 {
        self.heartbeat_ticks.max(self.election_ticks / 2)
    }

    /// The time between two repetitions of a vote request. It is shorter than any timeout.
    pub(crate) fn repeat_ticks(&self) -> u32 {
        (self.election_ticks / 2).max(1)
    }
}

/// The state that a board finds on its disk when it starts.
#[derive(Clone, Debug, Default)]
pub struct InitialState {
    pub hard_state: HardState,
    /// The last entry that the store holds durably; `0@0` if it is new. While catching up, it is
    /// the entry after which the log begins, whatever the store holds: votes depend on the log.
    pub applied: EntryId,
    /// The history up to `applied`, as far as it is known.
    pub lineage: Lineage,
    /// The members as of `applied`. Empty if this board does not know its cluster yet and needs a
    /// copy of the store.
    pub membership: Membership,
    /// The log after `applied`, without a gap: the first entry has index `applied.index + 1`.
    pub entries: Vec<Entry>,
    /// Entries are known to be committed up to here: `applied` or later, and within the log.
    pub committed: Index,
    /// The process ended while catching up.
    pub catching_up: bool,
    pub is_store_damaged: bool,
    /// If set, the node starts rolled back.
    pub loss: Option<WalLoss>,
    /// This board's process starts so far, ending with the current one. Empty to disable rollback
    /// detection.
    pub starts: StartHistory,
    /// The board has lost power, and has not heard from a leader since.
    pub has_lost_power: bool,
}

/// What the readable parts of a damaged WAL show about the data that it may have lost.
#[derive(Clone, Debug, Default)]
pub struct WalLoss {
    /// The newest members, which may be newer than the recovered log.
    pub members: Membership,
    /// The newest entry that is known to be committed.
    pub committed: EntryId,
    /// The end of the WAL is unreadable, so there may have been later terms, votes and members.
    pub includes_end: bool,
}
