//! A board around a real node: a disk that keeps writes and syncs on command, and a store that is a
//! list of the applied entries.

use std::collections::VecDeque;

use solder_base::types::{
    Entry, EntryId, HardState, Index, Membership, NodeId, Payload, StartHistory,
};
use solder_core::raft::{Envelope, InitialState, Node, Options, Persist, Ready, WriteTicket};

pub(crate) struct Board {
    pub(crate) options: Options,
    pub(crate) node: Node,
    pub(crate) disk: Disk,
    /// Writes that are not synced yet, each with the messages that may be sent then.
    pub(crate) writing: VecDeque<(Persist, Vec<Envelope>)>,
    pub(crate) store: Store,
    /// Entries for the store that are not applied yet.
    pub(crate) applying: VecDeque<Entry>,
}

/// The data that a restart finds.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) hard_state: HardState,
    pub(crate) start: EntryId,
    pub(crate) entries: Vec<Entry>,
    pub(crate) store: Store,
    pub(crate) catching_up: bool,
    pub(crate) starts: StartHistory,
}

#[derive(Clone, Default)]
pub(crate) struct Store {
    /// The members before the first entry.
    pub(crate) initial: Membership,
    pub(crate) history: Vec<Entry>,
}

impl Store {
    pub(crate) fn applied(&self) -> EntryId {
        self.history.last().map_or_else(EntryId::default, |entry| entry.id)
    }

    pub(crate) fn membership(&self) -> Membership {
        self.history.iter().fold(self.initial.clone(), |members, entry| match entry.payload {
            Payload::Membership { change, .. } => members.with_change(change).unwrap_or(members),
            Payload::Empty | Payload::Command { .. } => members,
        })
    }

    pub(crate) fn apply(&mut self, entry: Entry) {
        assert_eq!(entry.index(), self.applied().index.next(), "applied out of order");
        self.history.push(entry);
    }
}

impl Disk {
    pub(crate) fn last(&self) -> EntryId {
        self.entries.last().map_or(self.start, |entry| entry.id)
    }

    fn holds(&self, id: EntryId) -> bool {
        id == self.start || self.entries.iter().any(|entry| entry.id == id)
    }

    pub(crate) fn write(&mut self, persist: Persist) {
        self.hard_state = persist.hard_state.unwrap_or(self.hard_state);
        if let Some(start) = persist.log_start {
            self.start = start;
            self.entries.clear();
        }
        for entry in persist.entries {
            let kept = self.entries.partition_point(|old| old.index() < entry.index());
            self.entries.truncate(kept);
            assert_eq!(entry.index(), self.last().index.next(), "a gap in the log on disk");
            self.entries.push(entry);
        }
    }

    fn restored(&mut self) -> InitialState {
        let applied = self.store.applied();
        if !self.holds(applied) {
            self.start = applied;
            self.entries.clear();
        }
        InitialState {
            hard_state: self.hard_state,
            applied,
            membership: self.store.membership(),
            entries: self
                .entries
                .iter()
                .filter(|entry| entry.index() > applied.index)
                .cloned()
                .collect(),
            committed: applied.index,
            catching_up: self.catching_up,
            starts: self.starts.clone(),
        }
    }
}

impl Board {
    pub(crate) fn new(options: Options, initial: Membership, seed: u64) -> Board {
        let disk = Disk { store: Store { initial, history: Vec::new() }, ..Disk::default() };
        Board::boot(options, disk, seed)
    }

    pub(crate) fn boot(options: Options, mut disk: Disk, seed: u64) -> Board {
        let node = Node::new(options.clone(), disk.restored(), fastrand::Rng::with_seed(seed));
        let store = disk.store.clone();
        Board { options, node, disk, writing: VecDeque::new(), store, applying: VecDeque::new() }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.options.id
    }

    /// Takes the node's `Ready`. What may be sent, and everything else for the caller, stays in the
    /// result.
    pub(crate) fn ready(&mut self) -> Ready {
        let mut ready = self.node.ready();
        self.applying.extend(ready.apply.iter().cloned());
        if let Some(persist) = ready.persist.clone() {
            self.writing.push_back((persist, std::mem::take(&mut ready.send_after_persist)));
        }
        assert!(ready.send_after_persist.is_empty(), "nothing to wait for: {ready:?}");
        ready
    }

    /// Syncs up to `count` writes at once. Returns the messages that may be sent now, and the
    /// ticket to report to the node.
    pub(crate) fn sync(&mut self, count: usize) -> (Vec<Envelope>, Option<WriteTicket>) {
        let mut ticket = None;
        let mut leave = Vec::new();
        for (persist, after) in self.writing.drain(..count.min(self.writing.len())) {
            ticket = Some(persist.ticket);
            self.disk.write(persist);
            leave.extend(after);
        }
        (leave, ticket)
    }

    /// Applies up to `count` entries to the store.
    pub(crate) fn apply(&mut self, count: usize) {
        for entry in self.applying.drain(..count.min(self.applying.len())) {
            self.store.apply(entry);
        }
        // After a catch-up, late reports of earlier entries may arrive, and the node must tolerate
        // that.
        let applied = self.store.applied().index;
        if applied > Index(0) {
            self.node.applied(applied);
        }
    }

    /// Makes durable what the store has applied and the own log has synced.
    pub(crate) fn flush(&mut self) {
        let synced = self.disk.last().index;
        let history = self
            .store
            .history
            .iter()
            .take_while(|entry| entry.index() <= synced)
            .cloned()
            .collect();
        let flushed = Store { history, initial: self.store.initial.clone() };
        if flushed.applied() > self.disk.store.applied() && !self.disk.catching_up {
            self.disk.store = flushed;
        }
    }

    pub(crate) fn begin_catch_up(&mut self) {
        self.node.begin_catch_up();
        self.disk.catching_up = true;
        self.applying.clear();
    }

    /// Replaces the store by that of another board.
    pub(crate) fn finish_catch_up(&mut self, store: Store) {
        self.disk.store = store.clone();
        self.disk.catching_up = false;
        self.node.finish_catch_up(store.applied(), store.membership());
        self.store = store;
    }
}
