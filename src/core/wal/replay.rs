//! Replays WAL records to rebuild the hard state and the entries that the store does not have yet.
//! It does no I/O.
//!
//! Entries that the store already has are dropped, so memory use depends on the unapplied entries,
//! not on the WAL size.

use solder_base::types::{Bug, Bugs, Entry, EntryId, HardState, Index};

use super::record::Record;

/// An entry cannot follow the earlier ones.
#[derive(Debug, thiserror::Error)]
#[error("entry {entry} follows entry {last}")]
pub(super) struct EntryGap {
    entry: EntryId,
    last: EntryId,
}

/// The state rebuilt from the records so far.
#[derive(Clone, Debug)]
pub(super) struct Replay {
    pub hard_state: HardState,
    /// The entry before the first of `entries`.
    pub start: EntryId,
    pub entries: Vec<Entry>,
    /// The last entry according to the records.
    pub last: EntryId,
    /// The commit marks for entries that the store does not have, oldest first.
    marks: Vec<EntryId>,
    /// The last entry that the store has.
    applied: Index,
    bugs: Bugs,
}

impl Replay {
    /// Begins after `preceding`. Entries up to `applied` are read, but not kept.
    pub(super) fn new(
        preceding: EntryId,
        hard_state: HardState,
        applied: Index,
        bugs: Bugs,
    ) -> Replay {
        Replay {
            hard_state,
            start: preceding,
            entries: Vec::new(),
            last: preceding,
            marks: Vec::new(),
            applied,
            bugs,
        }
    }

    /// Adds the next record.
    pub(super) fn push(&mut self, record: Record) -> Result<(), EntryGap> {
        match record {
            Record::HardState(state) => self.hard_state = state,
            Record::LogStart(id) => self.restart(id),
            Record::Entry(entry) => self.push_entry(entry)?,
            Record::Committed(id) => self.push_mark(id),
        }
        Ok(())
    }

    /// The last of the kept entries that is known to be committed.
    ///
    /// A mark whose entry is missing or has a different term belongs to a replaced log and is
    /// ignored. Marks are not always ascending, because a member that copies another member's store
    /// restarts from what its own store has.
    pub(super) fn committed(&self) -> Option<EntryId> {
        if self.bugs.has(Bug::MarksIgnored) {
            return None;
        }

        let valid_marks = self.marks.iter().copied().filter(|&mark| self.contains(mark));
        valid_marks.max_by_key(|mark| mark.index)
    }

    fn contains(&self, id: EntryId) -> bool {
        let Some(position) = self.position_of(id.index) else { return false };
        self.entries.get(position).is_some_and(|entry| entry.id == id)
    }

    /// Returns where the entry at `index` belongs in `entries`, if it comes after `start`.
    fn position_of(&self, index: Index) -> Option<usize> {
        let first_index = self.start.index.0 + 1;
        let position = index.0.checked_sub(first_index)?;
        usize::try_from(position).ok()
    }

    /// Records a commit mark, unless it is a repeat or the store has its entry. A batch contributes
    /// at most one mark.
    fn push_mark(&mut self, id: EntryId) {
        if id.index > self.applied && self.marks.last() != Some(&id) {
            self.marks.push(id);
        }
    }

    /// Makes `id` the last entry. Returns false, and changes nothing, if entries up to it are
    /// missing.
    pub(super) fn resume_after(&mut self, id: EntryId) -> bool {
        if id.index <= self.start.index || id.index <= self.applied {
            self.restart(id);
        } else if self.contains(id) {
            self.entries.retain(|entry| entry.index() <= id.index);
            self.last = id;
        } else {
            return false;
        }
        true
    }

    /// Drops all entries, and continues after `id`.
    pub(super) fn restart(&mut self, id: EntryId) {
        self.entries.clear();
        self.start = id;
        self.last = id;
    }

    fn push_entry(&mut self, entry: Entry) -> Result<(), EntryGap> {
        let id = entry.id;
        if id.index > self.last.index.next() || id.index == Index(0) {
            return Err(EntryGap { entry: id, last: self.last });
        }

        if id.index <= self.start.index || id.index <= self.applied {
            // The store has this entry and all before it. Or the store is being copied from a peer,
            // and this entry lies before the start of the oldest segment. Either way, keep only the
            // entries after it.
            self.restart(id);
            return Ok(());
        }

        let position = self.position_of(id.index).expect("entries in memory");
        if self.bugs.has(Bug::TruncatedSuffixKept) && position < self.entries.len() {
            self.entries[position] = entry;
        } else {
            // Raft thesis 3.5: replacing an entry also removes all entries after it.
            self.entries.truncate(position);
            self.entries.push(entry);
        }
        self.last = self.entries.last().map_or(id, |last| last.id);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::{Payload, Term};

    use super::*;

    fn entry(term: u64, index: u64) -> Record {
        Record::Entry(Entry { id: EntryId::new(term, index), payload: Payload::Empty })
    }

    fn mark(term: u64, index: u64) -> Record {
        Record::Committed(EntryId::new(term, index))
    }

    fn ids(replay: &Replay) -> Vec<String> {
        replay.entries.iter().map(|entry| entry.id.to_string()).collect()
    }

    fn replay(applied: u64, records: Vec<Record>) -> Replay {
        let mut replay =
            Replay::new(EntryId::default(), HardState::default(), Index(applied), Bugs::default());
        for record in records {
            replay.push(record).expect("the records have no gap");
        }
        replay
    }

    #[test]
    fn a_rewritten_entry_drops_the_suffix() {
        let replay = replay(0, vec![entry(1, 1), entry(1, 2), entry(1, 3), entry(2, 2)]);

        assert_eq!(ids(&replay), ["1@1", "2@2"]);
        assert_eq!(replay.last, EntryId::new(2, 2));
    }

    #[test]
    fn applied_entries_are_not_kept() {
        let replay = replay(2, vec![entry(1, 1), entry(1, 2), entry(1, 3), entry(1, 4)]);

        assert_eq!(replay.start, EntryId::new(1, 2));
        assert_eq!(ids(&replay), ["3@1", "4@1"]);
    }

    #[test]
    fn a_restarted_log_has_no_earlier_entries() {
        let state = Record::HardState(HardState { term: Term(3), vote: None });
        let start = EntryId::new(3, 50);

        let replay =
            replay(0, vec![entry(1, 1), entry(1, 2), state, Record::LogStart(start), entry(3, 51)]);

        assert_eq!(replay.start, start);
        assert_eq!(ids(&replay), ["51@3"]);
        assert_eq!(replay.hard_state.term, Term(3));
    }

    #[test]
    fn the_mark_with_the_highest_index_is_used() {
        let records =
            vec![entry(1, 1), mark(1, 1), entry(1, 2), entry(1, 3), mark(1, 2), mark(1, 1)];

        for applied in 0..2 {
            assert_eq!(replay(applied, records.clone()).committed(), Some(EntryId::new(1, 2)));
        }
    }

    #[test]
    fn a_mark_without_its_entry_is_ignored() {
        let log = [entry(1, 1), entry(1, 2), mark(1, 1)];
        let committed_after = |more: &[Record]| replay(0, [&log[..], more].concat()).committed();

        let first = Some(EntryId::new(1, 1));
        assert_eq!(committed_after(&[mark(1, 3)]), first, "never written");
        assert_eq!(committed_after(&[mark(2, 2)]), first, "of another term");
        assert_eq!(committed_after(&[mark(1, 2), entry(2, 2)]), first, "replaced");

        let start = Record::LogStart(EntryId::new(3, 9));
        assert_eq!(committed_after(&[start, entry(3, 10)]), None, "from before the log restarted");
        assert_eq!(replay(2, log.to_vec()).committed(), None, "the store has it");
    }

    #[test]
    fn a_gap_is_an_error() {
        let mut replay = replay(0, vec![entry(1, 1)]);

        let gap = replay.push(entry(1, 3)).expect_err("entry 2 is missing");
        assert_eq!(gap.to_string(), "entry 3@1 follows entry 1@1");
        assert!(replay.push(entry(1, 0)).is_err());
    }
}
