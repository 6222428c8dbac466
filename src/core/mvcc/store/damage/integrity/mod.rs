//! Lets a board tell by itself whether its database is intact.
//!
//! A row's checksum reveals a changed row, but not a missing or outdated row. So each table has a
//! *digest* of all its rows, which every transaction updates. A *check* reads all tables, and
//! compares them with their digests. It runs in slices, while flushes continue.
//!
//! | module | job |
//! |---|---|
//! | `digest` | the digest of a set of rows |
//! | `seal` | the stored digests, and whether they are obsolete |
//! | `tracked_txn` | collects the changes of a transaction |
//! | `ledger` | the digests in memory, which all writes and checks go through |
//! | `scan` | the progress of a check |
//! | `links` | compares the tables with each other, if they have no digests yet |
//! | `segments` | digests of short runs of records, to verify each slice of a transfer |
//!
//! An update subtracts the row that it finds and adds the new row. Overwriting or deleting a
//! damaged row therefore does not hide the damage.

mod digest;
mod ledger;
mod links;
mod scan;
mod seal;
mod segments;
mod tracked_txn;

pub(super) use self::digest::Digest;
pub(in crate::store) use self::ledger::Ledger;
pub(super) use self::seal::Seal;
use crate::store::{SliceLimits, Store, StoreError};

/// A slice of a check that other work is waiting for: about 100 pages.
pub const CHECK_SLICE: SliceLimits = SliceLimits { rows: 4096, bytes: 256 << 10 };

/// What a check reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckSource {
    /// What other reads get, which may come from the kernel's page cache.
    #[default]
    Cache,
    /// Also the disk itself, if its file system can bypass the cache.
    Disk,
}

/// The number of the check that a caller waits for. A store runs one check at a time, and every
/// caller advances it. A ticket may be dropped at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckTicket(u64);

impl Store {
    /// Requests a check that finds all damage which exists now.
    pub fn begin_check(&self, source: CheckSource) -> CheckTicket {
        self.ledger.next_check(source)
    }

    /// Like `begin_check`, but accepts a check that is already in progress.
    pub fn join_check(&self) -> CheckTicket {
        self.ledger.current_check()
    }

    /// Runs one slice, and returns whether the ticket's check has passed. After `Corrupt`, all
    /// further checks and writes fail too.
    pub fn continue_check(
        &self,
        ticket: CheckTicket,
        limits: SliceLimits,
    ) -> Result<bool, StoreError> {
        self.ledger.continue_check(self.database()?, ticket, limits)
    }

    /// Runs a whole check. Only for callers that have no other work.
    pub fn check_now(&self) -> Result<(), StoreError> {
        self.ledger.check_now(self.database()?)
    }

    /// Like `check_now`, with `CheckSource::Disk`.
    pub(super) fn check_disk(&self) -> Result<(), StoreError> {
        let ticket = self.begin_check(CheckSource::Disk);
        while !self.continue_check(ticket, CHECK_SLICE)? {}
        Ok(())
    }

    /// Like `check_now`, unless the store `was_checked`. Reading a damaged page could crash LMDB.
    pub fn check_once(&self) -> Result<(), StoreError> {
        if self.was_checked() { Ok(()) } else { self.check_now() }
    }

    /// Returns whether the database has passed a check since it was opened.
    pub fn was_checked(&self) -> bool {
        !self.is_damaged && self.ledger.was_checked()
    }
}
