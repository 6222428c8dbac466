//! Finds the garbage that belongs to a run of consecutive records, and sorts it for each table.
//!
//! A record is only declared obsolete by its *successor*: a later record of the same key. The search
//! reads the successor, and the sweep reads the obsolete record before it deletes it. Both must have
//! that key and a valid checksum. A damaged index alone can therefore not get a record deleted,
//! after which the digest of `revs` would vouch for a table that has lost a key.
//!
//! A damaged index could also hide an obsolete put. Deleting its tombstone would then bring the key
//! back in a salvage. A record shows whether it has a predecessor, so the batch notices such a *gap*,
//! and deletes nothing more until the store has passed a check. Most gaps are harmless: an earlier
//! batch has deleted the predecessor, or this store was copied or restored without it.

use std::cmp::Reverse;

use solder_base::types::KeyRev;

use super::index_reader::IndexReader;
use super::sweep::Sweep;
use super::{Budget, GcPlan, GcProgress};
use crate::store::{RecordRef, Snapshot, StoreError, Table, Transaction, format};

/// The typical memory for a record's garbage, without its key. It replaces the smaller `RunRecord`.
const RECORD_MEMORY_BYTES: usize = size_of::<ObsoleteVersions>() + size_of::<ObsoleteRecord>();

/// A lookup may have to read a page, so it counts as reading this much.
const LOOKUP_BYTES: usize = 1024;

pub(super) struct Batch {
    plan: GcPlan,
    stage: Stage,
    gap: Gap,
    /// The run starts at the plan's cursor, and ends before this position.
    end: KeyRev,
    arena: KeyArena,
    /// The records of the run that are not examined yet.
    run: Vec<RunRecord>,

    // The garbage, in the order of its deletion.
    replaced: Vec<ObsoleteRecord>,
    versions: Vec<ObsoleteVersions>,
    tombstones: Vec<ObsoleteRecord>,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    ReadingRun,
    ExaminingKeys,
    Deleting(Deleted),
}

/// Whether a record that must once have existed is missing.
#[derive(Clone, Copy, PartialEq)]
enum Gap {
    NotFound,
    Unchecked,
    Harmless,
}

impl Gap {
    fn on_found(&mut self) {
        if *self == Gap::NotFound {
            *self = Gap::Unchecked;
        }
    }
}

/// How much of each list of garbage is deleted.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Deleted {
    replaced: usize,
    versions: usize,
    tombstones: usize,
}

#[derive(Clone, Copy)]
struct RunRecord {
    prefix: KeySpan,
    rev: KeyRev,
    tombstone: bool,
    /// The record has replaced another record, and no earlier walk has dealt with that.
    has_predecessor: bool,
}

/// A record, and the key that it must have.
pub(super) struct ObsoleteRecord {
    pub(super) prefix: KeySpan,
    pub(super) rev: KeyRev,
}

/// All versions of a key before a position.
pub(super) struct ObsoleteVersions {
    pub(super) prefix: KeySpan,
    pub(super) before: KeyRev,
}

impl Batch {
    pub(super) fn new(plan: GcPlan) -> Batch {
        Batch {
            plan,
            stage: Stage::ReadingRun,
            gap: Gap::NotFound,
            end: plan.from.cursor,
            arena: KeyArena::default(),
            run: Vec::new(),
            replaced: Vec::new(),
            versions: Vec::new(),
            tombstones: Vec::new(),
        }
    }

    /// Continues the search for garbage. Returns whether it is complete.
    pub(super) fn search(
        &mut self,
        snapshot: &dyn Snapshot,
        budget: &mut Budget,
    ) -> Result<bool, StoreError> {
        if self.stage == Stage::ReadingRun && self.read_run(snapshot, budget)? {
            // The keys are taken from the end, so the first key goes there.
            self.run.sort_unstable_by_key(|record| Reverse(self.arena.get(record.prefix)));
            self.stage = Stage::ExaminingKeys;
        }

        if self.stage == Stage::ExaminingKeys {
            self.examine_keys(snapshot, budget)?;
        }

        self.run.shrink_to_fit();
        Ok(matches!(self.stage, Stage::Deleting(_)))
    }

    /// Extends the run. Returns whether it has reached the plan's end or its memory limit.
    fn read_run(
        &mut self,
        snapshot: &dyn Snapshot,
        budget: &mut Budget,
    ) -> Result<bool, StoreError> {
        for row in snapshot.scan(Table::Revs, &format::rev_key(self.end))? {
            let (row, bytes) = row?;
            let rev = format::decode_rev(row)?;
            if rev > self.plan.last {
                break;
            }
            if rev < self.end {
                return Err(StoreError::corrupt(format!("table revs has revision {rev}")));
            }

            let memory_bytes = self.arena.0.len() + self.run.len() * RECORD_MEMORY_BYTES;
            let is_full = memory_bytes > self.plan.memory_bytes_max;
            if is_full || budget.is_spent() {
                return Ok(is_full);
            }

            let RecordRef { key, tombstone, version, .. } = format::decode_record(rev, bytes)?;
            let prefix = self.arena.push(&format::key_prefix(key));
            let has_predecessor = (tombstone || version > 1) && rev >= self.plan.first_unseen;
            self.run.push(RunRecord { prefix, rev, tombstone, has_predecessor });
            self.end = rev.next();
            budget.spend(row.len() + bytes.len());
        }

        self.end = self.plan.last.next();
        Ok(true)
    }

    /// Finds the garbage of the next keys, and takes their records from the run.
    fn examine_keys(
        &mut self,
        snapshot: &dyn Snapshot,
        budget: &mut Budget,
    ) -> Result<(), StoreError> {
        let mut index = IndexReader::new(snapshot)?;
        while !budget.is_spent() {
            let is_same_key =
                |a: &RunRecord, b: &RunRecord| self.arena.get(a.prefix) == self.arena.get(b.prefix);
            let Some(records) = self.run.chunk_by(is_same_key).next_back() else {
                self.sort_garbage();
                break;
            };
            let first = self.run.len() - records.len();
            let newest = *records.iter().max_by_key(|record| record.rev).expect("it is not empty");

            // Looking beyond the run saves a later batch from writing this record's page again.
            let is_replaced = self.end <= self.plan.last
                && self.has_successor(snapshot, &mut index, newest, budget)?;
            self.collect_garbage(&mut index, first, newest, is_replaced)?;
            budget.spend(LOOKUP_BYTES);
        }
        Ok(())
    }

    /// Returns whether the plan covers a later record of this record's key.
    fn has_successor(
        &self,
        snapshot: &dyn Snapshot,
        index: &mut IndexReader<'_>,
        record: RunRecord,
        budget: &mut Budget,
    ) -> Result<bool, StoreError> {
        let prefix = self.arena.get(record.prefix);
        let newest = index.newest_at(prefix, self.plan.last)?;
        let Some(successor) = newest.filter(|&rev| rev > record.rev) else { return Ok(false) };

        let bytes = snapshot.get(Table::Revs, &format::rev_key(successor))?;
        budget.spend(LOOKUP_BYTES + bytes.map_or(0, <[u8]>::len));
        let Some(bytes) = bytes else { return Ok(false) };

        verify_record(prefix, successor, bytes)?;
        Ok(true)
    }

    /// Lists the garbage of one key, whose records are the end of the run from `first` on.
    fn collect_garbage(
        &mut self,
        index: &mut IndexReader<'_>,
        first: usize,
        newest: RunRecord,
        is_replaced: bool,
    ) -> Result<(), StoreError> {
        let prefix = newest.prefix;
        let kept_from =
            if is_replaced || newest.tombstone { newest.rev.next() } else { newest.rev };
        let before = kept_from.min(self.plan.from.target_start());

        let oldest = self.run[first..].iter().min_by_key(|record| record.rev);
        let mut lacks_predecessor = oldest.is_some_and(|oldest| oldest.has_predecessor);

        for RunRecord { rev, .. } in self.run.drain(first..).filter(|record| record.rev < before) {
            if is_replaced || rev < newest.rev {
                self.replaced.push(ObsoleteRecord { prefix, rev });
            } else {
                self.tombstones.push(ObsoleteRecord { prefix, rev });
            }
        }

        // Only the index knows the records from before the run.
        let mut has_versions = false;
        index.for_each_before(self.arena.get(prefix), before, |rev| {
            has_versions = true;
            if rev < self.plan.from.cursor {
                lacks_predecessor = false;
                self.replaced.push(ObsoleteRecord { prefix, rev });
            }
        })?;
        if has_versions {
            self.versions.push(ObsoleteVersions { prefix, before });
        }
        if lacks_predecessor {
            self.gap.on_found();
        }
        Ok(())
    }

    fn sort_garbage(&mut self) {
        self.replaced.sort_unstable_by_key(|record| record.rev);
        self.tombstones.sort_unstable_by_key(|record| record.rev);
        self.stage = Stage::Deleting(Deleted::default());
    }

    pub(super) fn needs_check(&self) -> bool {
        self.gap == Gap::Unchecked
    }

    pub(super) fn on_check_passed(&mut self) {
        self.gap = Gap::Harmless;
    }

    /// Deletes garbage, unless the search is incomplete or a check is needed. The transaction may be
    /// repeated, so the batch only advances with `on_commit`.
    pub(super) fn delete(
        &mut self,
        txn: &mut dyn Transaction,
        pages_max: u32,
    ) -> Result<Option<Deleted>, StoreError> {
        let Stage::Deleting(mut done) = self.stage else { return Ok(None) };
        if self.needs_check() {
            return Ok(None);
        }

        // A step that does not finish its list leaves no budget for the next step.
        let mut sweep = Sweep::new(&self.arena, pages_max, txn.page_bytes()?);
        done.replaced += sweep.delete_records(txn, &self.replaced[done.replaced..])?;
        if sweep.has_missed_record() {
            self.gap.on_found();
        }
        if self.needs_check() {
            return Ok(Some(done));
        }

        done.versions += sweep.delete_versions(txn, &self.versions[done.versions..])?;
        done.tombstones += sweep.delete_records(txn, &self.tombstones[done.tombstones..])?;
        Ok(Some(done))
    }

    pub(super) fn on_commit(&mut self, deleted: Deleted) {
        self.stage = Stage::Deleting(deleted);
    }

    pub(super) fn is_finished_by(&self, deleted: Deleted) -> bool {
        deleted.replaced == self.replaced.len()
            && deleted.versions == self.versions.len()
            && deleted.tombstones == self.tombstones.len()
    }

    pub(super) fn progress_after(&self, deleted: Deleted) -> GcProgress {
        let mut progress = self.plan.from;
        progress.extend_reach(self.plan.last.next());
        if self.is_finished_by(deleted) {
            progress.advance(self.end);
        }
        progress
    }
}

/// Fails if a record is damaged, or does not belong to the key with this prefix.
pub(super) fn verify_record(prefix: &[u8], rev: KeyRev, bytes: &[u8]) -> Result<(), StoreError> {
    let record = format::decode_record(rev, bytes)?;
    if !format::is_prefix_of(prefix, record.key) {
        return Err(StoreError::corrupt(format!("tables keys and revs differ at revision {rev}")));
    }
    Ok(())
}

/// Holds many prefixes in one allocation.
#[derive(Default)]
pub(super) struct KeyArena(Vec<u8>);

/// The location of a prefix in a `KeyArena`.
#[derive(Clone, Copy)]
pub(super) struct KeySpan {
    start: u32,
    end: u32,
}

impl KeyArena {
    fn push(&mut self, prefix: &[u8]) -> KeySpan {
        let start = self.0.len() as u32;
        self.0.extend_from_slice(prefix);
        KeySpan { start, end: self.0.len() as u32 }
    }

    pub(super) fn get(&self, span: KeySpan) -> &[u8] {
        &self.0[span.start as usize..span.end as usize]
    }
}
