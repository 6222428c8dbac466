//! Commit marks: WAL records of the commit index. They let a member apply committed entries at
//! startup, without a leader.
//!
//! A *batch* is the group of WAL records that one sync makes durable. Each batch includes a mark.
//! The mark is created together with the batch's entries, so at best it names the entry before
//! them. The latest mark gets a separate batch at shutdown, or after `Options::mark_idle_ticks`
//! without a write. So a single put costs one write to the SD card, and a power cut loses at most
//! the marks of that period.
//!
//! A single voter needs no marks. It elects itself, which commits its whole log.

use solder_base::types::{EntryId, Index};
use solder_raft::Node;

#[derive(Debug)]
pub(super) struct CommitMarks {
    /// The newest entry that was marked in the log.
    marked: Index,
    /// When the log was last written.
    written_tick: u64,
}

impl CommitMarks {
    /// `marked` is the commit index that the WAL already records.
    pub(super) fn new(marked: Index) -> CommitMarks {
        CommitMarks { marked, written_tick: 0 }
    }

    /// The mark for a batch that is written anyway.
    pub(super) fn for_batch(&mut self, node: &Node, now_tick: u64) -> Option<EntryId> {
        self.written_tick = now_tick;

        let committed = committed(node)?;
        self.marked = committed.index;
        Some(committed)
    }

    /// The mark for a separate batch, if it is time for one.
    pub(super) fn due(&mut self, node: &Node, now_tick: u64, idle_ticks: u64) -> Option<EntryId> {
        let ticks_since_write = now_tick - self.written_tick;
        if ticks_since_write < idle_ticks {
            return None;
        }
        self.standalone(node)
    }

    /// The tick at which `due` will return a mark, unless the log is written before. `u64::MAX` if
    /// there is nothing to mark.
    pub(super) fn due_tick(&self, node: &Node, idle_ticks: u64) -> u64 {
        match newer_commit(node, self.marked) {
            Some(_) => self.written_tick.saturating_add(idle_ticks),
            None => u64::MAX,
        }
    }

    /// The mark for a separate batch, if there is a newer one.
    pub(super) fn standalone(&mut self, node: &Node) -> Option<EntryId> {
        let committed = newer_commit(node, self.marked)?;
        self.marked = committed.index;
        Some(committed)
    }

    pub(super) fn check_invariants(&self, node: &Node) {
        assert!(self.marked <= node.commit(), "an uncommitted entry is marked as committed");
    }
}

/// The committed entry, if it is worth a separate write.
fn newer_commit(node: &Node, marked: Index) -> Option<EntryId> {
    if node.commit() <= marked || node.is_catching_up() {
        return None;
    }

    let voters = &node.membership().voters;
    let is_sole_voter = voters.len() == 1 && voters.contains(&node.id());
    // The entry must be on this board's disk, since a mark means nothing without it.
    let is_durable = node.commit() <= node.durable();
    if is_sole_voter || !is_durable {
        return None;
    }

    committed(node)
}

/// The last committed entry, if there is one.
fn committed(node: &Node) -> Option<EntryId> {
    let index = node.commit();
    if index == Index(0) {
        return None;
    }

    let term = node.term_at(index)?;
    Some(EntryId { term, index })
}
