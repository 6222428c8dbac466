//! Flushing: writes the oldest sealed layer to the database, and runs one slice of garbage collection (`gc`).
//!
//! ```text
//!   start_flush --FlushJob--> run, on another thread --FlushReport or error--> finish_flush
//!
//!   transactions:  records ..  versions, by key ..  the last versions, all other tables, the state, GC
//! ```
//!
//! - One large layer writes fewer bytes than many small layers, because nearby changes share a page.
//! - A layer is written in several transactions. That needs less memory than a single transaction, and leaves the disk
//!   free for the WAL between transactions.
//! - A layer is only written once this board's WAL has all its entries, so the database is never ahead of the WAL.
//! - The layer stays readable until `finish_flush`. Readers find its rows in the layer, in the database, or in both.
//! - A failed job leaves the state unchanged, but may leave rows that are newer than the state (see `orphans`). The
//!   next job repeats the work.

use std::{iter::Peekable, sync::Arc};

use solder_base::types::{Bug, Index, Revision};

use super::{
    Backend, Job, Store, StoreError, Table, Transaction, Usage,
    ahead::Ahead,
    layer::{Change, Layer},
    removal::{Plan, Progress},
    state::{self, AsOf},
    versions::Adding,
};

/// GC may use `1 / REMOVAL_SHARE` of the page budget if the flush also writes a layer, and otherwise all of it.
const REMOVAL_SHARE: u32 = 8;

/// One flush. It can be sent to the flush thread.
pub struct FlushJob {
    /// Rows left by a flush that was interrupted before the last restart. They are deleted first.
    ahead: Option<Ahead>,
    layer: Option<Arc<Layer>>,
    /// The state of the database after this flush.
    as_of: Box<AsOf>,
    plan: Option<Plan>,
    /// The approximate limit on the pages that one transaction modifies.
    pages_max: u32,
}

/// The result of a job.
#[derive(Debug)]
pub struct FlushReport {
    layer_written: bool,
    progress: Option<Progress>,
    usage: Usage,
}

impl FlushJob {
    /// Returns whether the last command will be only partly in the database after this flush.
    pub fn ends_within_command(&self) -> bool {
        self.layer.is_some() && self.as_of.unfinished.is_some()
    }

    /// Like `run_in_pieces`, but does not pause between transactions.
    pub fn run(&self, backend: &dyn Backend) -> Result<FlushReport, StoreError> {
        self.run_in_pieces(backend, &mut || {})
    }

    /// Runs the flush as a series of synced transactions, calling `between` between them. After `Full` the job may be
    /// retried. Any other error is fatal.
    pub fn run_in_pieces(
        &self,
        backend: &dyn Backend,
        between: &mut dyn FnMut(),
    ) -> Result<FlushReport, StoreError> {
        self.ahead.map_or(Ok(()), |ahead| ahead.remove(backend, between))?;
        if let Some(layer) = &self.layer {
            return self.write_layer(layer, backend, between);
        }
        let mut progress = None;
        backend.write(&mut |txn| {
            progress = self.remove(txn)?;
            Ok(())
        })?;
        Ok(FlushReport { layer_written: false, progress, usage: backend.usage()? })
    }

    fn write_layer(
        &self,
        layer: &Layer,
        backend: &dyn Backend,
        between: &mut dyn FnMut(),
    ) -> Result<FlushReport, StoreError> {
        let pieces = Pieces::new(layer, backend, self.pages_max)?;
        let mut rows = pieces.rows();
        loop {
            // The closure may run more than once, so each run starts from a clone of the iterator.
            let (mut rest, mut progress) = (rows.clone(), None);
            backend.write(&mut |txn| {
                rest = rows.clone();
                state::raise_format(txn)?;
                pieces.write_next(txn, &mut rest)?;
                if rest.peek().is_none() {
                    write_others(txn, layer)?;
                    state::put_as_of(txn, &self.as_of)?;
                    progress = self.remove(txn)?;
                }
                Ok(())
            })?;
            if rest.peek().is_none() {
                return Ok(FlushReport { layer_written: true, progress, usage: backend.usage()? });
            }
            rows = rest;
            between();
        }
    }

    fn remove(&self, txn: &mut dyn Transaction) -> Result<Option<Progress>, StoreError> {
        let progress = self.plan.map(|plan| plan.run(txn)).transpose()?;
        progress.map_or(Ok(()), |progress| state::put_progress(txn, &progress))?;
        Ok(progress)
    }
}

/// The tables whose rows are written before the state is updated.
const AHEAD: [Table; 2] = [Table::Revs, Table::Keys];

/// Splits the rows of a layer into transactions.
struct Pieces<'a> {
    layer: &'a Layer,
    bytes_max: u64,
    /// The average page bytes written per row of `keys`.
    key_weight_bytes: u64,
}

impl<'a> Pieces<'a> {
    fn new(layer: &'a Layer, backend: &dyn Backend, pages_max: u32) -> Result<Pieces<'a>, StoreError> {
        let page_bytes = backend.usage()?.page_bytes.into();
        let table_pages = backend.read()?.pages(Table::Keys)?;
        let key_weight_bytes = layer.key_weight_bytes(page_bytes, table_pages);
        Ok(Pieces { layer, bytes_max: u64::from(pages_max) * page_bytes, key_weight_bytes })
    }

    /// The layer's rows of `revs` and `keys`, in write order: first all records, then the versions, grouped by key and
    /// oldest first.
    fn rows(&self) -> Peekable<impl Iterator<Item = (Table, Change<'a>)> + Clone + use<'a>> {
        let records = self.layer.rows(Table::Revs).map(|row| (Table::Revs, row));
        let versions = self.layer.rows(Table::Keys).rev().map(|row| (Table::Keys, row));
        records.chain(versions).peekable()
    }

    /// Writes rows until the transaction is full or no rows are left. Always writes at least one row if there is any.
    fn write_next(
        &self,
        txn: &mut dyn Transaction,
        rows: &mut impl Iterator<Item = (Table, Change<'a>)>,
    ) -> Result<(), StoreError> {
        let (mut bytes, mut versions) = (0, Adding::default());
        while bytes < self.bytes_max
            && let Some((table, (key, value))) = rows.next()
        {
            match (table, value) {
                (Table::Keys, Some(version)) => {
                    versions.add(txn, key, version)?;
                    bytes += self.key_weight_bytes;
                }
                _ => {
                    write_row(txn, table, (key, value))?;
                    bytes += (key.len() + value.map_or(0, <[u8]>::len)) as u64;
                }
            }
        }
        versions.end(txn)
    }
}

fn write_others(txn: &mut dyn Transaction, layer: &Layer) -> Result<(), StoreError> {
    for table in Table::ALL.into_iter().filter(|table| !AHEAD.contains(table)) {
        layer.rows(table).try_for_each(|row| write_row(txn, table, row))?;
    }
    Ok(())
}

fn write_row(txn: &mut dyn Transaction, table: Table, (key, value): Change<'_>) -> Result<(), StoreError> {
    match value {
        Some(value) => txn.put(table, key, value),
        None => txn.delete(table, key),
    }
}

impl Store {
    /// Returns whether a flush is due: a layer is sealed, half of the pending limit is used, or there are records to
    /// remove. The other half of the limit is for changes that arrive during the flush.
    pub fn flush_due(&self) -> bool {
        let idle = self.job.is_none() && self.mark.is_none();
        let is_half_full = self.pending.bytes() >= self.options.pending_bytes_max / 2;
        idle && (!self.pending.sealed.is_empty() || is_half_full || self.plan(1).is_some())
    }

    /// Creates the next flush job. `durable` is the last index synced to this board's WAL. Returns `None` if there is
    /// nothing to do, nothing may be written yet, or another job is running.
    pub fn start_flush(&mut self, durable: Index) -> Option<FlushJob> {
        if !self.may_start_job() {
            return None;
        }
        if self.pending.sealed.is_empty() && self.has_pending() {
            self.seal();
        }
        let layer =
            self.pending.sealed.front().filter(|layer| layer.as_of().last().index <= durable).cloned();
        let plan = self.plan(if layer.is_some() { REMOVAL_SHARE } else { 1 });
        if layer.is_none() && plan.is_none() {
            return None;
        }
        if let Some(plan) = &plan {
            self.removed = self.removed.max(plan.target());
        }
        self.job = Some(Job::Flush { removes: plan.is_some() });
        let mut as_of = layer.as_ref().map_or(self.flushed_as_of(), |layer| layer.as_of()).clone();
        if self.options.bugs.has(Bug::AppliedTwice) {
            as_of.state.applied = self.flushed();
        }
        let pages_max = self.options.flush_pages_max;
        Some(FlushJob { ahead: self.hidden, layer, as_of: Box::new(as_of), plan, pages_max })
    }

    /// Records the job's result, and returns its error if it failed. After `Full` the next job repeats the work. Any
    /// other error is fatal.
    pub fn finish_flush(&mut self, result: Result<FlushReport, StoreError>) -> Result<(), StoreError> {
        let job = self.job.take();
        assert!(matches!(job, Some(Job::Flush { .. })), "a flush ended during {job:?}: {result:?}");
        let FlushReport { layer_written, progress, usage } = result?;
        self.usage = usage;
        self.hidden = None;
        if layer_written {
            self.flushed = Some(self.pending.drop_oldest().as_of().clone());
        }
        self.progress = progress.unwrap_or(self.progress);
        Ok(())
    }

    /// Returns whether a flush or defragmentation job may start.
    pub(super) fn may_start_job(&self) -> bool {
        self.job.is_none() && !self.broken && self.mark.is_none() && self.state.is_some()
    }

    /// Returns whether everything that a compaction at `revision` made unreachable has been deleted from the database.
    pub fn is_removed(&self, revision: Revision) -> bool {
        revision.0 <= 0 || self.progress.has_passed(revision)
    }

    /// Returns whether further flushes would advance garbage collection. They would not if it has finished or has
    /// reached a pin.
    pub fn is_removing(&self) -> bool {
        let is_unflushed =
            self.flushed.as_ref().is_some_and(|flushed| flushed.state.compacted < self.compacted());
        is_unflushed || self.plan(1).is_some()
    }

    fn plan(&self, share: u32) -> Option<Plan> {
        let compacted = self.flushed.as_ref()?.state.compacted;
        let pages_max = self.options.flush_pages_max / share;
        Plan::make(&self.progress, compacted, &self.pins, pages_max, self.options.bugs)
    }
}
