//! Garbage collection (GC): deletes compacted versions from the database. It runs in slices, as
//! part of flushes.
//!
//! A compaction at revision C takes effect for readers immediately. GC later deletes what has
//! become unreachable. It walks `revs` in ascending order up to C. For each record, it deletes the
//! older versions of the same key, which no read can return any more. If the record is a tombstone,
//! it deletes the record too.
//!
//! For example, after a compaction at revision 8:
//!
//! ```text
//!   key a:   put 2, put 5, put 9     removes 2; a read at revision 8 still returns 5
//!   key b:   put 3, tombstone 6      removes both
//! ```
//!
//! The changes of revision C itself are kept, including tombstones, because the history from C on
//! must show all of C. The next compaction's walk starts at C again and handles them.
//!
//! - GC only starts once the database has everything up to the target revision, and the compaction
//!   itself.
//! - The walk never passes a pin, which is either a revision being read or the cursor of a
//!   transfer. If a tombstone were removed between two slices of a transfer, the receiver would
//!   keep the deleted put.
//!
//! `revs` holds one record per change, in order of revision. `keys` lists each key's versions under
//! the encoded key, its *prefix*. A *transfer* copies the records to another board in slices.
//!
//! # Batches
//!
//! Versions that are neighbours in one table are scattered in the other. Deleting each version from
//! both tables in one small transaction would write a page per version. So the walk collects a
//! large `batch` of garbage in memory, and then `sweep`s each table in its own order:
//!
//! 1. From `revs`, the records that a later record has replaced.
//! 2. From `keys`, all obsolete versions.
//! 3. From `revs`, the tombstones that were the last record of their key.
//!
//! Between these transactions, `keys` lists replaced versions that have no record, and `revs` has
//! tombstones that `keys` does not list. No read uses either. `revs` alone always gives the correct
//! state, on which transfers and salvage rely.
//!
//! The stored cursor only advances when a batch is finished, and each key keeps a record ahead of
//! the cursor until step 2 is complete. A batch can therefore be dropped at any time, as in a crash:
//! the walk finds the remaining garbage again.

mod batch;
mod index_reader;
mod sweep;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use serde::{Deserialize, Serialize};
use solder_base::types::{Bug, KeyRev, Revision};

use self::batch::{Batch, Deleted};
use super::damage::Ledger;
use super::{
    Backend, CHECK_SLICE, CheckSource, CheckTicket, Options, StoreError, Transaction, state,
};

/// A slice may read this much for each page that it may write, so that a long search for garbage
/// does not delay a flush.
const READ_BYTES_PER_PAGE: usize = 32 << 10;

/// Keeps the offsets within a batch, and the time to sort it, small.
const BATCH_BYTES_MAX: u64 = 64 << 20;

/// The progress of GC. Kept in `meta`.
///
/// `cursor` and `target` drive the walk. `done` and `reach` are sent at the start of a transfer, so
/// that the receiver can tell whether it would miss a tombstone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GcProgress {
    /// GC is complete for all earlier records.
    pub(super) done: KeyRev,
    /// Tombstones before this position may be missing, and so may the versions that were replaced
    /// up to its revision. It is after `done` during a walk, or if this board received its records
    /// from a board that had removed them.
    pub(super) reach: KeyRev,
    /// The next record of the walk.
    cursor: KeyRev,
    /// The revision up to which the walk goes.
    target: Revision,
}

impl GcProgress {
    /// The progress of a board that has received its records in a transfer.
    pub(super) fn received(done: KeyRev, reach: KeyRev) -> GcProgress {
        GcProgress { done, reach, cursor: done, target: done.main }
    }

    /// Returns whether all versions replaced or deleted by changes up to `revision` have been
    /// removed. `done` cannot answer this, because it stops before the target revision's own
    /// changes.
    pub(super) fn has_passed(&self, revision: Revision) -> bool {
        self.cursor > KeyRev::end_of(revision)
    }

    /// Returns whether a batch may be partly deleted, so that `keys` and `revs` may differ.
    pub(super) fn is_under_way(&self) -> bool {
        self.done < self.reach || (self.target.0 > 0 && !self.has_passed(self.target))
    }

    fn target_start(&self) -> KeyRev {
        KeyRev { main: self.target, sub: 0 }
    }

    fn extend_reach(&mut self, position: KeyRev) {
        self.reach = self.reach.max(position.min(self.target_start()));
    }

    /// Moves the walk to `cursor`. `done` follows, but not beyond the start of the target revision,
    /// whose own changes are kept.
    fn advance(&mut self, cursor: KeyRev) {
        self.cursor = cursor;
        self.done = self.done.max(cursor.min(self.target_start()));
    }
}

/// Identifies a pin on a revision (see `Store::pin`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PinId(pub(super) u64);

/// Identifies an active transfer. The sender chooses the id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransferId(pub u64);

/// The revisions and transfer cursors that GC must not pass.
#[derive(Debug, Default)]
pub(super) struct Pins {
    /// The number of the newest `PinId`.
    pub(super) last: u64,
    pub(super) revisions: BTreeMap<PinId, Revision>,
    pub(super) transfers: BTreeMap<TransferId, KeyRev>,
}

/// The part of the walk that GC may do now.
#[derive(Clone, Copy, Debug)]
pub(super) struct GcPlan {
    from: GcProgress,
    /// The walk stops after this position.
    last: KeyRev,
    /// A walk that restarts reads the records before this position for the second time.
    first_unseen: KeyRev,
    memory_bytes_max: usize,
}

impl GcPlan {
    /// Plans the next batch, if anything can be removed now. `compacted` is the compacted revision
    /// in the database.
    ///
    /// The target is the compacted revision, or the lowest pinned revision if that is lower. A
    /// higher target than before restarts the walk at `done`. The walk ends after the target
    /// revision, or after the lowest transfer cursor if that comes first.
    pub(super) fn next(
        progress: &GcProgress,
        compacted: Revision,
        pins: &Pins,
        options: &Options,
    ) -> Option<GcPlan> {
        let mut target = compacted;
        for &pinned in pins.revisions.values() {
            target = target.min(pinned);
        }

        let mut from = *progress;
        if target > from.target {
            from.target = target;
            from.cursor = from.done;
        }

        let mut last = KeyRev::end_of(from.target);
        // Tests can enable a deliberate bug that ignores transfers.
        if !options.bugs.has(Bug::CompactPastTransfer) {
            for &cursor in pins.transfers.values() {
                last = last.min(cursor);
            }
        }

        let has_work = from.target.0 > 0 && from.cursor <= last;
        if !has_work {
            return None;
        }

        // As much as the layer of a flush. A change takes several times less memory in a batch, so
        // GC passes over `keys` less often than the flushes did.
        let memory_bytes_max = (options.pending_bytes_max / 2).min(BATCH_BYTES_MAX) as usize;
        Some(GcPlan { from, last, first_unseen: progress.cursor, memory_bytes_max })
    }

    pub(super) fn target(&self) -> Revision {
        self.from.target
    }
}

/// Carries the current batch from one flush job to the next. Only the running job uses it.
#[derive(Clone, Default)]
pub(super) struct Collector(Arc<Mutex<CollectorState>>);

#[derive(Default)]
struct CollectorState {
    batch: Option<Batch>,
    /// The check that a batch has asked for, and its walk's target. It serves all of that walk.
    check: Option<(Revision, CheckTicket)>,
}

/// What one transaction has done.
#[derive(Clone, Copy)]
pub(super) struct GcSlice {
    progress: GcProgress,
    deleted: Deleted,
}

impl Collector {
    /// Runs a slice of the search for garbage, and returns whether `delete` has work. A batch in
    /// progress keeps its own plan.
    pub(super) fn search(
        &self,
        backend: &dyn Backend,
        ledger: &Ledger,
        plan: GcPlan,
        pages_max: u32,
    ) -> Result<bool, StoreError> {
        let mut budget = Budget((pages_max as usize).saturating_mul(READ_BYTES_PER_PAGE));
        let CollectorState { batch, check } = &mut *self.lock();
        let batch = batch.get_or_insert_with(|| Batch::new(plan));
        if !batch.search(&*backend.read()?, &mut budget)? {
            return Ok(false);
        }

        while batch.needs_check() && !budget.is_spent() {
            check.take_if(|(target, _)| *target != plan.target());
            let begin = || (plan.target(), ledger.next_check(CheckSource::Cache));
            let (_, ticket) = *check.get_or_insert_with(begin);

            if ledger.continue_check(backend, ticket, CHECK_SLICE)? {
                batch.on_check_passed();
            }
            budget.spend(CHECK_SLICE.bytes as usize);
        }
        Ok(!batch.needs_check())
    }

    /// Deletes garbage from about `pages_max` pages, and stores the progress.
    pub(super) fn delete(
        &self,
        txn: &mut dyn Transaction,
        pages_max: u32,
    ) -> Result<Option<GcSlice>, StoreError> {
        let Some(batch) = &mut self.lock().batch else { return Ok(None) };
        let Some(deleted) = batch.delete(txn, pages_max)? else { return Ok(None) };

        let progress = batch.progress_after(deleted);
        state::put_progress(txn, &progress)?;
        Ok(Some(GcSlice { progress, deleted }))
    }

    pub(super) fn on_commit(&self, slice: GcSlice) -> GcProgress {
        match &mut self.lock().batch {
            Some(batch) if !batch.is_finished_by(slice.deleted) => batch.on_commit(slice.deleted),
            finished => *finished = None,
        }
        slice.progress
    }

    fn lock(&self) -> MutexGuard<'_, CollectorState> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

/// The bytes that a slice may still read or write.
struct Budget(usize);

impl Budget {
    fn spend(&mut self, bytes: usize) {
        self.0 = self.0.saturating_sub(bytes);
    }

    fn is_spent(&self) -> bool {
        self.0 == 0
    }
}
