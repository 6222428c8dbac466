//! Maintains the database file: starts flushes and defragmentation as flush tasks, handles
//! their results, and checks for free disk space.
//!
//! A *flush* writes applied changes to the database, and also removes compacted history.
//! *Defragmentation* replaces the database with a copy that has no free pages.

use std::time::{Duration, Instant};

use solder_base::types::Error;
use solder_mvcc::store::{DefragmentReport, Defragmented, FlushReport, StoreError};

use super::{SPACE_CHECK_INTERVAL, StoreWorker};
use crate::storage::defragment::{DefragmentError, DefragmentReply};
use crate::storage::flush_scheduler::FlushOutcome;
use crate::storage::reports::{DatabaseSpace, StorageReport, StoreSize};

impl StoreWorker {
    /// Starts a requested defragmentation or a flush, if either is due.
    pub(super) fn start_flush(&mut self, now: Instant) {
        if self.defragment.is_due() {
            self.start_defragment();
        }
        self.flush.start(&mut self.store, self.durable, now);
    }

    pub(super) fn flush_done(&mut self, result: Result<FlushReport, StoreError>, took: Duration) {
        match self.flush.on_flush_done(&mut self.store, result, took, self.host.now()) {
            Ok(_) if self.is_repairing() => self.on_damaged_file_changed(),
            Ok(FlushOutcome::Written) => self.report_flushed(Some(took)),
            Ok(FlushOutcome::NoSpace) => self.report_no_space(),
            Err(error) => self.fail(error),
        }
    }

    pub(super) fn request_defragment(&mut self, reply: DefragmentReply) {
        self.defragment.add(reply, self.store.compacted());
        if self.waits_for_removal() {
            self.flush.flush_all();
        }
    }

    /// Returns whether defragmentation should wait until compacted history is removed, because the
    /// copy would otherwise keep it. It does not wait if a slow reader or a full disk blocks the
    /// removal, as these can last a long time.
    fn waits_for_removal(&self) -> bool {
        // Garbage collection (GC) is the removal. It is not pending while a reader blocks it.
        let can_progress = self.store.is_gc_pending() && !self.is_flush_blocked();
        can_progress && !self.store.is_gc_done(self.defragment.compacted)
    }

    /// A full disk blocks a flush directly, or by keeping the WAL from syncing the applied entries.
    fn is_flush_blocked(&self) -> bool {
        let is_low_on_space = self.space_check_at.is_some();
        let has_unsynced_entries = self.durable < self.store.applied().index;
        self.flush.is_disk_full() || (is_low_on_space && has_unsynced_entries)
    }

    fn start_defragment(&mut self) {
        if !self.is_readable() {
            self.defragment.complete(&Err(Error::NotReady.into()), &mut self.queries.results);
            return;
        }

        // If it cannot start yet, this is called again when the next flush ends.
        if !self.waits_for_removal() {
            self.defragment.is_running =
                self.flush.start_defragment(&mut self.store, self.host.now());
        }
    }

    pub(super) fn defragment_done(&mut self, result: Result<DefragmentReport, StoreError>) {
        self.defragment.is_running = false;

        let outcome = match self.flush.defragment_done(&mut self.store, result) {
            Ok(defragmented) => {
                self.log_defragmented(&defragmented);
                Ok(())
            }
            Err(StoreError::Full { what }) => Err(DefragmentError::DiskFull { what }),
            Err(error) => {
                self.fail(error);
                self.defragment.complete(&Err(Error::NotReady.into()), &mut self.queries.results);
                return;
            }
        };

        self.defragment.complete(&outcome, &mut self.queries.results);
        self.report_flushed(None);
    }

    fn log_defragmented(&self, defragmented: &Defragmented) {
        let before = defragmented.before.file_bytes;
        let after = defragmented.after.file_bytes;
        log::info!("defragmented the database from {before} to {after} bytes");

        if !self.store.is_gc_done(self.defragment.compacted) {
            log::warn!(
                "the database still contains compacted history, because a client or peer was \
                 reading it, or there was too little free space to delete it. Running \
                 `solder defrag` later may free more space"
            );
        }
    }

    pub(super) fn report_flushed(&mut self, took: Option<Duration>) {
        self.inbox.send(StorageReport::Flushed {
            index: self.store.flushed().index,
            size: StoreSize::of(&self.store),
            took,
        });
        self.check_space();
    }

    /// Rechecks a full disk periodically. Puts are rejected while it is full, so no flush would
    /// notice new free space.
    pub(super) fn recheck_space(&mut self, now: Instant) {
        let is_due = self.space_check_at.is_some_and(|at| now >= at);
        if !is_due || self.flush.is_running() {
            return;
        }

        if self.space == DatabaseSpace::MapFull && self.flush.is_disk_full() {
            // The unused pages were not enough for the flush, so only its retry can tell.
            self.space_check_at = None;
        } else {
            self.check_space();
        }
    }

    /// Reserves disk space for the database, and reports whether there is enough. On a full disk,
    /// unused pages in the file, such as those freed by compaction, must add up to twice the memory
    /// limit for unflushed changes.
    pub(super) fn check_space(&mut self) {
        let needed_bytes = 2 * self.options.pending_bytes_max;
        match self.store.reserve_space_for(needed_bytes) {
            Ok(()) => {
                self.space_check_at = None;
                self.report_space(DatabaseSpace::Available);
            }
            Err(StoreError::Full { what }) => {
                let was_full = self.space_check_at.is_some();
                self.space_check_at = Some(self.host.now() + SPACE_CHECK_INTERVAL);
                if !was_full {
                    log::warn!("{what}");
                }
                self.report_no_space();
            }
            Err(error) => self.fail(error),
        }
    }

    /// Reports which limit has caused a `StoreError::Full`.
    fn report_no_space(&mut self) {
        match self.store.is_at_capacity() {
            Ok(true) => self.report_space(DatabaseSpace::MapFull),
            Ok(false) => self.report_space(DatabaseSpace::DiskFull),
            Err(error) => self.fail(error),
        }
    }

    pub(super) fn report_space(&mut self, space: DatabaseSpace) {
        self.space = space;
        self.inbox.send(StorageReport::DatabaseSpace(space));
    }
}
