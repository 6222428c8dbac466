//! The WAL thread: appends entries and syncs them. All queued entries go into one batch with one sync.
//!
//! This thread makes no decisions. It retries a write that fails on a full disk. Any other error terminates the
//! process.

use std::{
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use solder_base::{
    logging::RateLimit,
    types::{Entry, Index, Membership},
};
use solder_core::{
    replica::Append,
    wal::{Disk, Record, Wal, WalError},
};

use super::{
    group_commit::Gather,
    liveness::Beat,
    mailbox::Mailbox,
    reports::{Inbox, Report},
    segment_filler::Filler,
};

/// The space that a batch may need beyond its entries, for its header and for padding to whole blocks.
const MARGIN_BYTES: u64 = 16 << 10;

/// The retry delay when the disk is full.
const LOOK_AGAIN: Duration = Duration::from_millis(300);

pub(crate) enum LogJob {
    Append(Append),
    /// The cluster's members, from the next append on.
    Members(Membership),
    /// The store durably has all entries up to here.
    Release(Index),
    /// The segment filler has finished, successfully or not.
    Filled,
    /// A ping from the engine, so that the watchdog sees an idle thread as alive.
    Beat,
}

/// The body of the WAL thread, boxed so that it does not depend on the `Disk` type.
pub(crate) type Log = Box<dyn FnOnce(Arc<Mailbox<LogJob>>, Arc<Inbox>, Beat) + Send>;

pub(crate) fn log_of<D: Disk + Send + 'static>(wal: Wal<D>, members: Membership) -> Log {
    Box::new(|mailbox, inbox, beat| {
        let mut thread = LogThread {
            wal,
            members,
            mailbox,
            inbox,
            beat,
            appends: Vec::new(),
            gather: Gather::default(),
            filler: None,
            filler_failed: false,
            has_room: true,
            room_told: RateLimit::default(),
            ended: false,
        };
        thread.run();
    })
}

struct LogThread<D> {
    wal: Wal<D>,
    members: Membership,
    mailbox: Arc<Mailbox<LogJob>>,
    inbox: Arc<Inbox>,
    beat: Beat,
    /// The appends to write, in order.
    appends: Vec<Append>,
    gather: Gather,
    filler: Option<Filler>,
    filler_failed: bool,
    has_room: bool,
    room_told: RateLimit,
    ended: bool,
}

impl<D: Disk> LogThread<D> {
    fn run(&mut self) {
        let mut jobs = Vec::new();
        while !self.ended {
            if self.appends.is_empty() || !self.has_room {
                let deadline = (!self.has_room).then(|| Instant::now() + LOOK_AGAIN);
                if !self.mailbox.take(&mut jobs, deadline) {
                    return;
                }
            }
            self.beat.moved();
            jobs.drain(..).for_each(|job| self.sort(job));
            if self.has_room {
                self.gather(&mut jobs);
            }
            self.turn(&mut jobs);
        }
    }

    /// Waits a little for more entries that are likely to arrive. A vote is never delayed.
    fn gather(&mut self, jobs: &mut Vec<LogJob>) {
        let until = Instant::now() + self.gather.timeout();
        while self.holds_entries_only() && self.gather.expects_more(self.entries()) {
            let is_open = self.mailbox.take(jobs, Some(until));
            if !is_open || jobs.is_empty() {
                return;
            }
            jobs.drain(..).for_each(|job| self.sort(job));
        }
    }

    fn holds_entries_only(&self) -> bool {
        let is_entries = |append: &Append| append.hard_state.is_none() && append.log_start.is_none();
        !self.appends.is_empty() && self.appends.iter().all(is_entries)
    }

    fn entries(&self) -> usize {
        self.appends.iter().map(|append| append.entries.len()).sum()
    }

    fn bytes(&self) -> u64 {
        self.appends.iter().flat_map(|append| &append.entries).map(Entry::weight_bytes).sum()
    }

    fn sort(&mut self, job: LogJob) {
        match job {
            LogJob::Append(append) => self.appends.push(append),
            LogJob::Members(members) => self.members = members,
            LogJob::Release(index) => self.wal.release(index),
            // This thread may already have waited for the filler that sent this job, and started a new one.
            LogJob::Filled if self.filler.as_ref().is_some_and(Filler::is_done) => self.take_segment(),
            LogJob::Filled | LogJob::Beat => {}
        }
    }

    fn turn(&mut self, jobs: &mut Vec<LogJob>) {
        if let Some(ticket) = self.appends.last().map(|append| append.ticket) {
            let started = Instant::now();
            match self.write() {
                Ok(has_synced) => {
                    let took = started.elapsed();
                    self.inbox.send(Report::Persisted { ticket, took: has_synced.then_some(took) });
                    let entries = self.entries();
                    self.appends = Vec::new();
                    self.mailbox.take_now(jobs);
                    jobs.drain(..).for_each(|job| self.sort(job));
                    self.gather.synced(entries, self.entries(), took);
                }
                Err(error) => return self.failed(error),
            }
        }
        match self.secure_room() {
            Ok(()) => self.set_room(None),
            Err(error) => self.failed(error),
        }
    }

    /// Waits for the segment that is being filled, if there is one.
    fn take_segment(&mut self) {
        if let Some(filler) = self.filler.take() {
            let is_there = filler.finish();
            self.wal.made(is_there);
            self.filler_failed = !is_there;
        }
    }

    /// Ensures that the WAL has spare space. Normally a background thread fills spare segments. If that thread failed
    /// or the disk was full, this thread tries itself, to get the error.
    fn secure_room(&mut self) -> Result<(), WalError> {
        if !self.has_room || mem::take(&mut self.filler_failed) {
            return self.wal.secure_room();
        }
        if let Some(slot) = self.wal.secure_room_ahead()? {
            self.filler = Some(Filler::start(slot, self.mailbox.clone()));
        }
        Ok(())
    }

    /// Returns false if there was nothing to write, as when the leader has repeated entries.
    fn write(&mut self) -> Result<bool, WalError> {
        let mark = self.appends.iter().rev().find_map(|append| append.committed);
        let records: Vec<Record> =
            self.appends.iter().flat_map(records_of).chain(mark.map(Record::Committed)).collect();
        if !records.is_empty() {
            if self.wal.room() < self.bytes() + MARGIN_BYTES {
                // Otherwise `write` would fill a whole new segment on this thread.
                self.take_segment();
            }
            self.wal.write(&records, &self.members)?;
            self.wal.sync()?;
        }
        Ok(!records.is_empty())
    }

    /// Handles a WAL error. On a full disk, the appends stay queued until there is free space.
    fn failed(&mut self, error: WalError) {
        match error {
            WalError::Full { .. } => self.set_room(Some(error)),
            error => {
                self.ended = true;
                self.inbox.send(Report::Failed(error.to_string()));
            }
        }
    }

    fn set_room(&mut self, lack: Option<WalError>) {
        if lack.is_none() == self.has_room {
            return;
        }
        self.has_room = lack.is_none();
        match lack {
            Some(error) => {
                // Rate-limit the warning, because a nearly full disk can change state often.
                if let Some(left_out) = self.room_told.may(Instant::now()) {
                    log::warn!("{error}; writing then continues by itself{left_out}");
                }
            }
            None => log::debug!("the log has room again"),
        }
        self.inbox.send(Report::LogRoom(self.has_room));
    }
}

fn records_of(append: &Append) -> impl Iterator<Item = Record> + '_ {
    let head = append.hard_state.map(Record::HardState).into_iter();
    let start = append.log_start.map(Record::LogStart);
    head.chain(start).chain(append.entries.iter().cloned().map(Record::Entry))
}
