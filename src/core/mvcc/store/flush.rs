//! Flushing: writes the oldest frozen layer to the database, and runs one bounded *slice* of
//! garbage collection (GC), which deletes compacted history.
//!
//! ```text
//!   start_flush --FlushJob--> run, on another thread --FlushReport or error--> finish_flush
//!
//!   transactions:  records ..  versions, by key ..  the last versions, other tables, state, GC
//! ```
//!
//! - One large layer writes fewer bytes than many small layers, because nearby changes share a
//!   page.
//! - A layer is written in several transactions. That needs less memory than a single transaction,
//!   and leaves the disk free for the WAL between transactions.
//! - A layer is only written once this board's WAL has all its entries, so the database is never
//!   ahead of the WAL.
//! - The layer stays readable until `finish_flush`. Readers find its rows in the layer, in the
//!   database, or in both.
//! - A failed job leaves the state unchanged, but may leave rows that are newer than the state (see
//!   `orphans`). The next job repeats the work.
//!
//! A *layer* holds applied changes in memory. Once *frozen*, it takes no more changes and can be
//! flushed. The *pending limit* bounds the memory of all layers together. A *record* is one change
//! with its value (table `revs`), and a *version* is its entry in the index by key (table `keys`).
//! The *state* records the last Raft entry and revision that the database holds.

use std::iter::Peekable;
use std::sync::Arc;

use solder_base::types::{Bug, Index, Revision};

use super::damage::Ledger;
use super::gc::{Collector, GcPlan, GcProgress, GcSlice};
use super::layer::{Layer, LayerRow};
use super::orphans::OrphanRows;
use super::state::{self, AppliedState};
use super::versions::VersionWriter;
use super::{Backend, Job, Store, StoreError, Table, Transaction, Usage};

/// GC gets the pages that a layer's last transaction leaves, but at least `1 / GC_SHARE` of them all.
const GC_SHARE: u32 = 8;

/// One flush. It can be sent to the flush thread.
pub struct FlushJob {
    ledger: Arc<Ledger>,
    /// Rows left by an interrupted flush that this job does not repeat. They are deleted first.
    orphans: Option<OrphanRows>,
    layer: Option<Arc<Layer>>,
    /// The state of the database after this flush.
    as_of: Box<AppliedState>,
    gc: Option<GcPlan>,
    collector: Collector,
    /// The approximate limit on the pages that one transaction modifies.
    pages_max: u32,
}

/// The result of a job.
#[derive(Debug)]
pub struct FlushReport {
    layer_written: bool,
    progress: Option<GcProgress>,
    usage: Usage,
}

impl FlushJob {
    /// Returns whether the last command will be only partly in the database after this flush.
    pub fn ends_within_command(&self) -> bool {
        self.layer.is_some() && self.as_of.partial_apply.is_some()
    }

    /// Like `run_with_pauses`, but does not pause between transactions.
    pub fn run(&self, backend: &dyn Backend) -> Result<FlushReport, StoreError> {
        self.run_with_pauses(backend, &mut || {})
    }

    /// Runs the flush as a series of synced transactions, calling `between` between them. After
    /// `StoreError::Full` (the database cannot grow), the job may be retried. Any other error is
    /// fatal.
    pub fn run_with_pauses(
        &self,
        backend: &dyn Backend,
        between: &mut dyn FnMut(),
    ) -> Result<FlushReport, StoreError> {
        if let Some(orphans) = self.orphans {
            orphans.remove(backend, &self.ledger, between)?;
        }

        let has_garbage = match self.gc {
            Some(plan) => self.collector.search(backend, &self.ledger, plan, self.pages_max)?,
            None => false,
        };

        if let Some(layer) = &self.layer {
            return self.write_layer(layer, backend, between);
        }

        // There is no layer to write, so this job only collects garbage and stores the digests.
        let mut gc = None;
        if has_garbage || self.ledger.has_unsealed_digests() {
            self.ledger.write(backend, &mut |txn| {
                gc = self.run_gc(txn, 0)?;
                Ok(())
            })?;
        }
        self.finish(backend, gc)
    }

    fn finish(
        &self,
        backend: &dyn Backend,
        gc: Option<GcSlice>,
    ) -> Result<FlushReport, StoreError> {
        let progress = gc.map(|slice| self.collector.on_commit(slice));
        Ok(FlushReport { layer_written: self.layer.is_some(), progress, usage: backend.usage()? })
    }

    fn write_layer(
        &self,
        layer: &Layer,
        backend: &dyn Backend,
        between: &mut dyn FnMut(),
    ) -> Result<FlushReport, StoreError> {
        let writer = LayerWriter::new(layer, backend, self.pages_max)?;
        let mut rows = writer.rows();
        loop {
            // The backend runs the closure again if it has to grow LMDB's memory map, so each run
            // starts from a clone of the iterator.
            let mut rest = rows.clone();
            let mut gc = None;
            self.ledger.write(backend, &mut |txn| {
                rest = rows.clone();
                // The rows may use an encoding that is newer than the format recorded in the file.
                state::migrate::raise_format(txn)?;
                let written_bytes = writer.write_next(txn, &mut rest)?;

                // Only the last transaction updates the state, which makes the rows visible.
                if rest.peek().is_none() {
                    write_small_tables(txn, layer)?;
                    state::put_as_of(txn, &self.as_of)?;
                    gc = self.run_gc(txn, written_bytes)?;
                }
                Ok(())
            })?;

            if rest.peek().is_none() {
                return self.finish(backend, gc);
            }
            rows = rest;
            between();
        }
    }

    /// Runs the job's slice of garbage collection, if it has one, in a transaction that has already
    /// modified `written_bytes`.
    fn run_gc(
        &self,
        txn: &mut dyn Transaction,
        written_bytes: u64,
    ) -> Result<Option<GcSlice>, StoreError> {
        if self.gc.is_none() {
            return Ok(None);
        }

        let written_pages = written_bytes / u64::from(txn.page_bytes()?);
        let pages_left = self.pages_max.saturating_sub(written_pages as u32);
        self.collector.delete(txn, pages_left.max(self.pages_max.div_ceil(GC_SHARE)))
    }
}

/// The tables whose rows are written before the state is updated.
const MVCC_TABLES: [Table; 2] = [Table::Revs, Table::Keys];

/// Splits the rows of a layer into transactions.
struct LayerWriter<'a> {
    layer: &'a Layer,
    bytes_max: u64,
    /// The average page bytes written per row of `keys`.
    key_weight_bytes: u64,
}

impl<'a> LayerWriter<'a> {
    fn new(
        layer: &'a Layer,
        backend: &dyn Backend,
        pages_max: u32,
    ) -> Result<LayerWriter<'a>, StoreError> {
        let page_bytes = backend.usage()?.page_bytes.into();
        let table_pages = backend.read()?.pages(Table::Keys)?;
        let key_weight_bytes = layer.key_weight_bytes(page_bytes, table_pages);

        Ok(LayerWriter { layer, bytes_max: u64::from(pages_max) * page_bytes, key_weight_bytes })
    }

    /// The layer's rows of `revs` and `keys`, in write order: first all records, then the versions,
    /// grouped by key and oldest first.
    fn rows(&self) -> Peekable<impl Iterator<Item = (Table, LayerRow<'a>)> + Clone + use<'a>> {
        let records = self.layer.rows(Table::Revs).map(|row| (Table::Revs, row));
        // The table sorts a key's newest version first, but `VersionWriter` needs the oldest first.
        let versions = self.layer.rows(Table::Keys).rev().map(|row| (Table::Keys, row));
        records.chain(versions).peekable()
    }

    /// Writes rows until the transaction is full or no rows are left. Always writes at least one
    /// row if there is any. Returns the estimated size of the modified pages.
    fn write_next(
        &self,
        txn: &mut dyn Transaction,
        rows: &mut impl Iterator<Item = (Table, LayerRow<'a>)>,
    ) -> Result<u64, StoreError> {
        let mut versions = VersionWriter::default();
        // Records are appended, unless the flush is being repeated.
        let mut is_appending = false;
        let mut bytes = 0;
        while bytes < self.bytes_max {
            let Some((table, (key, value))) = rows.next() else { break };
            match (table, value) {
                (Table::Keys, Some(version)) => {
                    versions.add(txn, key, version)?;
                    bytes += self.key_weight_bytes;
                }
                (Table::Revs, Some(record)) if is_appending || txn.seek(table, key)?.is_none() => {
                    is_appending = true;
                    txn.update(table, key, None, record)?;
                    bytes += (key.len() + record.len()) as u64;
                }
                _ => {
                    write_row(txn, table, (key, value))?;
                    bytes += (key.len() + value.map_or(0, <[u8]>::len)) as u64;
                }
            }
        }

        versions.finish(txn)?;
        Ok(bytes)
    }
}

/// Writes the layer's changes to all tables except `MVCC_TABLES`.
fn write_small_tables(txn: &mut dyn Transaction, layer: &Layer) -> Result<(), StoreError> {
    for table in Table::ALL.into_iter().filter(|table| !MVCC_TABLES.contains(table)) {
        for row in layer.rows(table) {
            write_row(txn, table, row)?;
        }
    }
    Ok(())
}

fn write_row(
    txn: &mut dyn Transaction,
    table: Table,
    (key, value): LayerRow<'_>,
) -> Result<(), StoreError> {
    match value {
        Some(value) => txn.put(table, key, value),
        None => txn.delete(table, key),
    }
}

impl Store {
    /// Returns whether a flush is due: a layer is frozen, half of the pending limit is used, or
    /// there are records to remove or first digests to store. The other half of the limit is for
    /// changes that arrive during the flush.
    pub fn flush_due(&self) -> bool {
        if !self.may_start_job() {
            return false;
        }

        let is_half_full = self.pending.bytes() >= self.options.pending_bytes_max / 2;
        !self.pending.frozen.is_empty()
            || is_half_full
            || self.has_gc_work()
            || self.ledger.has_unsealed_digests()
    }

    /// Creates the next flush job. `durable` is the last index synced to this board's WAL. Returns
    /// `None` if there is nothing to do, nothing may be written yet, or another job is running.
    pub fn start_flush(&mut self, durable: Index) -> Option<FlushJob> {
        if !self.may_start_job() {
            return None;
        }

        if self.pending.frozen.is_empty() && self.has_pending() {
            self.freeze();
        }
        let oldest = self.pending.frozen.front();
        let layer = oldest.filter(|layer| layer.as_of().last().index <= durable).cloned();

        let gc = self.plan_gc();
        if layer.is_none() && gc.is_none() && !self.ledger.has_unsealed_digests() {
            return None;
        }

        if let Some(gc) = &gc {
            // From now on, reads of older revisions could miss records, so they must fail.
            self.removed = self.removed.max(gc.target());
        }
        self.job = Some(Job::Flush { removes: gc.is_some() });

        let as_of = Box::new(self.state_after_flush(layer.as_deref()));
        let orphans = if layer.is_some() { self.orphans } else { self.orphan_rows() };
        Some(FlushJob {
            ledger: self.ledger.clone(),
            orphans,
            layer,
            as_of,
            gc,
            collector: self.collector.clone(),
            pages_max: self.options.flush_pages_max,
        })
    }

    /// The state that the database will have after a flush of `layer`.
    fn state_after_flush(&self, layer: Option<&Layer>) -> AppliedState {
        let mut as_of = match layer {
            Some(layer) => layer.as_of().clone(),
            None => self.flushed_as_of().clone(),
        };

        // A deliberate bug that tests can enable: the stored applied index lags behind the data.
        if self.options.bugs.has(Bug::AppliedTwice) {
            as_of.state.applied = self.flushed();
        }
        as_of
    }

    /// Records the job's result, and returns its error if it failed. After `Full` the next job
    /// repeats the work. A damaged store ignores the result, so the WAL keeps its entries.
    pub fn finish_flush(
        &mut self,
        result: Result<FlushReport, StoreError>,
    ) -> Result<(), StoreError> {
        let job = self.job.take();
        assert!(matches!(job, Some(Job::Flush { .. })), "a flush ended during {job:?}: {result:?}");
        if self.is_damaged {
            return Ok(());
        }

        let FlushReport { layer_written, progress, usage } = result?;
        self.usage = usage;
        self.orphans = None;

        if layer_written {
            let layer = self.pending.drop_oldest();
            self.flushed = Some(layer.as_of().clone());
        }
        if let Some(progress) = progress {
            self.gc_progress = progress;
        }
        Ok(())
    }

    /// Returns whether a flush or defragmentation job may start: no job is running, no entry has
    /// failed to apply, no copy of another board's store is being received, and the store is
    /// initialised and not damaged.
    pub(super) fn may_start_job(&self) -> bool {
        let is_usable = self.state.is_some() && !self.poisoned && !self.is_damaged;
        is_usable && self.job.is_none() && self.receive_mark.is_none()
    }

    /// Returns whether everything that a compaction at `revision` made unreachable has been deleted
    /// from the database.
    pub fn is_gc_done(&self, revision: Revision) -> bool {
        revision.0 <= 0 || self.gc_progress.has_passed(revision)
    }

    /// Returns whether further flushes would advance garbage collection. They would not if it has
    /// finished, or has reached history that a reader or a transfer to another board still needs.
    pub fn is_gc_pending(&self) -> bool {
        let Some(flushed) = &self.flushed else { return false };
        let has_unflushed_compaction = flushed.state.compacted < self.compacted();
        !self.is_damaged && (has_unflushed_compaction || self.has_gc_work())
    }

    fn has_gc_work(&self) -> bool {
        self.plan_gc().is_some()
    }

    /// Returns `None` if nothing can be removed now.
    fn plan_gc(&self) -> Option<GcPlan> {
        let compacted = self.flushed.as_ref()?.state.compacted;
        GcPlan::next(&self.gc_progress, compacted, &self.pins, &self.options)
    }
}
