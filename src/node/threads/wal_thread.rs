//! The WAL thread: appends entries and syncs them. All queued entries go into one batch with one
//! sync.
//!
//! This thread makes no decisions. It retries a write that fails on a full disk. Any other error
//! terminates the process.
//!
//! The WAL consists of segment files. A background thread, the *filler*, prepares the next spare
//! segment, so that appends need not wait for it. Each append has a *ticket*. Reporting a ticket as
//! persisted covers all earlier appends.

use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_base::types::{Entry, Index, Membership, pause_point};
use solder_core::replica::Append;
use solder_core::wal::{Disk, Record, Wal, WalError};

use super::group_commit::GroupCommit;
use super::liveness::ProgressClock;
use super::mailbox::Mailbox;
use super::reports::{ReportInbox, ThreadError, ThreadReport};
use super::segment_filler::SegmentFiller;

/// The space that a batch may need beyond its entries, for its header and for padding to whole
/// blocks.
const MARGIN_BYTES: u64 = 16 << 10;

/// The retry delay when the disk is full.
const RETRY_DELAY: Duration = Duration::from_millis(300);

pub(crate) enum WalJob {
    Append(Append),
    /// The cluster's members, from the next append on.
    Members(Membership),
    /// The store durably has all entries up to here.
    Release(Index),
    /// The segment filler has finished, successfully or not.
    Filled,
    /// A ping from the engine, so that the watchdog sees an idle thread as alive.
    Ping,
}

/// The body of the WAL thread, boxed so that it does not depend on the `Disk` type.
pub(crate) type WalRunner =
    Box<dyn FnOnce(Arc<Mailbox<WalJob>>, Arc<ReportInbox>, ProgressClock) + Send>;

pub(crate) fn wal_runner<D: Disk + Send + 'static>(wal: Wal<D>, members: Membership) -> WalRunner {
    Box::new(|mailbox, inbox, progress| {
        let mut thread = WalThread {
            wal,
            members,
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
        thread.run();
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
    filler: Option<SegmentFiller>,
    filler_failed: bool,
    has_space: bool,
    space_warnings: RateLimit,
    has_failed: bool,
}

impl<D: Disk> WalThread<D> {
    fn run(&mut self) {
        let mut jobs = Vec::new();
        while !self.has_failed {
            // Wait for jobs unless appends are ready to be written. On a full disk, wait until the
            // next retry at most.
            if self.appends.is_empty() || !self.has_space {
                let deadline = (!self.has_space).then(|| Instant::now() + RETRY_DELAY);
                if !self.mailbox.receive(&mut jobs, deadline) {
                    return;
                }
            }
            self.progress.record_progress();
            jobs.drain(..).for_each(|job| self.dispatch(job));
            if self.has_space {
                self.group_commit(&mut jobs);
            }
            self.turn(&mut jobs);
        }
    }

    /// Waits a little for more entries that are likely to arrive. A vote is never delayed.
    fn group_commit(&mut self, jobs: &mut Vec<WalJob>) {
        let until = Instant::now() + self.group_commit.timeout();
        while self.holds_entries_only() && self.group_commit.expects_more(self.entries()) {
            let is_open = self.mailbox.receive(jobs, Some(until));
            if !is_open || jobs.is_empty() {
                return;
            }
            jobs.drain(..).for_each(|job| self.dispatch(job));
        }
    }

    fn holds_entries_only(&self) -> bool {
        let is_entries =
            |append: &Append| append.hard_state.is_none() && append.log_start.is_none();
        !self.appends.is_empty() && self.appends.iter().all(is_entries)
    }

    fn entries(&self) -> usize {
        self.appends.iter().map(|append| append.entries.len()).sum()
    }

    fn bytes(&self) -> u64 {
        self.appends.iter().flat_map(|append| &append.entries).map(Entry::weight_bytes).sum()
    }

    fn dispatch(&mut self, job: WalJob) {
        match job {
            WalJob::Append(append) => self.appends.push(append),
            WalJob::Members(members) => self.members = members,
            WalJob::Release(index) => self.wal.release(index),
            // This thread may already have waited for the filler that sent this job, and started a
            // new one.
            WalJob::Filled if self.filler.as_ref().is_some_and(SegmentFiller::is_done) => {
                self.finish_segment()
            }
            WalJob::Filled | WalJob::Ping => {}
        }
    }

    /// Writes the queued appends, reports them as persisted, and then makes sure that there is a
    /// spare segment.
    fn turn(&mut self, jobs: &mut Vec<WalJob>) {
        if let Some(ticket) = self.appends.last().map(|append| append.ticket) {
            let started = Instant::now();
            match self.write() {
                Ok(has_synced) => {
                    let took = started.elapsed();
                    self.inbox
                        .send(ThreadReport::Persisted { ticket, took: has_synced.then_some(took) });
                    let entries = self.entries();
                    self.appends = Vec::new();
                    self.mailbox.try_receive(jobs);
                    jobs.drain(..).for_each(|job| self.dispatch(job));
                    self.group_commit.on_synced(entries, self.entries(), took);
                }
                Err(error) => return self.handle_error(error),
            }
        }
        match self.reserve_space() {
            Ok(()) => self.set_space(None),
            Err(error) => self.handle_error(error),
        }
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
        if !self.has_space || mem::take(&mut self.filler_failed) {
            return self.wal.ensure_spare();
        }
        if let Some(slot) = self.wal.prepare_spare()? {
            self.filler = Some(SegmentFiller::start(slot, self.mailbox.clone()));
        }
        Ok(())
    }

    /// Writes and syncs the queued appends, followed by a record of the last entry that is known to
    /// be committed. Returns false if there was nothing to write, as when the leader has repeated
    /// entries.
    fn write(&mut self) -> Result<bool, WalError> {
        let last_committed = self.appends.iter().rev().find_map(|append| append.committed);
        let records: Vec<Record> = self
            .appends
            .iter()
            .flat_map(to_records)
            .chain(last_committed.map(Record::Committed))
            .collect();
        if !records.is_empty() {
            if self.wal.available_bytes() < self.bytes() + MARGIN_BYTES {
                // Otherwise `write` would fill a whole new segment on this thread.
                self.finish_segment();
            }
            self.wal.write(&records, &self.members)?;
            pause_point("WAL sync");
            self.wal.sync()?;
        }
        Ok(!records.is_empty())
    }

    /// Handles a WAL error. On a full disk, the appends stay queued until there is free space.
    fn handle_error(&mut self, error: WalError) {
        match error {
            WalError::Full { .. } => self.set_space(Some(error)),
            error => {
                self.has_failed = true;
                self.inbox.send(ThreadReport::Failed(ThreadError::Wal(error)));
            }
        }
    }

    /// Records whether the disk is full (`Some`) or has space (`None`), and reports a change to the
    /// engine.
    fn set_space(&mut self, full_error: Option<WalError>) {
        if full_error.is_none() == self.has_space {
            return;
        }
        self.has_space = full_error.is_none();
        match full_error {
            Some(error) => {
                // Rate-limit the warning, because a nearly full disk can change state often.
                if let Some(suppressed) = self.space_warnings.try_acquire(Instant::now()) {
                    log::warn!("{error}. Writes then resume automatically{suppressed}");
                }
            }
            None => log::debug!("the WAL has free space again"),
        }
        self.inbox.send(ThreadReport::WalSpace(self.has_space));
    }
}

fn to_records(append: &Append) -> impl Iterator<Item = Record> + '_ {
    let head = append.hard_state.map(Record::HardState).into_iter();
    let start = append.log_start.map(Record::LogStart);
    head.chain(start).chain(append.entries.iter().cloned().map(Record::Entry))
}
