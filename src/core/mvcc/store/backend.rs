//! The interface between the store and its database: ordered tables of bytes, consistent snapshots,
//! and one synced write transaction at a time.
//!
//! There are two implementations: LMDB (`lmdb`), and an in-memory database for tests
//! (`tests/support/store`). A backend does not interpret the bytes that it stores.

use std::fs::File;
use std::ops::ControlFlow;
use std::{io, iter};

use solder_base::types::{KeyRev, Revision};

use super::{CheckSource, Lmdb, StoreError};

/// The database's tables. Keys are ordered bytewise. The `format` module shows the layout of the
/// rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// (user key, newest revision first) -> that version without its value.
    Keys,
    /// revision -> the record with its value.
    Revs,
    /// lease -> time to live.
    Leases,
    /// (lease, user key) -> nothing: the keys that a lease holds.
    LeaseKeys,
    /// member -> its encoded `MemberRow`; 0 -> the encoded `ClusterRow`.
    Members,
    /// The state of the store as a whole.
    Meta,
    /// The digests of the other tables. LMDB also keeps its own list of the tables here.
    Root,
}

impl Table {
    /// The tables with the store's data, which are all except `Root`.
    pub const ALL: [Table; 6] =
        [Table::Keys, Table::Revs, Table::Leases, Table::LeaseKeys, Table::Members, Table::Meta];

    /// The number of tables, including `Root`.
    pub(super) const COUNT: usize = Table::ALL.len() + 1;

    pub(super) fn from_name(name: &[u8]) -> Option<Table> {
        Table::ALL.into_iter().find(|table| table.name().as_bytes() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Table::Keys => "keys",
            Table::Revs => "revs",
            Table::Leases => "leases",
            Table::LeaseKeys => "lease_keys",
            Table::Members => "members",
            Table::Meta => "meta",
            Table::Root => "root",
        }
    }
}

/// A row's key and value, borrowed from the snapshot that it was read in.
pub type Row<'a> = (&'a [u8], &'a [u8]);

/// The rows of a scan, in the order of their keys.
pub type Rows<'a> = Box<dyn Iterator<Item = Result<Row<'a>, StoreError>> + 'a>;

/// A consistent view of the database. Drop it quickly: while a snapshot is open, the database can
/// neither reuse space nor grow.
pub trait Snapshot {
    /// The last change that readers may use. By default there is no limit. After an interrupted
    /// flush, rows of `Table::Keys` may also hold later versions, which readers must ignore (see
    /// `orphans`).
    fn state(&self) -> KeyRev {
        KeyRev::end_of(Revision(i64::MAX))
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError>;

    /// The first row at or after `key`.
    fn seek(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError>;

    /// The last row before `key`.
    fn seek_before(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError>;

    /// The number of pages of a table. 0 if the database has no pages.
    fn pages(&self, table: Table) -> Result<u64, StoreError>;

    /// All rows at or after `key`.
    fn scan(&self, table: Table, key: &[u8]) -> Result<Rows<'_>, StoreError>;

    /// All rows before `key`, in descending order.
    fn scan_before(&self, table: Table, key: &[u8]) -> Result<Rows<'_>, StoreError> {
        let last = self.seek_before(table, key).transpose();
        Ok(Box::new(iter::successors(last, move |row| {
            let (key, _) = row.as_ref().ok()?;
            self.seek_before(table, key).transpose()
        })))
    }
}

/// A write transaction. Only one is open at a time, and it sees its own writes.
pub trait Transaction: Snapshot {
    /// The page size of the database.
    fn page_bytes(&self) -> Result<u32, StoreError>;

    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError>;

    /// Like `put`, for a caller that knows the row's `_old` value. It saves the digests a lookup.
    fn update(
        &mut self,
        table: Table,
        key: &[u8],
        _old: Option<&[u8]>,
        value: &[u8],
    ) -> Result<(), StoreError> {
        self.put(table, key, value)
    }

    /// Deletes a row. It is not an error if the row does not exist.
    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError>;

    /// Visits the rows at or after `from` in order, and changes them without a search for each row.
    fn edit(
        &mut self,
        table: Table,
        from: &[u8],
        editor: &mut RowVisitor<'_, Edit>,
    ) -> Result<(), StoreError>;

    /// Deletes every row of the table.
    fn clear(&mut self, table: Table) -> Result<(), StoreError>;
}

/// What `Transaction::edit` does with a row.
pub enum Edit {
    Keep,
    /// Sets a new value, which must not be longer.
    Replace(Vec<u8>),
    Delete,
    /// Keeps this row and all later rows.
    Stop,
}

/// The body of a write transaction. It is run again from the start if the database had to grow, so
/// it must not carry state over from an earlier run.
pub type TxnBody<'a> = dyn FnMut(&mut dyn Transaction) -> Result<(), StoreError> + 'a;

/// Gets the key and the value of each row, and by default decides whether to continue.
pub type RowVisitor<'a, T = ControlFlow<()>> =
    dyn FnMut(&[u8], &[u8]) -> Result<T, StoreError> + 'a;

/// A snapshot for integrity checks. It is slower than `Snapshot`, but validates the structures
/// that lead to each row, and no damage can crash it.
pub trait Inspection {
    /// Validates the parts of the database that belong to no table.
    fn check_file(&self) -> Result<(), StoreError>;

    /// Visits the rows at or after `from`, in order.
    fn visit(
        &self,
        table: Table,
        from: &[u8],
        visitor: &mut RowVisitor<'_>,
    ) -> Result<(), StoreError>;

    /// Like `visit`, up to the end of the table.
    fn for_each(
        &self,
        table: Table,
        from: &[u8],
        visitor: &mut RowVisitor<'_, ()>,
    ) -> Result<(), StoreError> {
        self.visit(table, from, &mut |key, value| visitor(key, value).map(ControlFlow::Continue))
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let mut found = None;
        self.visit(table, key, &mut |first, value| {
            found = (first == key).then(|| value.to_vec());
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }
}

/// Validates a defragmented copy before it replaces the database. An error describes what is wrong
/// with the copy.
pub type CopyCheck<'a> = dyn FnMut(&dyn Inspection) -> Result<(), StoreError> + 'a;

/// A database, shared by the thread that owns the store and the thread that flushes it.
pub trait Backend: Send + Sync {
    /// Opens a snapshot of the committed data. A thread must not hold two snapshots at the same
    /// time.
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError>;

    /// Like `read`, for an integrity check.
    fn inspect(&self, source: CheckSource) -> Result<Box<dyn Inspection + '_>, StoreError>;

    /// Returns whether the database is read-only, in which case `write` always fails.
    fn is_read_only(&self) -> bool {
        false
    }

    /// Runs `work` in one transaction. `Ok`: everything is on stable storage. `Err`: nothing was
    /// changed.
    fn write(&self, work: &mut TxnBody<'_>) -> Result<(), StoreError>;

    /// Tries to reserve disk space for the next transactions. Returns `Full` if it cannot, although
    /// the transactions may still find enough space.
    fn reserve_space(&self) -> Result<(), StoreError>;

    /// Returns whether the last `Full` error is due to the maximum size instead of the disk.
    fn is_at_capacity(&self) -> Result<bool, StoreError> {
        Ok(false)
    }

    /// Creates an empty file on the database's disk, which is deleted when it is closed.
    fn temporary_file(&self) -> io::Result<File> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The size of the database. Costs about as much as one read.
    fn usage(&self) -> Result<Usage, StoreError>;

    /// Returns whether the file system copies the file's blocks on each write. It would not do so
    /// for a defragmented copy.
    fn is_copy_on_write(&self) -> bool {
        false
    }

    /// Writes a synced copy without unused pages next to the database. The caller must not write to
    /// the database until the copy is adopted. Returns `Full`, and changes nothing, if there is no
    /// space for the copy. A copy that fails `check` is deleted.
    fn make_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError>;

    /// Waits until no snapshot is open, then replaces the database with the copy if the copy passes
    /// `check`. Errors are fatal. The next start finds either the old database or the copy.
    fn adopt_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError>;

    /// Atomically replaces the database with a new database that has the rows which `fill` writes.
    /// The old database is set aside without being read, unless another is set aside already.
    fn replace(&self, fill: &mut TxnBody<'_>) -> Result<(), StoreError>;

    /// Gives a recheck access to the database's file, if it has a file.
    fn as_lmdb(&self) -> Option<&Lmdb> {
        None
    }

    fn has_set_aside(&self) -> bool;

    fn discard_set_aside(&self) -> Result<(), StoreError>;

    /// Frees the database's disk space. Opening it fails with `Corrupt` until it is replaced.
    fn erase(&self) -> Result<(), StoreError>;
}

/// The size of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The unit in which the file is written.
    pub page_bytes: u32,
    /// The pointer size of the build that wrote the file.
    pub word_bits: u32,
    /// The file's length, including unused pages: `used_bytes` plus what defragmenting would
    /// reclaim.
    pub file_bytes: u64,
    /// The size of the pages in use.
    pub used_bytes: u64,
    /// The upper limit for `used_bytes`.
    pub capacity_bytes: u64,
}
