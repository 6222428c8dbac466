//! Defragmentation: returns the disk space of unused pages to the file system.
//!
//! ```text
//!   start_defragment --job--> run, on the flush thread --report or error--> finish_defragment
//! ```
//!
//! - No flush runs during the job. Applied changes stay pending, and `pending_full` eventually
//!   blocks further entries.
//! - Reads continue, except while `finish_defragment` swaps the files.
//! - The job checks the database before it copies it, and then checks the copy.
//! - After a crash at any point, the database is either the old file or the new file. Both have the
//!   same contents.

use std::io;
use std::sync::Arc;

use solder_base::types::EntryId;

use super::damage::Ledger;
use super::{Backend, Inspection, Job, Store, StoreError, Usage, state};

/// A defragmentation job, which can be sent to the flush thread.
pub struct DefragmentJob {
    ledger: Arc<Ledger>,
    /// The last entry in the database.
    flushed: EntryId,
}

/// The result of a successful job, which has written a copy next to the database.
#[derive(Debug)]
pub struct DefragmentReport {
    /// The last entry that must be in the copy.
    flushed: EntryId,
}

/// The sizes before and after defragmenting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defragmented {
    pub before: Usage,
    pub after: Usage,
}

impl DefragmentJob {
    /// Writes the copy. An error leaves the database unchanged.
    ///
    /// `Full` means that the pages in use do not fit into the free disk space. Its message says how
    /// much space is needed, and the job may be retried.
    pub fn run(&self, backend: &dyn Backend) -> Result<DefragmentReport, StoreError> {
        make_checked_copy(backend, &self.ledger)?;
        Ok(DefragmentReport { flushed: self.flushed })
    }
}

impl Store {
    /// Creates the job. Returns `None` if another job is running or the store is not usable, for
    /// example while it receives a copy of another board's store.
    pub fn start_defragment(&mut self) -> Option<DefragmentJob> {
        if !self.may_start_job() {
            return None;
        }

        self.job = Some(Job::Defragment);
        Some(DefragmentJob { ledger: self.ledger.clone(), flushed: self.flushed() })
    }

    /// Replaces the database with the copy, which blocks reads for a few milliseconds. If the job
    /// failed, returns its error. After `Full` nothing has changed.
    pub fn finish_defragment(
        &mut self,
        result: Result<DefragmentReport, StoreError>,
    ) -> Result<Defragmented, StoreError> {
        let job = self.job.take();
        assert_eq!(job, Some(Job::Defragment), "a different job ended: {result:?}");
        let DefragmentReport { flushed } = result?;

        let before = self.usage;
        self.database()?.adopt_copy(&mut |copy| check_copy(copy, flushed))?;
        self.usage = self.backend.usage()?;

        match self.backend.reserve_space() {
            // If the disk is full, the next call that needs space reports it.
            Ok(()) | Err(StoreError::Full { .. }) => Ok(Defragmented { before, after: self.usage }),
            Err(error) => Err(error),
        }
    }

    /// Replaces a copy-on-write file with a file that is overwritten in place. If there is no space
    /// for both files, the next start tries again.
    pub(super) fn rewrite_if_copy_on_write(&mut self) -> Result<(), StoreError> {
        if self.backend.is_read_only() || !self.backend.is_copy_on_write() {
            return Ok(());
        }

        match make_checked_copy(&*self.backend, &self.ledger) {
            Ok(()) => self.backend.adopt_copy(&mut |_| Ok(()))?,
            Err(StoreError::Full { what }) => log::warn!(
                "{what}. Until then, deletes fail on a full disk, because btrfs copies the \
                 database on each write"
            ),
            Err(error) => return Err(error),
        }
        self.usage = self.backend.usage()?;
        Ok(())
    }
}

fn make_checked_copy(backend: &dyn Backend, ledger: &Ledger) -> Result<(), StoreError> {
    ledger.check_now(backend)?;

    match backend.make_copy(&mut |copy| ledger.verify_copy(copy)) {
        Err(StoreError::Corrupt { what }) => {
            // If only the copy was damaged, the database must not be given up.
            ledger.check_now(backend)?;
            let error = io::Error::other(what);
            Err(StoreError::Io { what: "the disk has damaged the defragmented copy".into(), error })
        }
        result => result,
    }
}

/// Checks that the copy ends at the same entry as the database.
fn check_copy(copy: &dyn Inspection, flushed: EntryId) -> Result<(), StoreError> {
    let applied = state::applied(copy)?;
    if applied == Some(flushed) {
        return Ok(());
    }

    let applied = applied.unwrap_or_default();
    Err(StoreError::Corrupt {
        what: format!("the defragmented copy ends at entry {applied}, the database at {flushed}"),
    })
}
