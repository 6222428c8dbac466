//! Flushes pending changes to the database. The store thread decides when to flush
//! (`FlushScheduler`). A separate thread does the writing, so a slow SD card does not block the
//! store thread.
//!
//! The flush thread also runs defragmentation. No flush happens during that time.
//!
//! *Pending changes* are applied in memory but not in the database yet, and are limited to
//! `pending_bytes_max`. A flush is due when the store asks for one (at half of the limit, for
//! example), when changes have waited for `interval`, or after `flush_all`. A flush pauses
//! regularly to leave the disk to the WAL, unless it is urgent. Near the limit, `throttle_delay`
//! slows down new writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use solder_base::system;
use solder_base::types::{Index, pause_point};
use solder_core::store::{
    Backend, DefragmentJob, DefragmentReport, Defragmented, FlushJob, FlushReport, Store,
    StoreError,
};

use super::mailbox::Mailbox;
use super::store_thread::StoreJob;

/// The retry delay after a flush fails on a full disk. It doubles with each failure, up to the
/// maximum.
const BACK_OFF_MIN: Duration = Duration::from_millis(250);
const BACK_OFF_MAX: Duration = Duration::from_secs(5);

/// The retry delay when pending changes cannot be flushed because this board's WAL has not synced
/// them yet.
const UNSYNCED_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The longest pause in `yield_disk`, and the longest pause between flushes.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How often a pausing thread checks whether its work has become urgent.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The longest delay that write throttling adds to a change.
const THROTTLE_MAX: Duration = Duration::from_millis(100);

/// Work for the flush thread.
pub(crate) enum FlushTask {
    /// Flushes pending changes. The flag is set while the flush is urgent because requests are
    /// waiting for it.
    Pending(Box<FlushJob>, Arc<AtomicBool>),
    Defragment(DefragmentJob),
}

/// The body of the thread. It ends when its mailbox is closed.
pub(crate) fn run(backend: &dyn Backend, mailbox: &Mailbox<FlushTask>, store: &Mailbox<StoreJob>) {
    system::lower_priority();
    let mut jobs = Vec::new();
    while mailbox.receive(&mut jobs, None) {
        for job in jobs.drain(..) {
            let started = Instant::now();
            let done = match job {
                FlushTask::Pending(job, is_urgent) => {
                    let mut work_started = started;
                    let result = job.run_with_pauses(backend, &mut || {
                        yield_disk(work_started, || is_urgent.load(Ordering::Relaxed));
                        work_started = Instant::now();
                    });
                    if job.ends_within_command() {
                        pause_point("within a command");
                    }
                    // The store shares this layer and must be the last to drop it.
                    drop(job);
                    StoreJob::FlushDone { result, took: started.elapsed() }
                }
                FlushTask::Defragment(job) => StoreJob::DefragmentDone(job.run(backend)),
            };
            store.send(done);
        }
    }
}

/// Pauses for as long as the work since `work_started` has taken, or until `is_urgent` returns
/// true. This leaves the disk free for the WAL half of the time.
pub(super) fn yield_disk(work_started: Instant, is_urgent: impl Fn() -> bool) {
    let until = Instant::now() + work_started.elapsed().min(PAUSE_MAX);
    while !is_urgent()
        && let left = until.saturating_duration_since(Instant::now())
        && !left.is_zero()
    {
        thread::sleep(left.min(POLL_INTERVAL));
    }
}

/// Decides when to flush.
pub(super) struct FlushScheduler {
    mailbox: Arc<Mailbox<FlushTask>>,
    interval: Duration,
    pending_bytes_max: u64,
    /// When the running job started.
    running_since: Option<Instant>,
    /// Since when changes have been pending.
    pending_since: Option<Instant>,
    /// The earliest next attempt, after there was nothing to write or the disk was full.
    not_before: Option<Instant>,
    /// The end of the pause after a flush, which frees the disk for other writers. Ignored if many
    /// changes are pending.
    paused_until: Option<Instant>,
    back_off: Duration,
    flush_all: bool,
    /// How long the last flush has taken.
    last_duration: Duration,
    /// Shared with the running flush.
    is_urgent: Arc<AtomicBool>,
}

impl FlushScheduler {
    pub(super) fn new(
        mailbox: Arc<Mailbox<FlushTask>>,
        interval: Duration,
        pending_bytes_max: u64,
    ) -> Self {
        Self {
            mailbox,
            interval,
            pending_bytes_max,
            running_since: None,
            pending_since: None,
            not_before: None,
            paused_until: None,
            back_off: BACK_OFF_MIN,
            flush_all: false,
            last_duration: Duration::ZERO,
            is_urgent: Arc::default(),
        }
    }

    /// Returns whether a flush or a defragmentation is running.
    pub(super) fn is_running(&self) -> bool {
        self.running_since.is_some()
    }

    /// Returns whether the last flush failed because the disk was full.
    pub(super) fn is_disk_full(&self) -> bool {
        self.back_off > BACK_OFF_MIN
    }

    /// Makes all pending changes due immediately.
    pub(super) fn flush_all(&mut self) {
        self.flush_all = true;
        (self.not_before, self.paused_until) = (None, None);
    }

    /// Stops the flush thread. A running flush finishes without pauses, because shutdown waits for
    /// it.
    pub(crate) fn close(&self) {
        self.is_urgent.store(true, Ordering::Relaxed);
        self.mailbox.close();
    }

    /// Starts a flush if one is due and possible.
    ///
    /// `durable` is the last index that the WAL has synced. Later entries must not be flushed.
    pub(super) fn start(&mut self, store: &mut Store, durable: Index, now: Instant) {
        self.pending_since = has_pending(store).then(|| self.pending_since.unwrap_or(now));
        self.is_urgent.store(self.is_urgent(store), Ordering::Relaxed);
        if self.is_running()
            || self.starts_at(store).is_some_and(|at| now < at)
            || !self.is_due(store, now)
        {
            return;
        }
        (self.not_before, self.paused_until) = (None, None);
        match store.start_flush(durable) {
            Some(job) => {
                self.running_since = Some(now);
                self.mailbox.send(FlushTask::Pending(Box::new(job), self.is_urgent.clone()));
            }
            None => self.not_before = Some(now + UNSYNCED_RETRY_DELAY),
        }
    }

    /// Starts a defragmentation. Returns false if another job is running or the store is
    /// incomplete.
    pub(crate) fn start_defragment(&mut self, store: &mut Store) -> bool {
        if self.is_running() {
            return false;
        }
        let job = store.start_defragment();
        self.running_since = job.is_some().then(Instant::now);
        job.into_iter().for_each(|job| self.mailbox.send(FlushTask::Defragment(job)));
        self.is_running()
    }

    pub(super) fn defragment_done(
        &mut self,
        store: &mut Store,
        result: Result<DefragmentReport, StoreError>,
    ) -> Result<Defragmented, StoreError> {
        self.running_since = None;
        store.finish_defragment(result)
    }

    /// The earliest time at which a flush may start. `None` means immediately.
    fn starts_at(&self, store: &Store) -> Option<Instant> {
        let paused =
            self.paused_until.filter(|_| store.pending_bytes() < self.pending_bytes_max / 2);
        self.not_before.max(paused)
    }

    /// Returns whether requests are blocked on the flush, or soon will be.
    fn is_urgent(&self, store: &Store) -> bool {
        self.flush_all
            || store.partly_applied().is_some()
            || store.pending_bytes() >= self.pending_bytes_max / 8 * 7
    }

    /// How long to pause before applying more changes. `bytes_before` is the pending size before
    /// the latest batch.
    pub(super) fn throttle_delay(
        &self,
        store: &Store,
        bytes_before: u64,
        now: Instant,
    ) -> Option<Duration> {
        let pending = store.pending_bytes();
        let added = pending.saturating_sub(bytes_before);
        // Use the running flush's duration if it is longer. The first flush has no predecessor, and
        // larger values take longer.
        let flush = self.last_duration.max(now.saturating_duration_since(self.running_since?));
        throttle_delay(flush, self.pending_bytes_max, pending, added)
    }

    fn is_due(&self, store: &Store, now: Instant) -> bool {
        let waited = self.pending_since.is_some_and(|since| now >= since + self.interval);
        store.flush_due() || waited || (self.flush_all && has_pending(store))
    }

    /// When the next flush may be due, if nothing else happens until then.
    pub(super) fn next_check(&self, store: &Store, now: Instant) -> Option<Instant> {
        if self.is_running() {
            return None;
        }
        let by_time = self.pending_since.map(|since| since + self.interval);
        let at = if self.is_due(store, now) { Some(now) } else { by_time };
        at.map(|at| self.starts_at(store).map_or(at, |starts_at| at.max(starts_at)))
    }

    /// Handles the result of a flush. Returns true on success, or false if the disk was full and
    /// the flush will be retried.
    pub(crate) fn on_flush_done(
        &mut self,
        store: &mut Store,
        result: Result<FlushReport, StoreError>,
        took: Duration,
        now: Instant,
    ) -> Result<bool, StoreError> {
        self.running_since = None;
        match store.finish_flush(result) {
            Ok(()) => {
                self.last_duration = took;
                self.back_off = BACK_OFF_MIN;
                self.flush_all &= has_pending(store);
                self.pending_since = has_pending(store).then_some(now);
                self.paused_until = (!self.is_urgent(store)).then(|| now + took.min(PAUSE_MAX));
                Ok(true)
            }
            Err(StoreError::Full { what }) => {
                if !self.is_disk_full() {
                    log::warn!(
                        "{what}. Reads continue, and writes continue while there is enough memory"
                    );
                }
                self.not_before = Some(now + self.back_off);
                self.back_off = (self.back_off * 2).min(BACK_OFF_MAX);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

/// Throttles writes once pending changes reach three quarters of their limit. The delay grows as
/// the limit gets closer. The last quarter then lasts about as long as a flush takes, so no change
/// has to wait for a whole flush.
fn throttle_delay(
    flush: Duration,
    max_bytes: u64,
    pending_bytes: u64,
    added_bytes: u64,
) -> Option<Duration> {
    let last_quarter_bytes = (max_bytes / 4).max(1);
    let used_bytes = pending_bytes.checked_sub(max_bytes - last_quarter_bytes)?;
    let fraction = |bytes: u64| bytes.min(last_quarter_bytes) as f64 / last_quarter_bytes as f64;
    // The factor 2 compensates for `fraction(used_bytes)`, which averages one half.
    Some(flush.mul_f64(2.0 * fraction(used_bytes) * fraction(added_bytes)).min(THROTTLE_MAX))
}

/// Returns whether there is anything to flush. There is not while the store receives a copy from
/// another member.
fn has_pending(store: &Store) -> bool {
    store.receive_mark().is_none() && store.has_pending()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use solder_base::types::{
        ClusterId, Command, Entry, EntryId, Membership, NodeId, Payload, ProposalId, PutRequest,
    };
    use solder_core::store::{Options, SimBackend};

    use super::*;

    #[test]
    fn a_pause_ends_when_requests_wait() {
        let work_started =
            Instant::now().checked_sub(PAUSE_MAX).expect("the machine runs for longer");
        let looks = Cell::new(0);
        yield_disk(work_started, || {
            looks.set(looks.get() + 1);
            looks.get() == 3
        });
        assert_eq!(looks.get(), 3);
    }

    /// There is no earlier flush to estimate the duration from.
    #[test]
    fn the_first_flush_slows_changes_down() {
        const MAX: u64 = 1 << 20;
        let options = Options { pending_bytes_max: MAX, ..Options::default() };
        let mut store =
            Store::open(Arc::new(SimBackend::new()), options).expect("a fresh database");
        store.init(ClusterId(1), Membership::from_voters([NodeId(1)])).expect("room");
        let value = vec![0; MAX as usize / 16 * 15].into();
        let put = Command::Put(PutRequest { key: "k".into(), value, ..PutRequest::default() });
        let payload = Payload::Command { id: ProposalId::default(), data: put.encode() };
        store.apply_fully(&Entry { id: EntryId::new(1, 1), payload }).expect("applied");

        let mut plan = FlushScheduler::new(Arc::new(Mailbox::new()), Duration::from_secs(1), MAX);
        let work_started = Instant::now();
        assert_eq!(plan.throttle_delay(&store, 0, work_started), None, "there is no flush");
        plan.start(&mut store, Index(1), work_started);
        assert_eq!(plan.throttle_delay(&store, 0, work_started), Some(Duration::ZERO));
        assert!(
            plan.throttle_delay(&store, 0, work_started + Duration::from_secs(1))
                > Some(Duration::ZERO)
        );
    }

    #[test]
    fn the_last_quarter_of_room_lasts_as_long_as_a_flush() {
        const MAX: u64 = 8 << 20;
        const BATCH: u64 = 8 << 10;
        let flush = Duration::from_secs(2);
        let at = |pending| throttle_delay(flush, MAX, pending, BATCH);
        assert_eq!(at(MAX / 4 * 3 - 1), None);
        let waits: Vec<Duration> =
            (MAX / 4 * 3..MAX).step_by(BATCH as usize).filter_map(at).collect();
        assert!(waits.is_sorted(), "{waits:?}");
        let sum: Duration = waits.iter().sum();
        assert!((1900..=2100).contains(&sum.as_millis()), "{sum:?}");
        // One large change does not wait for long either.
        assert_eq!(throttle_delay(flush, MAX, MAX, MAX), Some(THROTTLE_MAX));
    }
}
