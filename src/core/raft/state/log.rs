//! The in-memory tail of the Raft log, with the indexes that track what is written, committed and
//! applied.
//!
//! ```text
//!   before |   kept for peers  |  handed out, not  | committed, not  |  not committed |
//!    @     |   (limited)       |  applied yet      | handed out yet  |                |
//!          '- first            '- applied          '- applying       '- commit        '- last
//!
//!          |     on this board's disk     |  in pending writes     |  not handed out   |
//!                                         '- durable               '- written          '- last
//! ```
//!
//! - `before <= applied <= applying <= commit <= last` and `durable <= written <= last`.
//! - Nothing at or below `commit` is ever replaced.
//! - An entry leaves memory only when it is applied, and durable on this board.
//! - Each entry between `durable` and `written` belongs to the last write that contained it. A
//!   write is forgotten once its entries are replaced. So its late completion makes nothing
//!   durable, not even an equal entry at the same index.
//!
//! To *hand out* an entry is to return it to the caller in a `Ready`, either to be written to the
//! WAL or to be applied to the store. Each write has a *ticket*, which the caller reports once the
//! write is durable.

use std::collections::VecDeque;

use solder_base::types::{Bug, Bugs, Entry, EntryId, Index, Lineage, Term};

use super::queue::pop_front_if;
use crate::WriteTicket;

#[derive(Debug)]
pub(crate) struct RaftLog {
    /// The entry before the first one in memory.
    before: EntryId,
    slots: VecDeque<LogSlot>,
    /// Covers all entries up to the last, including those that have left memory.
    lineage: Lineage,
    commit: Index,
    applied: Index,
    applying: Index,
    durable: Index,
    written: Index,
    /// Pending writes, in ascending order of ticket and index. Together they cover
    /// `durable + 1 ..= written`.
    writes: VecDeque<LogWrite>,
    /// Set if the log on disk must be dropped and begin after this entry.
    new_start: Option<EntryId>,
}

#[derive(Debug)]
struct LogSlot {
    entry: Entry,
    /// Bytes of all entries up to and including this one, from an arbitrary origin: only
    /// differences are used.
    cumulative_bytes: u64,
}

#[derive(Debug)]
struct LogWrite {
    ticket: WriteTicket,
    last: Index,
}

/// Lets `RaftLog::trim` keep up to `extra_bytes` more of the entries that a peer still needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TailPin {
    /// The peer needs the entries after this index. `None` if there is no such peer.
    pub(crate) after: Option<Index>,
    pub(crate) extra_bytes: u64,
}

impl RaftLog {
    /// The log after `applied`, as read from disk.
    pub(crate) fn new(applied: EntryId, lineage: &Lineage, entries: Vec<Entry>) -> RaftLog {
        let mut log = RaftLog::starting_after(applied, lineage);
        for entry in entries {
            log.append(entry);
        }

        log.written = log.last().index;
        log.durable = log.last().index;
        log
    }

    fn starting_after(at: EntryId, lineage: &Lineage) -> RaftLog {
        RaftLog {
            before: at,
            slots: VecDeque::new(),
            lineage: lineage.up_to(at),
            commit: at.index,
            applied: at.index,
            applying: at.index,
            durable: at.index,
            written: at.index,
            writes: VecDeque::new(),
            new_start: None,
        }
    }

    /// Drops everything. The log, here and on disk, now begins after `at`.
    pub(crate) fn restart_after(&mut self, at: EntryId, lineage: &Lineage) {
        assert!(
            self.commit <= at.index,
            "committed {} dropped for a start after {at}",
            self.commit
        );

        *self = RaftLog { new_start: Some(at), ..RaftLog::starting_after(at, lineage) };
    }

    pub(crate) fn before(&self) -> EntryId {
        self.before
    }

    pub(crate) fn last(&self) -> EntryId {
        self.slots.back().map_or(self.before, |slot| slot.entry.id)
    }

    pub(crate) fn commit(&self) -> Index {
        self.commit
    }

    pub(crate) fn committed(&self) -> EntryId {
        self.slot(self.commit).map_or(self.before, |slot| slot.entry.id)
    }

    pub(crate) fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    pub(crate) fn applied(&self) -> Index {
        self.applied
    }

    pub(crate) fn durable(&self) -> Index {
        self.durable
    }

    /// `None` if the index is below `before` or beyond the end.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.before.index {
            return Some(self.before.term);
        }
        self.slot(index).map(|slot| slot.entry.id.term)
    }

    pub(crate) fn contains(&self, id: EntryId) -> bool {
        self.term_at(id.index) == Some(id.term)
    }

    fn slot(&self, index: Index) -> Option<&LogSlot> {
        let distance = index.0.checked_sub(self.before.index.0)?;
        let offset = distance.checked_sub(1)?;
        self.slots.get(usize::try_from(offset).ok()?)
    }

    /// Bytes of the entries after `after`, up to and including `last`. Both must be in memory.
    pub(crate) fn bytes_between(&self, after: Index, last: Index) -> u64 {
        self.cumulative_at(last).saturating_sub(self.cumulative_at(after))
    }

    /// The `cumulative_bytes` at `index`. An index that is not in memory counts as `before`.
    fn cumulative_at(&self, index: Index) -> u64 {
        if let Some(slot) = self.slot(index) {
            return slot.cumulative_bytes;
        }

        match self.slots.front() {
            Some(first) => first.cumulative_bytes - first.entry.weight_bytes(),
            None => 0,
        }
    }

    /// Bytes that must stay in memory because they are not applied or not durable yet.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.bytes_between(self.applied.min(self.durable), self.last().index)
    }

    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.bytes_between(self.written, self.last().index)
    }

    pub(crate) fn uncommitted_bytes(&self) -> u64 {
        self.bytes_between(self.commit, self.last().index)
    }

    /// The last entry up to `index` with a term that is not above `term`. If another log has an
    /// entry of `term` at `index`, all later entries here are certain to differ from it. `None` if
    /// that entry is no longer in memory.
    ///
    /// For example, if entries 1 to 5 have the terms 1, 1, 2, 4, 4, the result for index 5 and term
    /// 3 is entry 3.
    pub(crate) fn find_conflict(&self, index: Index, term: Term) -> Option<EntryId> {
        let slots_up_to_index =
            index.0.saturating_sub(self.before.index.0).min(self.slots.len() as u64);
        // Terms never decrease along the log, so the matching slots are a prefix.
        let slots_up_to_term = self.slots.partition_point(|slot| slot.entry.id.term <= term) as u64;

        match slots_up_to_index.min(slots_up_to_term) {
            0 if self.before.index <= index && self.before.term <= term => Some(self.before),
            0 => None,
            count => self.slot(Index(self.before.index.0 + count)).map(|slot| slot.entry.id),
        }
    }

    /// The entries from `from` on: up to `bytes_max` bytes, but at least one, if there is one.
    pub(crate) fn slice(&self, from: Index, bytes_max: u64) -> Vec<Entry> {
        self.slice_to(from, self.last().index, bytes_max)
    }

    /// Like `slice`, but stops at `last`.
    pub(crate) fn slice_to(&self, from: Index, last: Index, bytes_max: u64) -> Vec<Entry> {
        self.range(from, last, from.prev(), bytes_max)
    }

    /// Returns the entries `from ..= last`, stopping when the bytes after `base` would exceed
    /// `bytes_max`. The first entry after `base` always fits.
    fn range(&self, from: Index, last: Index, base: Index, bytes_max: u64) -> Vec<Entry> {
        let base_bytes = self.cumulative_at(base);
        let fits = |slot: &&LogSlot| {
            let is_first = slot.entry.id.index == base.next();
            is_first || slot.cumulative_bytes - base_bytes <= bytes_max
        };

        let slots = (from.0..=last.0).map_while(|index| self.slot(Index(index))).take_while(fits);
        let mut entries = Vec::with_capacity(slots.clone().count());
        entries.extend(slots.map(|slot| slot.entry.clone()));
        entries
    }

    pub(crate) fn append(&mut self, entry: Entry) {
        let last = self.last();
        assert!(
            entry.id.index == last.index.next() && entry.id.term >= last.term,
            "{} appended behind {last}",
            entry.id
        );

        let cumulative_bytes = self.cumulative_at(last.index) + entry.weight_bytes();
        self.lineage.record(&entry);
        self.slots.push_back(LogSlot { entry, cumulative_bytes });
    }

    /// Drops the entry at `from` and all after it.
    pub(crate) fn truncate_from(&mut self, from: Index) {
        assert!(from > self.commit, "{from} dropped though committed up to {}", self.commit);

        let kept = from.prev();
        self.slots.truncate((kept.0 - self.before.index.0) as usize);
        self.lineage = self.lineage.up_to(self.last());
        self.durable = self.durable.min(kept);
        self.written = self.written.min(kept);
        self.truncate_writes(kept);
    }

    /// Shortens the pending writes to end at `kept`, and forgets those that have no entry left.
    ///
    /// For example, with writes of 1..=4, 5..=8 and 9..=12, keeping entry 6 leaves 1..=4 and 5..=6.
    fn truncate_writes(&mut self, kept: Index) {
        while let Some(&LogWrite { ticket, last }) = self.writes.back()
            && last > kept
        {
            self.writes.pop_back();

            let begins_after = self.writes.back().map_or(self.durable, |write| write.last);
            if begins_after < kept {
                self.writes.push_back(LogWrite { ticket, last: kept });
            }
        }
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        self.written < self.last().index || self.new_start.is_some()
    }

    /// Hands out the entries after `written` as the write `ticket`. Also returns the new start of
    /// the log, if it has one.
    pub(crate) fn take_unwritten(&mut self, ticket: WriteTicket) -> (Option<EntryId>, Vec<Entry>) {
        let last = self.last().index;
        let entries = self.range(self.written.next(), last, self.written, u64::MAX);
        if !entries.is_empty() {
            self.writes.push_back(LogWrite { ticket, last });
        }

        self.written = last;
        (self.new_start.take(), entries)
    }

    /// Marks all writes up to `ticket` as durable.
    ///
    /// `max_index` only serves a deliberate fault that tests must detect: trusting the greatest
    /// index that was written, although its entry may have been replaced since.
    pub(crate) fn persisted(&mut self, ticket: WriteTicket, max_index: Index, bugs: Bugs) {
        while let Some(write) = pop_front_if(&mut self.writes, |write| write.ticket <= ticket) {
            self.durable = write.last;
        }

        if bugs.has(Bug::PersistedByIndexAlone) {
            self.durable = self.durable.max(max_index.min(self.last().index));
        }
    }

    /// Raises the commit index; lower ones change nothing.
    pub(crate) fn commit_to(&mut self, index: Index) {
        assert!(
            index <= self.last().index,
            "committed {index} of a log that ends at {}",
            self.last()
        );
        self.commit = self.commit.max(index);
    }

    /// Returns whether `take_unapplied` would return an entry.
    pub(crate) fn has_unapplied(&self, bytes_max: u64) -> bool {
        let next = self.applying.next();
        if next > self.commit {
            return false;
        }

        let is_store_idle = self.applying == self.applied;
        is_store_idle || self.bytes_between(self.applied, next) <= bytes_max
    }

    /// Committed entries to be applied, as long as those not yet applied stay within `bytes_max`.
    pub(crate) fn take_unapplied(&mut self, bytes_max: u64) -> Vec<Entry> {
        let entries = self.range(self.applying.next(), self.commit, self.applied, bytes_max);
        if let Some(last) = entries.last() {
            self.applying = last.index();
        }
        entries
    }

    pub(crate) fn applied_to(&mut self, index: Index) {
        assert!(index <= self.applying, "applied {index}, given only up to {}", self.applying);
        self.applied = self.applied.max(index);
    }

    /// Marks everything up to `at` as applied, because the store received it in a transfer. The log
    /// must contain `at`.
    pub(crate) fn skip_to(&mut self, at: EntryId, lineage: &Lineage) {
        assert!(
            self.contains(at),
            "{at} skipped to is not in the log {} .. {}",
            self.before,
            self.last()
        );

        self.commit = self.commit.max(at.index);
        self.applied = at.index;
        self.applying = at.index;

        // An unreadable store has lost the older part of the lineage.
        self.lineage = lineage.up_to(at);
        for slot in self.slots.iter().filter(|slot| slot.entry.index() > at.index) {
            self.lineage.record(&slot.entry);
        }
    }

    /// Drops the oldest entries that are applied and durable, until at most `tail_bytes_max` bytes
    /// of such entries are left. Each pin allows extra bytes for the entries after its index.
    pub(crate) fn trim(&mut self, tail_bytes_max: u64, pins: &[TailPin]) {
        let floor = self.applied.min(self.durable);
        while self.before.index < floor {
            let bytes_max = tail_bytes_max.saturating_add(self.extra_tail_bytes(pins));
            if self.bytes_between(self.before.index, floor) <= bytes_max {
                break;
            }

            let oldest = self.slots.pop_front().expect("the floor is within the log");
            self.before = oldest.entry.id;
        }
    }

    /// The largest allowance among the pins that cover the oldest entry in memory.
    fn extra_tail_bytes(&self, pins: &[TailPin]) -> u64 {
        let covering =
            pins.iter().filter(|pin| pin.after.is_some_and(|after| after <= self.before.index));
        covering.map(|pin| pin.extra_bytes).max().unwrap_or(0)
    }

    /// Checks the order of the indexes in the module's header. `term` is the node's current term.
    pub(crate) fn check_invariants(&self, term: Term) {
        let RaftLog { commit, applied, applying, durable, written, .. } = *self;
        let before = self.before.index;
        let last = self.last();

        assert!(before <= applied && before <= durable, "an entry has left memory too early");
        assert!(applied <= applying && applying <= commit, "applies an uncommitted entry");
        assert!(commit <= last.index, "a committed entry is missing");
        assert!(durable <= written && written <= last.index, "an unwritten entry is durable");

        let pending_end = self.writes.back().map_or(durable, |write| write.last);
        assert!(pending_end == written, "a pending write was forgotten");
        assert!(last.index.0 - before.0 == self.slots.len() as u64, "the log has a gap");
        assert!(last.term <= term, "an entry is from a future term");
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::Payload;

    use super::*;

    /// A log that starts after `applied`, with entries of these terms.
    fn log(applied: EntryId, terms: &[u64]) -> RaftLog {
        let entries =
            terms.iter().zip(applied.index.0 + 1..).map(|(term, index)| entry(index, *term));
        RaftLog::new(applied, &Lineage::default(), entries.collect())
    }

    fn entry(index: u64, term: u64) -> Entry {
        Entry { id: EntryId::new(term, index), payload: Payload::Empty }
    }

    /// Hands out a write, and returns the number of its entries.
    fn take_unwritten(log: &mut RaftLog, ticket: u64) -> usize {
        let (_, entries) = log.take_unwritten(WriteTicket(ticket));
        entries.len()
    }

    /// Reports a ticket, and returns the durable index.
    fn persisted(log: &mut RaftLog, ticket: u64) -> u64 {
        log.persisted(WriteTicket(ticket), Index(0), Bugs::default());
        log.durable().0
    }

    #[test]
    fn finds_the_last_entry_that_may_match_another_log() {
        let log = log(EntryId::new(2, 10), &[2, 3, 3, 5]);
        let cases = [
            (14, 5, Some(EntryId::new(5, 14))),
            (14, 4, Some(EntryId::new(3, 13))),
            (99, 9, Some(EntryId::new(5, 14))),
            (12, 9, Some(EntryId::new(3, 12))),
            (14, 2, Some(EntryId::new(2, 11))),
            (10, 2, Some(EntryId::new(2, 10))),
            (14, 1, None),
            (9, 2, None),
        ];

        for (index, term, expected) in cases {
            assert_eq!(log.find_conflict(Index(index), Term(term)), expected, "{index}@{term}");
        }
    }

    #[test]
    fn a_late_report_counts_only_for_entries_that_were_not_replaced() {
        let mut log = log(EntryId::default(), &[1, 1]);
        for index in 3..=6 {
            log.append(entry(index, 2));
            assert_eq!(take_unwritten(&mut log, index), 1);
        }

        log.truncate_from(Index(5));
        log.append(entry(5, 3));
        assert_eq!(take_unwritten(&mut log, 7), 1);

        assert_eq!(persisted(&mut log, 3), 3);
        assert_eq!(persisted(&mut log, 6), 4);
        assert_eq!(persisted(&mut log, 7), 5);
    }

    #[test]
    fn truncation_shortens_a_pending_write() {
        let mut log = log(EntryId::default(), &[1]);
        for index in 2..=9 {
            log.append(entry(index, 1));
        }
        assert_eq!(take_unwritten(&mut log, 1), 8);

        log.truncate_from(Index(4));
        assert_eq!(log.last().index, Index(3));
        assert_eq!(log.durable(), Index(1));

        log.truncate_from(Index(3));
        for index in 3..=5 {
            log.append(entry(index, 2));
        }
        assert_eq!(take_unwritten(&mut log, 2), 3);

        assert_eq!(persisted(&mut log, 1), 2);
        assert_eq!(persisted(&mut log, 2), 5);
    }

    #[test]
    fn replaced_entries_are_no_longer_durable() {
        let mut log = log(EntryId::default(), &[1, 1, 1]);
        assert_eq!(log.durable(), Index(3));

        log.truncate_from(Index(2));
        log.append(entry(2, 2));
        assert_eq!(log.durable(), Index(1));

        assert_eq!(take_unwritten(&mut log, 1), 1);
        assert_eq!(persisted(&mut log, 1), 2);
    }

    #[test]
    #[should_panic(expected = "2 dropped though committed up to 2")]
    fn committed_entries_are_never_dropped() {
        let mut log = log(EntryId::default(), &[1, 1, 1]);
        log.commit_to(Index(2));

        log.truncate_from(Index(2));
    }

    #[test]
    fn trimming_keeps_the_tail_and_the_byte_counts() {
        let entry_bytes = entry(1, 1).weight_bytes();
        let mut log = log(EntryId::default(), &[1; 10]);
        log.commit_to(Index(8));
        assert_eq!(log.take_unapplied(u64::MAX).len(), 8);

        log.applied_to(Index(6));
        log.trim(2 * entry_bytes, &[]);
        assert_eq!(log.before().index, Index(4));
        assert_eq!(log.pending_bytes(), 4 * entry_bytes);
        assert_eq!(log.uncommitted_bytes(), 2 * entry_bytes);
        assert_eq!(log.slice(Index(5), 3 * entry_bytes).len(), 3);
        assert_eq!(log.slice(Index(5), 1).len(), 1);
        assert_eq!(log.term_at(Index(3)), None);

        log.applied_to(Index(8));
        log.trim(entry_bytes, &[TailPin { after: Some(Index(4)), extra_bytes: entry_bytes }]);
        assert_eq!(log.before().index, Index(6), "the pin keeps one more entry");

        log.trim(0, &[TailPin { after: None, extra_bytes: entry_bytes }]);
        assert_eq!(log.before().index, Index(8));
    }

    #[test]
    fn entries_are_handed_out_up_to_a_limit_until_applied() {
        let entry_bytes = entry(1, 1).weight_bytes();
        let mut log = log(EntryId::default(), &[1; 6]);
        log.commit_to(Index(5));

        assert_eq!(log.take_unapplied(1).len(), 1, "one at least");
        assert!(!log.has_unapplied(1));
        assert_eq!(log.take_unapplied(3 * entry_bytes).len(), 2);

        log.applied_to(Index(3));
        assert_eq!(log.take_unapplied(u64::MAX).len(), 2, "what is committed and no more");
        assert!(!log.has_unapplied(u64::MAX));
    }

    #[test]
    fn a_restarted_log_ignores_earlier_writes() {
        let mut log = log(EntryId::default(), &[1, 1, 1]);
        log.append(entry(4, 1));
        assert_eq!(take_unwritten(&mut log, 1), 1);

        log.restart_after(EntryId::new(2, 9), &Lineage::default());
        log.append(entry(10, 2));

        assert_eq!(
            log.take_unwritten(WriteTicket(2)),
            (Some(EntryId::new(2, 9)), vec![entry(10, 2)])
        );
        assert_eq!(persisted(&mut log, 1), 9, "what was dropped does not count");
        assert_eq!(persisted(&mut log, 2), 10);
    }
}
