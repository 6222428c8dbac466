//! Appends entries to the WAL, and syncs them. All queued entries go into one batch with one sync.
//!
//! A turn of the worker is `write`, `sync` and `maintain`, in that order. It makes no decisions. It
//! retries a write that fails on a full disk. Any other error ends it, and halts the member.
//!
//! The WAL consists of segment files. A [`SegmentFiller`] prepares the next spare segment in the
//! background, so that appends need not wait for it. Each append has a *ticket*. Reporting a ticket
//! as persisted covers all earlier appends.

use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_base::types::{Entry, Index, Membership, pause_point};
use solder_replica::Append;
use solder_wal::{Disk, PendingSegment, Record, Wal, WalError};

use super::Host;
use super::group_commit::GroupCommit;
use super::reports::{ReportInbox, StorageError, StorageReport};
use super::wal_scrub::WalScrub;

/// The space that a batch may need beyond its entries, for its header and for padding to whole
/// blocks.
const MARGIN_BYTES: u64 = 16 << 10;

/// The retry delay when the disk is full.
const RETRY_DELAY: Duration = Duration::from_millis(300);

pub enum WalJob {
    Append(Append),
    /// The cluster's members, for the headers of the segments that start from now on.
    Members(Membership),
    /// The store durably has all entries up to here, so segments without later entries can be
    /// reused.
    Release(Index),
    /// Starts a check, which ends with `StorageReport::WalChecked`.
    Check,
    /// The store has passed a check, so damaged files that it covers are not needed.
    StoreVerified,
    /// The member has everything again that its storage had lost.
    Recovered,
    /// Only causes a turn, so that the watchdog sees an idle thread as alive, or the worker sees
    /// that a segment is filled.
    Ping,
}

/// Creates one spare segment at a time, in the background.
pub trait SegmentFiller {
    fn start(&mut self, segment: PendingSegment);

    /// Returns whether `finish` has a result without waiting.
    fn is_done(&self) -> bool;

    /// Waits for the segment, if there is one, and returns whether it was created.
    fn finish(&mut self) -> Option<bool>;
}

/// The owner of the WAL.
pub struct WalWorker<D> {
    wal: Wal<D>,
    members: Membership,
    host: Arc<dyn Host>,
    inbox: Arc<ReportInbox>,
    /// The appends to write, in order.
    appends: Vec<Append>,
    batch: Batch,
    group_commit: GroupCommit,
    scrub: WalScrub,
    filler_failed: bool,
    /// False while the disk is full.
    has_space: bool,
    space_warnings: RateLimit,
    has_failed: bool,
}

/// What has become of the appends in this turn.
#[derive(Default)]
enum Batch {
    #[default]
    Empty,
    /// It needs no sync if it has no records, as when the leader has repeated entries.
    Written {
        started_at: Instant,
        needs_sync: bool,
    },
    Synced {
        entries: usize,
        took: Duration,
    },
    /// The appends stay queued.
    Failed,
}

impl<D: Disk> WalWorker<D> {
    pub(crate) fn new(
        wal: Wal<D>,
        members: Membership,
        scrub: WalScrub,
        host: Arc<dyn Host>,
        inbox: Arc<ReportInbox>,
    ) -> WalWorker<D> {
        WalWorker {
            wal,
            members,
            host,
            inbox,
            appends: Vec::new(),
            batch: Batch::Empty,
            group_commit: GroupCommit::default(),
            scrub,
            filler_failed: false,
            has_space: true,
            space_warnings: RateLimit::default(),
            has_failed: false,
        }
    }

    /// Takes a job for the next turn.
    pub fn accept(&mut self, job: WalJob) {
        assert!(!matches!(self.batch, Batch::Written { .. }), "the sync would cover this job");
        match job {
            WalJob::Append(append) => self.appends.push(append),
            WalJob::Members(members) => self.members = members,
            WalJob::Release(index) => {
                self.wal.release(index);
                self.scrub.on_released(index);
            }
            WalJob::Check => self.scrub.begin_check(&self.inbox, self.host.now()),
            WalJob::StoreVerified => self.scrub.on_store_verified(),
            WalJob::Recovered => self.scrub.on_recovered(),
            WalJob::Ping => {}
        }
    }

    /// Returns whether appends are waiting, and can be written.
    pub fn is_ready(&self) -> bool {
        self.has_space && !self.appends.is_empty()
    }

    /// When the next turn is due if no job arrives, unless the worker `is_ready`.
    pub fn deadline(&self) -> Option<Instant> {
        let now = self.host.now();
        if self.has_space { self.scrub.deadline(now) } else { Some(now + RETRY_DELAY) }
    }

    /// The members that the header of the next segment will name.
    pub fn members(&self) -> &Membership {
        &self.members
    }

    /// The worker must not be used any more.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// If more entries are likely to arrive, returns how long the next turn should wait for them in
    /// total. A vote is never delayed.
    pub fn batch_delay(&self) -> Option<Duration> {
        let expects_more = self.has_space
            && self.holds_entries_only()
            && self.group_commit.expects_more(self.queued_entries());
        expects_more.then(|| self.group_commit.timeout())
    }

    fn holds_entries_only(&self) -> bool {
        let has_entries_only =
            |append: &Append| append.hard_state.is_none() && append.log_start.is_none();
        !self.appends.is_empty() && self.appends.iter().all(has_entries_only)
    }

    fn queued_entries(&self) -> usize {
        self.appends.iter().map(|append| append.entries.len()).sum()
    }

    pub fn queued_bytes(&self) -> u64 {
        self.appends.iter().flat_map(|append| &append.entries).map(Entry::weight_bytes).sum()
    }

    /// Writes the queued appends, and returns the records that `sync` has to make durable.
    pub fn write(&mut self, filler: &mut dyn SegmentFiller) -> Vec<Record> {
        assert!(!self.has_failed, "a failed write or sync is never retried");
        if self.appends.is_empty() {
            return Vec::new();
        }

        let started_at = self.host.now();
        let records = to_records(&self.appends);
        let needs_sync = !records.is_empty();
        if needs_sync {
            if self.wal.available_bytes() < self.queued_bytes() + MARGIN_BYTES {
                // Otherwise the write would fill a whole new segment itself.
                self.finish_segment(filler);
            }
            if let Err(error) = self.wal.write(&records, &self.members) {
                self.batch = Batch::Failed;
                self.on_error(error);
                return Vec::new();
            }
        }

        self.batch = Batch::Written { started_at, needs_sync };
        records
    }

    /// Syncs what `write` has written, and reports it as persisted.
    pub fn sync(&mut self) {
        let Batch::Written { started_at, needs_sync } = self.batch else { return };
        if needs_sync {
            pause_point("WAL sync");
            if let Err(error) = self.wal.sync() {
                self.batch = Batch::Failed;
                return self.on_error(error);
            }
        }

        let took = self.host.now() - started_at;
        let ticket = self.appends.last().expect("appends were written").ticket;
        self.inbox.send(StorageReport::Persisted { ticket, took: needs_sync.then_some(took) });

        self.batch = Batch::Synced { entries: self.queued_entries(), took };
        self.appends = Vec::new();
    }

    /// Continues a check or a repair, and keeps a spare segment. First `accept` the jobs that have
    /// arrived during the sync, because group commit counts them.
    pub fn maintain(&mut self, filler: &mut dyn SegmentFiller) {
        match mem::take(&mut self.batch) {
            Batch::Empty => {}
            Batch::Written { .. } => panic!("the batch is not synced"),
            Batch::Synced { entries, took } => {
                self.group_commit.on_synced(entries, self.queued_entries(), took)
            }
            Batch::Failed => return,
        }

        if filler.is_done() || self.scrub.needs_spare() {
            self.finish_segment(filler);
        }
        let is_busy = !self.appends.is_empty();
        let now = self.host.now();
        let scrubbed = self.scrub.step(&mut self.wal, &self.members, &self.inbox, is_busy, now);

        match scrubbed.and_then(|()| self.reserve_space(filler)) {
            Ok(()) => self.on_space_available(),
            Err(error) => self.on_error(error),
        }
    }

    /// Waits for the segment that is being filled, if there is one.
    fn finish_segment(&mut self, filler: &mut dyn SegmentFiller) {
        if let Some(is_created) = filler.finish() {
            self.wal.on_spare_created(is_created);
            self.filler_failed = !is_created;
        }
    }

    /// Ensures that the WAL has spare space. If the filler has failed or the disk was full, the
    /// worker tries itself, to get the error.
    fn reserve_space(&mut self, filler: &mut dyn SegmentFiller) -> Result<(), WalError> {
        if !self.has_space || mem::take(&mut self.filler_failed) {
            return self.wal.ensure_spare();
        }

        if let Some(segment) = self.wal.prepare_spare()? {
            filler.start(segment);
        }
        Ok(())
    }

    /// Any error but a full disk halts the member.
    fn on_error(&mut self, error: WalError) {
        if let WalError::Full { .. } = error {
            return self.on_disk_full(&error);
        }
        self.has_failed = true;
        self.inbox.send(StorageReport::Failed(StorageError::Wal(error)));
    }

    fn on_disk_full(&mut self, error: &WalError) {
        if !self.has_space {
            return;
        }
        self.has_space = false;

        // Rate-limit the warning, because a nearly full disk can change state often.
        if let Some(suppressed) = self.space_warnings.try_acquire(self.host.now()) {
            log::warn!("{error}. Writes then resume automatically{suppressed}");
        }
        self.inbox.send(StorageReport::WalSpace(false));
    }

    fn on_space_available(&mut self) {
        if self.has_space {
            return;
        }
        self.has_space = true;

        log::debug!("the WAL has free space again");
        self.inbox.send(StorageReport::WalSpace(true));
    }
}

/// Returns the records of `appends`, followed by a record of the last entry that is known to be
/// committed.
fn to_records(appends: &[Append]) -> Vec<Record> {
    let mut records = Vec::new();
    for append in appends {
        if let Some(hard_state) = append.hard_state {
            records.push(Record::HardState(hard_state));
        }
        if let Some(log_start) = append.log_start {
            records.push(Record::LogStart(log_start));
        }
        records.extend(append.entries.iter().cloned().map(Record::Entry));
    }

    if let Some(committed) = appends.iter().rev().find_map(|append| append.committed) {
        records.push(Record::Committed(committed));
    }
    records
}
