//! A real Raft node with a simulated disk and store.
//!
//! The node requests writes, and hands out committed entries. Both wait in queues until the test
//! calls [`SimNode::sync`] or [`SimNode::apply`], so the test decides how slow the disk and the
//! store are. To simulate a crash, keep only the [`Disk`] and start a new node from it.
//!
//! A Raft node does no I/O. It returns its work as a `Ready`: a write for the disk, messages to
//! send, and committed entries to apply. Each write (`Persist`) has a *ticket*, a number with which
//! the caller reports that the write is synced.

use std::collections::VecDeque;

use solder_base::types::{
    Entry, EntryId, HardState, Index, Lineage, Membership, NodeId, Payload, StartHistory,
};
use solder_raft::{Envelope, InitialState, Node, Options, Persist, Ready};

/// The `count` that makes [`SimNode::sync`] or [`SimNode::apply`] empty its queue.
pub(super) const ALL: usize = usize::MAX;

pub(super) struct SimNode {
    pub(super) raft: Node,
    pub(super) disk: Disk,
    /// The store in memory. It is ahead of `disk.store` until the next `flush`.
    pub(super) store: Store,
    /// Writes that the node has requested, but that are not on `disk` yet. Oldest first.
    pub(super) unsynced: VecDeque<PendingWrite>,
    /// Committed entries that the store has not applied yet.
    pub(super) unapplied: VecDeque<Entry>,
}

pub(super) struct PendingWrite {
    pub(super) persist: Persist,
    /// Messages that must not be sent before the write is synced.
    send_after: Vec<Envelope>,
}

impl SimNode {
    pub(super) fn start(options: Options, mut disk: Disk, seed: u64) -> SimNode {
        SimNode {
            raft: Node::new(options, disk.recover(), fastrand::Rng::with_seed(seed)),
            store: disk.store.clone(),
            disk,
            unsynced: VecDeque::new(),
            unapplied: VecDeque::new(),
        }
    }

    /// Takes the node's `Ready`, and queues its write and its committed entries. The caller handles
    /// the rest.
    pub(super) fn ready(&mut self) -> Ready {
        self.raft.check_invariants();
        let mut ready = self.raft.ready();
        self.raft.check_invariants();
        self.unapplied.extend(ready.apply.iter().cloned());

        if let Some(persist) = ready.persist.clone() {
            let send_after = std::mem::take(&mut ready.send_after_persist);
            self.unsynced.push_back(PendingWrite { persist, send_after });
        }
        // Messages that must wait for a write are valid only in a `Ready` that has a write.
        assert!(ready.send_after_persist.is_empty(), "messages wait for no write: {ready:?}");
        ready
    }

    /// Syncs up to `count` writes together. Returns the messages that were waiting for them.
    pub(super) fn sync(&mut self, count: usize) -> Vec<Envelope> {
        let mut last_ticket = None;
        let mut released = Vec::new();
        for write in self.unsynced.drain(..count.min(self.unsynced.len())) {
            last_ticket = Some(write.persist.ticket);
            self.disk.write(write.persist);
            released.extend(write.send_after);
        }

        // Reporting a ticket also reports all earlier tickets.
        if let Some(ticket) = last_ticket {
            self.raft.persisted(ticket);
            self.raft.check_invariants();
        }
        released
    }

    /// Applies up to `count` entries to the store.
    pub(super) fn apply(&mut self, count: usize) {
        for entry in self.unapplied.drain(..count.min(self.unapplied.len())) {
            self.store.apply(entry);
        }

        // Report even if nothing was applied: the node must tolerate repeated and late reports.
        let applied = self.store.applied().index;
        if applied > Index(0) {
            self.raft.applied(applied);
            self.raft.check_invariants();
        }
    }

    /// Writes the store to disk, up to the last entry that is synced in the log.
    ///
    /// An entry is committed once a majority has synced it, so this node may apply it before its
    /// own disk has it. Like the real store, the flushed store must not get ahead of the log.
    pub(super) fn flush(&mut self) {
        let synced = self.disk.last().index;
        let mut flushed = self.store.clone();
        flushed.history.retain(|entry| entry.index() <= synced);

        // The store on disk never goes back, and during a catch-up only the leader's copy may
        // replace it.
        if flushed.applied() > self.disk.store.applied() && !self.disk.catching_up {
            self.disk.store = flushed;
        }
    }

    /// Starts a catch-up, in which the node receives a copy of the leader's store (a snapshot).
    pub(super) fn begin_catch_up(&mut self) {
        self.raft.begin_catch_up();
        self.disk.catching_up = true;
        // The copy will replace the store, so the queued entries must not be applied to it.
        self.unapplied.clear();
    }

    /// Installs the leader's store.
    pub(super) fn finish_catch_up(&mut self, store: Store) {
        self.disk.store = store.clone();
        self.disk.catching_up = false;
        self.raft.finish_catch_up(store.applied(), store.membership(), &Lineage::default());
        self.store = store;
    }
}

/// The state that survives a crash.
#[derive(Clone, Default)]
pub(super) struct Disk {
    /// The current term and vote.
    pub(super) hard_state: HardState,
    /// The entry just before `entries`. `Persist` calls it `log_start`.
    pub(super) log_base: EntryId,
    pub(super) entries: Vec<Entry>,
    /// The store as of the last flush or catch-up.
    pub(super) store: Store,
    /// Whether a catch-up has begun but not finished. A restarted node is told so.
    pub(super) catching_up: bool,
    /// A random ID (a *mark*) for each start of the node's process. If a peer remembers a start
    /// that is missing here, the disk was restored from an older image. The test scripts (see
    /// `script/mod.rs`) set the marks with `starts=`.
    pub(super) starts: StartHistory,
}

impl Disk {
    /// Returns the disk of a node that has never run.
    pub(super) fn new(initial_members: Membership) -> Disk {
        Disk { store: Store { initial_members, history: Vec::new() }, ..Disk::default() }
    }

    pub(super) fn write(&mut self, persist: Persist) {
        if let Some(hard_state) = persist.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(base) = persist.log_start {
            self.reset_log(base);
        }
        for entry in persist.entries {
            // An entry replaces all entries from its index on.
            let kept = self.entries.partition_point(|old| old.index() < entry.index());
            self.entries.truncate(kept);
            assert_eq!(entry.index(), self.last().index.next(), "gap in the log on disk");
            self.entries.push(entry);
        }
    }

    fn last(&self) -> EntryId {
        self.entries.last().map_or(self.log_base, |entry| entry.id)
    }

    fn contains(&self, id: EntryId) -> bool {
        id == self.log_base || self.entries.iter().any(|entry| entry.id == id)
    }

    fn reset_log(&mut self, base: EntryId) {
        self.log_base = base;
        self.entries.clear();
    }

    /// Returns the state from which a node starts.
    fn recover(&mut self) -> InitialState {
        // A catch-up from a snapshot replaces the store on disk immediately, but only queues the
        // write that empties the log. After a crash in between, the old log lacks the store's last
        // applied entry. The store already has all of that log's committed entries, so empty it
        // now.
        let applied = self.store.applied();
        if !self.contains(applied) {
            self.reset_log(applied);
        }

        let unapplied = self.entries.iter().filter(|entry| entry.index() > applied.index);
        InitialState {
            hard_state: self.hard_state,
            applied,
            membership: self.store.membership(),
            entries: unapplied.cloned().collect(),
            // This disk does not record the commit index. Only applied entries are known to be
            // committed.
            committed: applied.index,
            catching_up: self.catching_up,
            starts: self.starts.clone(),
            ..InitialState::default()
        }
    }
}

/// The state machine. It only records the entries that it has applied.
#[derive(Clone, Default)]
pub(super) struct Store {
    /// The members before the first entry.
    pub(super) initial_members: Membership,
    pub(super) history: Vec<Entry>,
}

impl Store {
    pub(super) fn applied(&self) -> EntryId {
        self.history.last().map_or_else(EntryId::default, |entry| entry.id)
    }

    fn membership(&self) -> Membership {
        let mut members = self.initial_members.clone();
        for entry in &self.history {
            if let Payload::Membership { change, .. } = entry.payload {
                // An invalid change, such as removing the last voter, has no effect.
                members = members.with_change(change).unwrap_or(members);
            }
        }
        members
    }

    fn apply(&mut self, entry: Entry) {
        assert_eq!(entry.index(), self.applied().index.next(), "entry applied out of order");
        self.history.push(entry);
    }
}

/// Returns a membership with the voters `1..=count`.
pub(super) fn voters(count: u64) -> Membership {
    Membership::from_voters((1..=count).map(NodeId))
}

/// Returns an entry without a payload.
pub(super) fn empty_entry(id: EntryId) -> Entry {
    Entry { id, payload: Payload::Empty }
}
