//! Merges received entries into the log. They come from the leader (`replication`), or from a
//! member that relays them (`relay`). `prev` is the entry before the first of them.
//!
//! The caller takes three steps: `is_valid_append`, `skip_committed` and, if the log has `prev`,
//! `append_entries`. In this example, each entry is shown as its term, and entry 4 is committed:
//!
//! ```text
//!   index       4        5      6         7
//!   this log    1        1      1
//!   received    1        1      2         2
//!               skipped  kept   replaced  appended
//! ```
//!
//! Only a conflict removes entries, so an old, shorter or duplicate message changes nothing.
//! Before it skips committed entries, the caller compares them (see `history`).

use solder_base::types::{Entry, EntryId, Index, Payload, Term};

use super::Node;
use super::node::INDEX_MAX;

/// Tells whether a leader of `term` could have sent this: indexes without gaps, and terms that
/// neither decrease nor exceed the leader's.
pub(super) fn is_valid_append(prev: EntryId, entries: &[Entry], term: Term) -> bool {
    if prev.index > INDEX_MAX || prev.term > term {
        return false;
    }

    let mut last = prev;
    for entry in entries {
        let follows = entry.id.index == last.index.next() && entry.id.term >= last.term;
        if !follows || entry.id.term > term {
            return false;
        }
        last = entry.id;
    }
    true
}

impl Node {
    /// The part of an Append that is not committed here yet.
    pub(super) fn skip_committed(
        &self,
        prev: EntryId,
        mut entries: Vec<Entry>,
    ) -> (EntryId, Vec<Entry>) {
        let commit = self.log.commit();
        if prev.index >= commit {
            return (prev, entries);
        }

        let committed_count = entries.partition_point(|entry| entry.id.index <= commit);
        entries.drain(..committed_count);
        (self.log.committed(), entries)
    }

    /// Appends the entries after `prev`, which must match, until the memory limit is reached.
    /// Returns the last index at which the log now equals the leader's.
    pub(super) fn append_entries(
        &mut self,
        prev: EntryId,
        entries: Vec<Entry>,
        commit: Index,
    ) -> Index {
        let mut matched = prev.index;
        for entry in entries {
            let id = entry.id;
            let existing_term = self.log.term_at(id.index);
            if existing_term == Some(id.term) {
                matched = id.index;
                continue;
            }

            // Remove a conflicting entry even if the new one does not fit. That frees some memory.
            if existing_term.is_some() {
                self.log.truncate_from(id.index);
                self.members.truncated_from(id.index);
            }
            if !self.can_append(&entry, commit) {
                break;
            }

            self.members.appended(&entry);
            self.log.append(entry);
            matched = id.index;
        }
        matched
    }

    /// Returns whether the entry fits in memory. Entries that a new leader must replicate before it
    /// can commit anything are always accepted: its first entry, and uncommitted entries of earlier
    /// terms.
    fn can_append(&self, entry: &Entry, commit: Index) -> bool {
        let is_of_earlier_term = entry.id.term < self.hard_state.term && entry.id.index > commit;
        if is_of_earlier_term || entry.payload == Payload::Empty {
            return true;
        }

        // Pinned entries must stay in memory, because they are not applied or not durable yet. If
        // there are none, an entry of any size fits.
        let used_bytes = self.log.pinned_bytes();
        used_bytes == 0
            || used_bytes.saturating_add(entry.weight_bytes()) <= self.pinned_bytes_max()
    }
}
