//! Checks that a member syncs its Raft state before it sends a message that depends on that state.
//!
//! Peers rely on an acknowledged entry or a granted vote even after the member loses power (Raft
//! thesis 3.8). The checker keeps a model of one member's disk. The `on_*` methods update the model
//! after each sync, and the `check_*` methods compare outgoing messages with it.

use std::collections::BTreeMap;

use solder_base::types::{EntryId, HardState, Index, Term};

use super::CheckResult;
use super::violation::bail;

/// The durable state of one member. Create a new checker each time the member starts.
#[derive(Debug, Default)]
pub struct DurabilityChecker {
    /// Entries up to this index are durable in the store, so the WAL does not need them.
    stored_index: Index,
    /// The term of each synced entry in the WAL.
    wal_entries: BTreeMap<Index, Term>,
    hard_state: HardState,
}

impl DurabilityChecker {
    /// Takes the state that the member recovered from its disk.
    pub fn new(
        stored_index: Index,
        wal_entries: impl IntoIterator<Item = EntryId>,
        hard_state: HardState,
    ) -> DurabilityChecker {
        let wal_entries = wal_entries.into_iter().map(|id| (id.index, id.term)).collect();
        DurabilityChecker { stored_index, wal_entries, hard_state }
    }

    pub fn on_hard_state_synced(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Records that the WAL was reset, and now continues after `start`.
    pub fn on_log_start_synced(&mut self, start: EntryId) {
        // The store may already be further ahead.
        self.stored_index = self.stored_index.max(start.index);
        self.wal_entries.clear();
    }

    /// Records an entry. As in Raft, it replaces all entries from its index on.
    pub fn on_entry_synced(&mut self, id: EntryId) {
        self.wal_entries.split_off(&id.index);
        self.wal_entries.insert(id.index, id.term);
    }

    /// Records that a snapshot from another member, which ends at `last`, is durable in the store.
    pub fn on_snapshot_synced(&mut self, last: EntryId) {
        self.stored_index = self.stored_index.max(last.index);
    }

    pub fn is_durable(&self, id: EntryId) -> bool {
        id.index <= self.stored_index || self.wal_entries.get(&id.index) == Some(&id.term)
    }

    /// Checks a message, sent in `term`, that acknowledges the log up to `matched`.
    pub fn check_ack(&self, matched: EntryId, term: Term) -> CheckResult {
        if !self.is_durable(matched) {
            let on_disk = self.wal_entries.get(&matched.index);
            bail!(EntryNotDurable, "acknowledged {matched}, but the disk has {on_disk:?} there");
        }
        if self.hard_state.term < term {
            let on_disk = self.hard_state;
            bail!(TermNotDurable, "acknowledged {matched} in term {term}; disk has {on_disk:?}");
        }
        Ok(())
    }

    /// Checks a message that grants a vote.
    pub fn check_vote(&self, vote: HardState) -> CheckResult {
        // A later term on disk also stops the member from voting again in the vote's term.
        if self.hard_state == vote || self.hard_state.term > vote.term {
            return Ok(());
        }
        bail!(VoteNotDurable, "granted {vote:?}, but the disk has {:?}", self.hard_state)
    }
}
