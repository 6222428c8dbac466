//! Checks that a board promises only what its disk holds.
//!
//! The judge is told what each sync has made durable, and what the board sends to its peers. An
//! acknowledged entry and a granted vote must be on the disk, because others rely on them even
//! after a power cut.

use std::collections::BTreeMap;

use solder_base::types::{EntryId, HardState, Index, Term};

use super::Verdict;

/// What one board's disk holds since the board has started.
#[derive(Debug, Default)]
pub struct Promises {
    /// Entries up to this index are in the store, durably.
    start: Index,
    entries: BTreeMap<Index, Term>,
    hard_state: HardState,
}

impl Promises {
    /// The board has started with this on its disk.
    pub fn new(
        start: Index,
        entries: impl IntoIterator<Item = EntryId>,
        hard_state: HardState,
    ) -> Promises {
        let entries = entries.into_iter().map(|id| (id.index, id.term)).collect();
        Promises { start, entries, hard_state }
    }

    pub fn hard_state_synced(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub fn log_start_synced(&mut self, start: EntryId) {
        // The store may have more by now.
        self.start = self.start.max(start.index);
        self.entries.clear();
    }

    /// The entry replaces the one at its index, and all after it.
    pub fn entry_synced(&mut self, id: EntryId) {
        self.entries.split_off(&id.index);
        self.entries.insert(id.index, id.term);
    }

    /// A transfer has filled the store, durably.
    pub fn filled(&mut self, at: EntryId) {
        self.start = self.start.max(at.index);
    }

    pub fn holds(&self, id: EntryId) -> bool {
        id.index <= self.start || self.entries.get(&id.index) == Some(&id.term)
    }

    /// The board, in `term`, acknowledges the log up to an entry.
    pub fn acknowledges(&self, matched: EntryId, term: Term) -> Verdict {
        if !self.holds(matched) {
            let there = self.entries.get(&matched.index);
            return Err(format!("acknowledges {matched}, on its disk stands {there:?}"));
        }
        if self.hard_state.term < term {
            return Err(format!(
                "acknowledges {matched} in term {term}, on its disk stands {:?}",
                self.hard_state
            ));
        }
        Ok(())
    }

    /// The board grants its vote of `term`.
    pub fn votes(&self, vote: HardState) -> Verdict {
        if self.hard_state == vote || self.hard_state.term > vote.term {
            return Ok(());
        }
        Err(format!("grants {vote:?}, on its disk stands {:?}", self.hard_state))
    }
}
