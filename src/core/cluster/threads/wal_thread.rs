//! The WAL thread: appends entries and syncs them. All queued entries go into one batch with one
//! sync.
//!
//! This thread makes no decisions. It retries a write that fails on a full disk. Any other error
//! ends this thread, and halts the member.
//!
//! The WAL consists of segment files. A background thread, the *filler*, prepares the next spare
//! segment, so that appends need not wait for it. Each append has a *ticket*. Reporting a ticket as
//! persisted covers all earlier appends.

use std::sync::Arc;
use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_base::types::{Entry, Index, Membership, pause_point};
use solder_replica::Append;
use solder_wal::{Disk, Record, Wal, WalError};

use super::group_commit::GroupCommit;
use super::liveness::ProgressClock;
use super::mailbox::Mailbox;
use super::reports::{ReportInbox, ThreadError, ThreadReport};
use super::segment_filler::SegmentFiller;
use super::wal_scrub::WalScrub;
use super::write_timer::WriteTimer;

/// The space that a batch may need beyond its entries, for its header and for padding to whole
/// blocks.
const MARGIN_BYTES: u64 = 16 << 10;

/// The retry delay when the disk is full.
const RETRY_DELAY: Duration = Duration::from_millis(300);

pub(crate) enum WalJob {
    Append(Append),
    /// The cluster's members, for the headers of the segments that start from now on.
    Members(Membership),
    /// The store durably has all entries up to here, so segments without later entries can be
    /// reused.
    Release(Index),
    /// The segment filler has finished, successfully or not.
    Filled,
    /// Starts a check, which ends with `ThreadReport::WalChecked`.
    Check,
    /// The store has passed a check, so damaged files that it covers are not needed.
    StoreVerified,
    /// The member has everything again that its storage had lost.
    Recovered,
    /// A ping from the engine, so that the watchdog sees an idle thread as alive.
    Ping,
}

/// The body of the WAL thread, boxed so that it does not depend on the `Disk` type.
pub(crate) type WalRunner =
    Box<dyn FnOnce(Arc<Mailbox<WalJob>>, Arc<ReportInbox>, ProgressClock, WriteTimer) + Send>;

pub(crate) fn wal_runner<D: Disk + Send + 'static>(
    wal: Wal<D>,
    members: Membership,
    scrub: WalScrub,
) -> WalRunner {
    Box::new(|mailbox, inbox, progress, timer| {
        let mut thread = WalThread {
            wal,
            members,
            scrub,
            mailbox,
            inbox,
            progress,
            appends: Vec::new(),
            group_commit: GroupCommit::default(),
            filler: None,
            filler_failed: false,
            has_space: true,
            space_warnings: RateLimit::default(),
            has_failed: false,
        };
        thread.run(&timer);
    })
}

struct WalThread<D> {
    wal: Wal<D>,
    members: Membership,
    mailbox: Arc<Mailbox<WalJob>>,
    inbox: Arc<ReportInbox>,
    progress: ProgressClock,
    /// The appends to write, in order.
    appends: Vec<Append>,
    group_commit: GroupCommit,
    scrub: WalScrub,
    filler: Option<SegmentFiller>,
    filler_failed: bool,
    /// False while the disk is full.
    has_space: bool,
    space_warnings: RateLimit,
    has_failed: bool,
}

impl<D: Disk> WalThread<D> {
    fn run(&mut self, timer: &WriteTimer) {
        let mut jobs = Vec::new();
        while !self.has_failed {
            let is_open = self.wait_for_work(&mut jobs);
            if !is_open {
                return;
            }

            self.progress.record_progress();
            self.dispatch_all(&mut jobs);
            if self.has_space {
                self.wait_for_more_entries(&mut jobs);
            }

            timer.start(self.queued_bytes());
            let result = self.turn(&mut jobs);
            timer.stop();

            match result {
                Ok(()) => self.on_space_available(),
                Err(error @ WalError::Full { .. }) => self.on_disk_full(error),
                Err(error) => self.fail(error),
            }
        }
    }

    /// Waits until there is something to do or to retry. Returns false if the thread must exit.
    fn wait_for_work(&self, jobs: &mut Vec<WalJob>) -> bool {
        if !self.has_space {
            self.mailbox.receive(jobs, Some(Instant::now() + RETRY_DELAY))
        } else if self.appends.is_empty() {
            self.mailbox.receive(jobs, self.scrub.deadline())
        } else {
            // Appends have arrived during the last sync.
            true
        }
    }

    /// Waits a little for more entries that are likely to arrive. A vote is never delayed.
    fn wait_for_more_entries(&mut self, jobs: &mut Vec<WalJob>) {
        let deadline = Instant::now() + self.group_commit.timeout();
        while self.holds_entries_only() && self.group_commit.expects_more(self.queued_entries()) {
            let is_open = self.mailbox.receive(jobs, Some(deadline));
            if !is_open || jobs.is_empty() {
                return;
            }
            self.dispatch_all(jobs);
        }
    }

    fn holds_entries_only(&self) -> bool {
        let has_entries_only =
            |append: &Append| append.hard_state.is_none() && append.log_start.is_none();
        !self.appends.is_empty() && self.appends.iter().all(has_entries_only)
    }

    fn queued_entries(&self) -> usize {
        self.appends.iter().map(|append| append.entries.len()).sum()
    }

    fn queued_bytes(&self) -> u64 {
        self.appends.iter().flat_map(|append| &append.entries).map(Entry::weight_bytes).sum()
    }

    fn dispatch_all(&mut self, jobs: &mut Vec<WalJob>) {
        for job in jobs.drain(..) {
            self.dispatch(job);
        }
    }

    fn dispatch(&mut self, job: WalJob) {
        match job {
            WalJob::Append(append) => self.appends.push(append),
            WalJob::Members(members) => self.members = members,
            WalJob::Release(index) => {
                self.wal.release(index);
                self.scrub.on_released(index);
            }
            WalJob::Check => self.scrub.begin_check(&self.inbox),
            WalJob::StoreVerified => self.scrub.on_store_verified(),
            WalJob::Recovered => self.scrub.on_recovered(),
            // This thread may already have waited for the filler that sent this job, and started a
            // new one.
            WalJob::Filled if self.filler.as_ref().is_some_and(SegmentFiller::is_done) => {
                self.finish_segment()
            }
            WalJob::Filled | WalJob::Ping => {}
        }
    }

    fn turn(&mut self, jobs: &mut Vec<WalJob>) -> Result<(), WalError> {
        self.persist_appends(jobs)?;

        if self.scrub.needs_spare() {
            self.finish_segment();
        }
        let is_busy = !self.appends.is_empty();
        self.scrub.step(&mut self.wal, &self.members, &self.inbox, is_busy)?;

        self.reserve_space()
    }

    /// Writes the queued appends and reports them as persisted. They stay queued after an error.
    fn persist_appends(&mut self, jobs: &mut Vec<WalJob>) -> Result<(), WalError> {
        let Some(last) = self.appends.last() else { return Ok(()) };
        let ticket = last.ticket;

        let started = Instant::now();
        let has_synced = self.write()?;
        let took = started.elapsed();
        self.inbox.send(ThreadReport::Persisted { ticket, took: has_synced.then_some(took) });

        let written_entries = self.queued_entries();
        self.appends = Vec::new();

        // Group commit needs to know how many entries arrived during the sync.
        self.mailbox.try_receive(jobs);
        self.dispatch_all(jobs);
        self.group_commit.on_synced(written_entries, self.queued_entries(), took);
        Ok(())
    }

    /// Waits for the segment that is being filled, if there is one.
    fn finish_segment(&mut self) {
        if let Some(filler) = self.filler.take() {
            let is_created = filler.finish();
            self.wal.on_spare_created(is_created);
            self.filler_failed = !is_created;
        }
    }

    /// Ensures that the WAL has spare space. Normally a background thread fills spare segments. If
    /// that thread failed or the disk was full, this thread tries itself, to get the error.
    fn reserve_space(&mut self) -> Result<(), WalError> {
        if !self.has_space {
            return self.wal.ensure_spare();
        }
        if self.filler_failed {
            self.filler_failed = false;
            return self.wal.ensure_spare();
        }

        if let Some(segment) = self.wal.prepare_spare()? {
            self.filler = Some(SegmentFiller::start(segment, self.mailbox.clone()));
        }
        Ok(())
    }

    /// Writes and syncs the queued appends. Returns false if there was nothing to write, as when
    /// the leader has repeated entries.
    fn write(&mut self) -> Result<bool, WalError> {
        let records = to_records(&self.appends);
        if records.is_empty() {
            return Ok(false);
        }

        if self.wal.available_bytes() < self.queued_bytes() + MARGIN_BYTES {
            // Otherwise `write` would fill a whole new segment on this thread.
            self.finish_segment();
        }

        self.wal.write(&records, &self.members)?;
        pause_point("WAL sync");
        self.wal.sync()?;
        Ok(true)
    }

    fn on_disk_full(&mut self, error: WalError) {
        if !self.has_space {
            return;
        }
        self.has_space = false;

        // Rate-limit the warning, because a nearly full disk can change state often.
        if let Some(suppressed) = self.space_warnings.try_acquire(Instant::now()) {
            log::warn!("{error}. Writes then resume automatically{suppressed}");
        }
        self.inbox.send(ThreadReport::WalSpace(false));
    }

    fn on_space_available(&mut self) {
        if self.has_space {
            return;
        }
        self.has_space = true;

        log::debug!("the WAL has free space again");
        self.inbox.send(ThreadReport::WalSpace(true));
    }

    /// Reports a fatal WAL error, which halts the member.
    fn fail(&mut self, error: WalError) {
        self.has_failed = true;
        self.inbox.send(ThreadReport::Failed(ThreadError::Wal(error)));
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
