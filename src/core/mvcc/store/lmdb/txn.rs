//! LMDB's read and write transactions, as the store's `Snapshot` and `Transaction`.
//!
//! The *map* is the memory map of the database file, and limits its size. A full map and a full
//! disk both become `StoreError::Full`, so `map_is_full` tells the caller when a larger map would
//! help.
//!
//! Reads reject rows that are out of order or impossibly long. That costs little, and keeps the
//! callers' loops from running forever on a damaged page.

use std::cmp::Ordering;
use std::ops::Bound;
use std::path::Path;
use std::{iter, mem};

use heed::{MdbError, PutFlags, RoTxn, RwTxn, WithoutTls};

use super::error::{db_error, is_map_full};
use super::txn_lock::ReadGuard;
use super::{EnvGuard, Tables, VALUE_BYTES_MAX};
use crate::store::{Edit, Row, RowVisitor, Rows, Snapshot, StoreError, Table, Transaction};

/// The longest key that LMDB accepts with 4 KiB pages. All row keys are shorter.
const KEY_BYTES_MAX: usize = 1982;

/// A read transaction, together with the guards that keep its pages valid.
pub(super) struct ReadTxn<'a> {
    /// Holds its own reference to the environment, so it does not borrow from `open`.
    pub(super) txn: RoTxn<'static, WithoutTls>,
    pub(super) tables: Tables,
    pub(super) dir: &'a Path,
    /// Keeps writers from reusing the pages that `txn` reads. Declared after `txn`, so that it is
    /// dropped after it.
    pub(super) _guard: ReadGuard<'a>,
    /// Keeps the environment from being resized or closed.
    pub(super) open: EnvGuard<'a>,
}

/// A write transaction. Dropping it without a commit aborts it.
pub(super) struct WriteTxn<'a> {
    pub(super) txn: RwTxn<'a>,
    pub(super) tables: &'a Tables,
    pub(super) dir: &'a Path,
    /// The last change failed because the map is full.
    pub(super) map_is_full: bool,
}

impl WriteTxn<'_> {
    /// Converts the result of a change, and remembers whether it failed because the map is full.
    fn check<T>(&mut self, result: heed::Result<T>) -> Result<(), StoreError> {
        if let Err(error) = result {
            self.map_is_full = is_map_full(&error);
            return Err(db_error(self.dir, error));
        }
        Ok(())
    }
}

/// Why a transaction failed.
pub(super) struct TxnError {
    pub(super) error: StoreError,
    /// The map was full, so a retry with a larger map may succeed.
    pub(super) map_is_full: bool,
}

impl From<StoreError> for TxnError {
    fn from(error: StoreError) -> TxnError {
        TxnError { error, map_is_full: false }
    }
}

/// Converts the result of a read. `is_in_order` says whether an intact table can return that key.
fn checked<'r>(
    dir: &Path,
    row: heed::Result<Option<Row<'r>>>,
    is_in_order: impl FnOnce(&'r [u8]) -> bool,
) -> Result<Option<Row<'r>>, StoreError> {
    let row = row.map_err(|error| db_error(dir, error))?;
    if let Some((key, value)) = row
        && (key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX || !is_in_order(key))
    {
        return Err(StoreError::corrupt(format!("{}: a page has an invalid row", dir.display())));
    }
    Ok(row)
}

/// Like `checked`, for a scan. `order` is how each key must compare with the previous key.
fn checked_scan<'r>(
    dir: &'r Path,
    mut rows: impl Iterator<Item = heed::Result<Row<'r>>> + 'r,
    is_valid_start: impl FnOnce(&'r [u8]) -> bool,
    order: Ordering,
) -> Result<Rows<'r>, StoreError> {
    let first = checked(dir, rows.next().transpose(), is_valid_start)?;
    let Some(first) = first else { return Ok(Box::new(iter::empty())) };

    let mut last = first.0;
    let rest = rows.filter_map(move |row| {
        let is_in_order = |found: &'r [u8]| found.cmp(mem::replace(&mut last, found)) == order;
        checked(dir, row.map(Some), is_in_order).transpose()
    });
    Ok(Box::new(iter::once(Ok(first)).chain(rest)))
}

/// Implements `Snapshot` for the type `$txn`. `ReadTxn` and `WriteTxn` read in the same way,
/// through their fields `txn`, `tables` and `dir`, but the types of those fields differ.
macro_rules! impl_snapshot {
    ($txn:ident) => {
        impl Snapshot for $txn<'_> {
            fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
                let value = self.tables[table as usize].get(&self.txn, key);
                let row = value.map(|value| value.map(|value| (&[][..], value)));
                Ok(checked(self.dir, row, |_| true)?.map(|(_, value)| value))
            }

            fn seek(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
                let table = &self.tables[table as usize];
                let row = if key.is_empty() {
                    table.first(&self.txn)
                } else {
                    table.get_greater_than_or_equal_to(&self.txn, key)
                };
                checked(self.dir, row, |found| found >= key)
            }

            fn seek_before(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
                let row = self.tables[table as usize].get_lower_than(&self.txn, key);
                checked(self.dir, row, |found| found < key)
            }

            fn pages(&self, table: Table) -> Result<u64, StoreError> {
                let stat = self.tables[table as usize]
                    .stat(&self.txn)
                    .map_err(|error| db_error(self.dir, error))?;
                let tree_pages = stat.branch_pages.saturating_add(stat.leaf_pages);
                Ok(tree_pages.saturating_add(stat.overflow_pages) as u64)
            }

            fn scan(&self, table: Table, key: &[u8]) -> Result<Rows<'_>, StoreError> {
                // LMDB has no empty keys.
                let from = if key.is_empty() { Bound::Unbounded } else { Bound::Included(key) };
                let bounds = (from, Bound::Unbounded);

                let rows = self.tables[table as usize].range(&self.txn, &bounds);
                let rows = rows.map_err(|error| db_error(self.dir, error))?;
                checked_scan(self.dir, rows, |first| first >= key, Ordering::Greater)
            }

            fn scan_before(&self, table: Table, key: &[u8]) -> Result<Rows<'_>, StoreError> {
                let bounds = (Bound::Unbounded, Bound::Excluded(key));
                let rows = self.tables[table as usize].rev_range(&self.txn, &bounds);
                let rows = rows.map_err(|error| db_error(self.dir, error))?;
                checked_scan(self.dir, rows, |first| first < key, Ordering::Less)
            }
        }
    };
}

impl_snapshot!(ReadTxn);
impl_snapshot!(WriteTxn);

impl Transaction for WriteTxn<'_> {
    fn page_bytes(&self) -> Result<u32, StoreError> {
        let stat = self.tables[Table::Meta as usize].stat(&self.txn);
        Ok(stat.map_err(|error| db_error(self.dir, error))?.page_size)
    }

    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let result = self.tables[table as usize].put(&mut self.txn, key, value);
        self.check(result)
    }

    fn update(
        &mut self,
        table: Table,
        key: &[u8],
        old: Option<&[u8]>,
        value: &[u8],
    ) -> Result<(), StoreError> {
        if table != Table::Revs || old.is_some() {
            return self.put(table, key, value);
        }

        // A new record usually belongs at the end, where LMDB can add it without a search.
        let revs = self.tables[table as usize];
        match revs.put_with_flags(&mut self.txn, PutFlags::APPEND, key, value) {
            Err(heed::Error::Mdb(MdbError::KeyExist)) => self.put(table, key, value),
            result => self.check(result),
        }
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        let result = self.tables[table as usize].delete(&mut self.txn, key);
        self.check(result)
    }

    fn edit(
        &mut self,
        table: Table,
        from: &[u8],
        editor: &mut RowVisitor<'_, Edit>,
    ) -> Result<(), StoreError> {
        let start = if from.is_empty() { Bound::Unbounded } else { Bound::Included(from) };
        let rows = self.tables[table as usize].range_mut(&mut self.txn, &(start, Bound::Unbounded));
        let mut rows = rows.map_err(|error| db_error(self.dir, error))?;

        let mut current = Vec::new();
        let mut result = Ok(true);
        while result.is_ok() {
            let is_in_order =
                |key| if current.is_empty() { key >= from } else { key > &current[..] };
            let Some((key, value)) = checked(self.dir, rows.next().transpose(), is_in_order)?
            else {
                break;
            };
            key.clone_into(&mut current);

            result = match editor(key, value)? {
                Edit::Keep => continue,
                // SAFETY: only `key` and `value` point into the database. They are not used again,
                // and the editor cannot keep them.
                Edit::Replace(new) => unsafe { rows.put_current(&current, &new) },
                // SAFETY: as above.
                Edit::Delete => unsafe { rows.del_current() },
                Edit::Stop => break,
            };
        }

        drop(rows);
        self.check(result)
    }

    fn clear(&mut self, table: Table) -> Result<(), StoreError> {
        let result = self.tables[table as usize].clear(&mut self.txn);
        self.check(result)
    }
}
