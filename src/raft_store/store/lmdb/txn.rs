//! LMDB's read and write transactions, as the store's `Snapshot` and `Transaction`.
//!
//! The *map* is the memory map of the database file, and limits its size. A full map and a full
//! disk both become `StoreError::Full`, so `map_is_full` tells the caller when a larger map would
//! help.

use std::ops::Bound;
use std::path::Path;

use heed::{RoTxn, RwTxn, WithoutTls};

use super::error::{db_error, is_map_full};
use super::txn_gate::ReadGuard;
use super::{EnvGuard, Tables};
use crate::store::{Row, Rows, Snapshot, StoreError, Table, Transaction};

/// A read transaction, together with the guards that keep its pages valid.
pub(super) struct ReadTxn<'a> {
    /// Holds its own reference to the environment, so it does not borrow from `_open`.
    pub(super) txn: RoTxn<'static, WithoutTls>,
    pub(super) tables: Tables,
    pub(super) dir: &'a Path,
    /// Keeps writers from reusing the pages that `txn` reads. Declared after `txn`, so that it is
    /// dropped after it. `None` for a defragmented copy, which only one thread has open.
    pub(super) _guard: Option<ReadGuard<'a>>,
    /// Keeps the environment from being resized or closed.
    pub(super) _open: Option<EnvGuard<'a>>,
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

/// Implements `Snapshot` for the type `$txn`. `ReadTxn` and `WriteTxn` read in the same way,
/// through their fields `txn`, `tables` and `dir`, but the types of those fields differ.
macro_rules! impl_snapshot {
    ($txn:ident) => {
        impl Snapshot for $txn<'_> {
            fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
                self.tables[table as usize]
                    .get(&self.txn, key)
                    .map_err(|error| db_error(self.dir, error))
            }

            fn seek(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
                let table = &self.tables[table as usize];
                let row = if key.is_empty() {
                    table.first(&self.txn)
                } else {
                    table.get_greater_than_or_equal_to(&self.txn, key)
                };
                row.map_err(|error| db_error(self.dir, error))
            }

            fn seek_before(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
                let row = self.tables[table as usize].get_lower_than(&self.txn, key);
                row.map_err(|error| db_error(self.dir, error))
            }

            fn pages(&self, table: Table) -> Result<u64, StoreError> {
                let stat = self.tables[table as usize]
                    .stat(&self.txn)
                    .map_err(|error| db_error(self.dir, error))?;
                Ok((stat.branch_pages + stat.leaf_pages + stat.overflow_pages) as u64)
            }

            fn scan(&self, table: Table, key: &[u8]) -> Result<Rows<'_>, StoreError> {
                // LMDB has no empty keys.
                let from = if key.is_empty() { Bound::Unbounded } else { Bound::Included(key) };
                let bounds = (from, Bound::Unbounded);

                let rows = self.tables[table as usize].range(&self.txn, &bounds);
                let rows = rows.map_err(|error| db_error(self.dir, error))?;
                Ok(Box::new(rows.map(move |row| row.map_err(|error| db_error(self.dir, error)))))
            }
        }
    };
}

impl_snapshot!(ReadTxn);
impl_snapshot!(WriteTxn);

impl Transaction for WriteTxn<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let result = self.tables[table as usize].put(&mut self.txn, key, value);
        self.check(result)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        let result = self.tables[table as usize].delete(&mut self.txn, key);
        self.check(result)
    }

    fn clear(&mut self, table: Table) -> Result<(), StoreError> {
        let result = self.tables[table as usize].clear(&mut self.txn);
        self.check(result)
    }
}
