//! What the store needs of a database: tables of ordered bytes, consistent views, and one synced transaction at a time.
//!
//! There are two: LMDB (`lmdb`), and one in memory for tests (`tests/support/twin.rs`).
//!
//! Not here: what the bytes mean.

use super::StoreError;
use crate::types::{KeyRev, Revision};

/// The tables. Their keys are ordered as bytes; `format` draws their rows.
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
}

impl Table {
    pub const ALL: [Table; 6] =
        [Table::Keys, Table::Revs, Table::Leases, Table::LeaseKeys, Table::Members, Table::Meta];

    pub fn name(self) -> &'static str {
        match self {
            Table::Keys => "keys",
            Table::Revs => "revs",
            Table::Leases => "leases",
            Table::LeaseKeys => "lease_keys",
            Table::Members => "members",
            Table::Meta => "meta",
        }
    }
}

/// One row, borrowed from the view it was read in.
pub type Row<'a> = (&'a [u8], &'a [u8]);

/// Rows in ascending order of their keys.
pub type Rows<'a> = Box<dyn Iterator<Item = Result<Row<'a>, StoreError>> + 'a>;

/// A consistent view. Keep it short: while one is open, the database can neither reuse space nor grow.
pub trait Snapshot {
    /// The last change that belongs to the view. Rows of `Table::Keys` may have later ones, too.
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
}

/// The only transaction that writes. It reads its own writes.
pub trait Transaction: Snapshot {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError>;

    /// Deletes a row. A missing row is no error.
    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError>;

    /// Deletes every row of the table.
    fn clear(&mut self, table: Table) -> Result<(), StoreError>;
}

/// The work of a transaction. It may run more than once (from the start, after the database had to grow), so it must keep nothing
/// of an earlier run.
pub type Work<'a> = dyn FnMut(&mut dyn Transaction) -> Result<(), StoreError> + 'a;

/// Checks a copy before it replaces the database. An error says what is wrong with it.
pub type Inspect<'a> = dyn FnMut(&dyn Snapshot) -> Result<(), StoreError> + 'a;

pub trait Backend: Send + Sync {
    /// A view of the committed data. A thread must not hold two.
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError>;

    /// Tells whether `write` always fails.
    fn is_read_only(&self) -> bool {
        false
    }

    /// Runs `work` in one transaction. `Ok`: everything is on stable storage. `Err`: nothing was changed.
    fn write(&self, work: &mut Work<'_>) -> Result<(), StoreError>;

    /// Reserves space for the next transactions, as far as possible. `Full`: that failed, but they may still find enough space.
    fn secure(&self) -> Result<(), StoreError>;

    /// The size of the database. Costs about as much as one read.
    fn usage(&self) -> Result<Usage, StoreError>;

    /// Writes a synced copy without unused pages beside the database. Nothing may be written until it is adopted. `Full`: there
    /// is no space for it, and nothing was changed.
    fn make_copy(&self) -> Result<(), StoreError>;

    /// Replaces the database with the copy, if that passes the check. Waits until no view is open. After an error the process
    /// ends; the next one finds either the database or the copy.
    fn adopt_copy(&self, check: &mut Inspect<'_>) -> Result<(), StoreError>;
}

/// The size of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The unit in which the file is written.
    pub page_bytes: u32,
    /// The pointer size of the build that wrote the file.
    pub word_bits: u32,
    /// The file's length. It includes unused pages: it is `used_bytes` plus what defragmenting gives back.
    pub file_bytes: u64,
    /// The size of the pages in use.
    pub used_bytes: u64,
    /// The most that the pages in use can become.
    pub capacity_bytes: u64,
}
