//! Applies log entries to the reference model and to real stores, and checks that they agree.
//!
//! The driver plays the role of Raft: it creates the entries, and keeps them in a log, from which a
//! store catches up after a crash. `checks` adds the driver's methods that compare reads.
//!
//! The reference model is a simple in-memory implementation of the store. A `FaultyStore` is a real
//! store whose background jobs may end in a power loss (`Power::Lost`), after which the caller must
//! `crash` it. The *state hash* is a checksum of all applied entries.

use solder_base::types::{
    Command, Entry, EntryId, Index, MembershipChange, Outcome, Payload, RoleChange, Term,
};
use solder_mvcc::store::{ApplyStatus, Store};
use test_support::store::StoreExt as _;

use super::faulty_store::{FaultyStore, Power};
use super::generator::Generator;
use super::reference::Model;
use crate::mvcc::store::commands::{command_payload, membership_payload};

/// An entry, and the results of applying it for the first time.
struct LoggedEntry {
    entry: Entry,
    outcome: Outcome,
    state_hash: u32,
}

/// All entries so far. The first has index 1.
#[derive(Default)]
pub(super) struct Log {
    entries: Vec<LoggedEntry>,
}

impl Log {
    pub(super) fn last_index(&self) -> Index {
        Index(self.entries.len() as u64)
    }

    /// Returns the entry that a store has to apply next, if there is one.
    pub(super) fn next_entry_for(&self, store: &Store) -> Option<&Entry> {
        self.get(store.applied().index.next()).map(|logged| &logged.entry)
    }

    pub(super) fn state_hash_after(&self, index: Index) -> u32 {
        self.get(index).unwrap().state_hash
    }

    /// Applies all entries that a store lacks.
    pub(super) fn replay(&self, store: &mut Store) {
        self.replay_up_to(store, self.last_index());
    }

    /// Applies the entries up to `last`. Each must have the same results as the first time.
    pub(super) fn replay_up_to(&self, store: &mut Store, last: Index) {
        while store.applied().index < last {
            let logged = self.get(store.applied().index.next()).unwrap();
            let outcome = store.apply_fully(&logged.entry).unwrap();
            assert_eq!(outcome, logged.outcome, "replaying {}", logged.entry.id);
            assert_eq!(store.state_hash(), logged.state_hash, "replaying {}", logged.entry.id);
        }
    }

    fn get(&self, index: Index) -> Option<&LoggedEntry> {
        self.entries.get(index.0 as usize - 1)
    }
}

pub(super) struct Driver {
    pub(super) generator: Generator,
    pub(super) model: Model,
    pub(super) log: Log,
    /// The term of new entries. It sometimes rises, as after an election.
    term: Term,
}

impl Driver {
    pub(super) fn new(seed: u64) -> Driver {
        Driver {
            generator: Generator::new(seed),
            model: Model::new(),
            log: Log::default(),
            term: Term(1),
        }
    }

    pub(super) fn apply_random_entry(&mut self, nodes: &mut [FaultyStore]) {
        if self.generator.one_in(50) {
            self.term = Term(self.term.0 + 1);
        }
        let payload = self.random_payload();
        self.apply(payload, nodes);
    }

    pub(super) fn apply_command(&mut self, command: &Command, nodes: &mut [FaultyStore]) {
        self.apply(command_payload(command), nodes);
    }

    /// Returns a command, or occasionally an empty entry or a membership change.
    fn random_payload(&mut self) -> Payload {
        if self.generator.one_in(40) {
            return Payload::Empty;
        }
        if self.generator.one_in(40)
            && let Some(change) = self.generator.membership_change(&self.model.membership)
        {
            let index = self.log.last_index().next();
            // A promotion or demotion may carry its time and reason. The store must also accept one
            // without them. The index serves as an arbitrary time.
            let changes_role =
                matches!(change, MembershipChange::Promote(_) | MembershipChange::Demote(_));
            if changes_role && self.generator.one_in(2) {
                let info = RoleChange { since_s: index.0, why: "why".into() };
                return membership_payload(change, info.encode());
            }
            return membership_payload(change, format!("member of entry {index}"));
        }

        let Model { revision, compacted, .. } = self.model;
        command_payload(&self.generator.command(revision, compacted, self.term))
    }

    /// Appends an entry to the log, and applies it to the stores and the model.
    fn apply(&mut self, payload: Payload, nodes: &mut [FaultyStore]) {
        let id = EntryId { term: self.term, index: self.log.last_index().next() };
        let entry = Entry { id, payload };

        // The model goes last. While a store is paused between the parts of a large entry, its
        // reads must match the model as it was before the entry.
        let mut outcomes = Vec::new();
        for node in nodes.iter_mut() {
            outcomes.push(self.apply_with_faults(&entry, node));
        }
        let expected = self.model.apply(&entry);

        let state_hash = nodes[0].store().state_hash();
        for (node, outcome) in nodes.iter().zip(outcomes) {
            assert_eq!(outcome, expected, "{}", describe(&entry));
            assert_eq!(node.store().state_hash(), state_hash, "{}", describe(&entry));
            self.check_outcome_records(node.store(), &expected);
        }
        self.log.entries.push(LoggedEntry { entry, outcome: expected, state_hash });
    }

    /// Applies an entry to one store. A large entry pauses between its parts. At each pause, the
    /// store must look as it did before the entry, even if it flushes, defragments or crashes.
    fn apply_with_faults(&mut self, entry: &Entry, node: &mut FaultyStore) -> Outcome {
        loop {
            if let ApplyStatus::Done(outcome) = node.store_mut().apply(entry).unwrap() {
                assert_eq!(node.store().partly_applied(), None);
                return outcome;
            }
            let (paused_entry, changes) = node.store().partly_applied().unwrap();
            assert_eq!(paused_entry, entry.id);
            assert!(changes > 0);

            for _ in 0..self.generator.rng.usize(..3) {
                self.check_random_read(node.store());
            }

            let power = match self.generator.rng.u8(..12) {
                0..6 => node.flush(&mut self.generator),
                6 => node.defragment(&mut self.generator),
                7 => Power::Lost,
                _ => Power::On,
            };
            if power == Power::Lost {
                node.crash();
                self.log.replay(node.store_mut());
                // The log does not have this entry yet, so the replay stops before it. Parts of the
                // entry that were flushed survive the crash, and the loop continues from there.
                if let Some((paused_entry, _)) = node.store().partly_applied() {
                    assert_eq!(paused_entry, entry.id);
                }
            }
        }
    }
}

/// Describes an entry for a failure message.
fn describe(entry: &Entry) -> String {
    match &entry.payload {
        Payload::Command { data, .. } => format!("entry {}: {:?}", entry.id, Command::decode(data)),
        payload => format!("entry {}: {payload:?}", entry.id),
    }
}
