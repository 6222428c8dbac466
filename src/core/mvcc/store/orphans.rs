//! Cleans up after an interrupted flush, which leaves *orphans*: rows that are newer than the
//! database's recorded state.
//!
//! ```text
//!   state as of entry 700 | rows of 701 .. 900, flushed so far, not all of them
//! ```
//!
//! A large flush takes several transactions (see `flush`). Only the last transaction updates the
//! state. The earlier ones add records to `revs`, then versions to `keys`. Reads never go past the
//! state's revision, so these rows are invisible until the flush completes.
//!
//! If a power failure or a full disk interrupts the flush, the rows remain. The store must delete
//! them before anything reuses their revisions: the WAL may have lost the entries that they came
//! from, or a transfer from another board may arrive.
//!
//! Deleting rows needs free space, because LMDB writes modified pages to new locations. A store
//! that is opened on a full disk therefore keeps the rows and hides them from all reads. The
//! entries that it applies go into its in-memory layers. The next flush starts by deleting the
//! hidden rows.
//!
//! Records are written before versions, so every leftover version has its record in the database.
//!
//! A *transfer* is a copy of another board's store, and `receive_mark` is set while one is being
//! received. Rows beyond the recorded state are then the received data, and must be kept.

use solder_base::types::KeyRev;

use super::damage::Ledger;
use super::{
    Backend, Row, Rows, Snapshot, Store, StoreError, Table, Transaction, format, versions,
};

/// Deleting a record modifies about this many pages: its leaves in `revs` and `keys`, and their
/// parents.
const PAGES_PER_RECORD: u32 = 3;

/// The leftover rows of an interrupted flush: all rows newer than `last_change`.
#[derive(Clone, Copy, Debug)]
pub(super) struct OrphanRows {
    /// The last change in the state of the database.
    last_change: KeyRev,
    /// The most records to remove in one transaction.
    batch_records: usize,
}

impl OrphanRows {
    /// The row key in `revs` at which the orphans start.
    fn first_key(&self) -> [u8; format::REV_BYTES] {
        format::rev_key(self.last_change.next())
    }

    fn is_empty(&self, backend: &dyn Backend) -> Result<bool, StoreError> {
        let snapshot = backend.read()?;
        let first = snapshot.seek(Table::Revs, &self.first_key())?;
        Ok(first.is_none())
    }

    /// Deletes the rows in synced transactions, calling `between` after each one. After `Full`,
    /// some rows may remain.
    pub(super) fn remove(
        &self,
        backend: &dyn Backend,
        ledger: &Ledger,
        between: &mut dyn FnMut(),
    ) -> Result<(), StoreError> {
        while !self.is_empty(backend)? {
            ledger.write(backend, &mut |txn| {
                remove_batch(txn, &self.first_key(), self.batch_records)
            })?;
            between();
        }
        Ok(())
    }
}

impl Store {
    /// Deletes the rows left by an interrupted flush, or hides them if the database is full or
    /// read-only. There are no such rows while a transfer is being received.
    pub(super) fn recover_orphans(&mut self) -> Result<(), StoreError> {
        self.orphans = None;
        let Some(orphans) = self.orphan_rows() else { return Ok(()) };
        if orphans.is_empty(&*self.backend)? {
            return Ok(());
        }

        self.orphans = Some(orphans);
        if self.backend.is_read_only() {
            return Ok(());
        }

        log::info!("removing the data of an interrupted flush. The WAL still has all of it");
        match self.remove_orphans() {
            Err(error @ StoreError::Full { .. }) => {
                log::warn!("{error}. The next flush will remove the data of the interrupted flush");
                Ok(())
            }
            result => result,
        }
    }

    /// Deletes the rows left by an interrupted flush. There are no such rows while a transfer is
    /// being received.
    pub(super) fn remove_orphans(&mut self) -> Result<(), StoreError> {
        if let Some(orphans) = self.orphan_rows() {
            orphans.remove(self.database()?, &self.ledger, &mut || {})?;
        }
        self.orphans = None;
        Ok(())
    }

    /// Describes where orphans would be: after the last flushed change. It does not check that any
    /// exist. Returns `None` if the store is not initialised or is receiving a transfer.
    pub(super) fn orphan_rows(&self) -> Option<OrphanRows> {
        if self.receive_mark.is_some() {
            return None;
        }

        let last_change = self.flushed.as_ref()?.last_change();
        let batch_records = (self.options.flush_pages_max / PAGES_PER_RECORD).max(1) as usize;
        Some(OrphanRows { last_change, batch_records })
    }

    /// Opens a snapshot of the database as of its recorded state, without the hidden rows.
    pub(super) fn db_snapshot(&self) -> Result<Box<dyn Snapshot + '_>, StoreError> {
        read(self.database()?, self.orphans)
    }
}

/// Deletes up to `records` records at or after `from`, together with their versions.
fn remove_batch(txn: &mut dyn Transaction, from: &[u8], records: usize) -> Result<(), StoreError> {
    // The scan borrows the transaction, so it must end before the first delete.
    let mut batch = Vec::new();
    for row in txn.scan(Table::Revs, from)?.take(records) {
        let (row_key, bytes) = row?;
        let rev = format::decode_rev(row_key)?;
        let record = format::decode_record(rev, bytes)?;
        batch.push((format::key_prefix(record.key), rev));
    }

    for (prefix, rev) in batch {
        // The caller would otherwise try forever to delete this record.
        if txn.get(Table::Revs, &format::rev_key(rev))?.is_none() {
            return Err(StoreError::corrupt(format!(
                "a search misses the record of revision {rev}"
            )));
        }
        versions::remove(txn, &prefix, &[rev])?;
        txn.delete(Table::Revs, &format::rev_key(rev))?;
    }
    Ok(())
}

/// A view of the database without the hidden rows.
pub(super) fn read(
    backend: &dyn Backend,
    orphans: Option<OrphanRows>,
) -> Result<Box<dyn Snapshot + '_>, StoreError> {
    let inner = backend.read()?;
    match orphans {
        None => Ok(inner),
        Some(OrphanRows { last_change, .. }) => {
            Ok(Box::new(FilteredSnapshot { inner, last_change }))
        }
    }
}

/// A snapshot that hides all rows newer than `last_change`.
struct FilteredSnapshot<'a> {
    inner: Box<dyn Snapshot + 'a>,
    last_change: KeyRev,
}

impl FilteredSnapshot<'_> {
    /// Returns whether a row is visible. Corrupt rows are visible, so that the reader reports them.
    fn is_visible(&self, table: Table, key: &[u8]) -> bool {
        match table {
            Table::Revs => key < &format::rev_key(self.last_change.next())[..],
            // A row may hold several versions, none older than the revision in its row key. So a
            // visible row can contain orphans, which readers skip by comparing with `state`.
            Table::Keys => match format::split_version_key(key) {
                Ok((_, first)) => first <= self.last_change,
                Err(_) => true,
            },
            _ => true,
        }
    }
}

impl Snapshot for FilteredSnapshot<'_> {
    fn state(&self) -> KeyRev {
        self.last_change
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        if self.is_visible(table, key) { self.inner.get(table, key) } else { Ok(None) }
    }

    fn seek(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
        self.scan(table, key)?.next().transpose()
    }

    fn seek_before(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
        // In `revs`, all hidden rows are at the end, so one seek can skip them.
        let end = format::rev_key(self.last_change.next());
        let key = if table == Table::Revs { key.min(&end) } else { key };

        let mut row = self.inner.seek_before(table, key)?;
        while let Some((before, _)) = row
            && !self.is_visible(table, before)
        {
            row = self.inner.seek_before(table, before)?;
        }
        Ok(row)
    }

    fn pages(&self, table: Table) -> Result<u64, StoreError> {
        self.inner.pages(table)
    }

    fn scan(&self, table: Table, key: &[u8]) -> Result<Rows<'_>, StoreError> {
        let rows = self.inner.scan(table, key)?;
        let is_visible = move |row: &Result<Row<'_>, _>| match row {
            Ok((key, _)) => self.is_visible(table, key),
            Err(_) => true,
        };

        Ok(match table {
            // These rows are ordered by revision, so everything after the first hidden row is
            // hidden too.
            Table::Revs => Box::new(rows.take_while(is_visible)),
            _ => Box::new(rows.filter(is_visible)),
        })
    }
}
