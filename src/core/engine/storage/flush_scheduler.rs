//! Decides when to flush. It belongs to the store worker, and queues a `FlushTask`.
//!
//! *Pending changes* are applied in memory but not in the database yet. Infrequent flushes reduce
//! SD card wear. A flush also competes with the WAL's syncs, which clients wait for, so it pauses
//! regularly. The scheduler gives up these savings as the changes approach `pending_bytes_max`:
//!
//! | Pending   | Effect                                                              |
//! |-----------|---------------------------------------------------------------------|
//! | below 1/2 | a flush is due after `interval`, or on request, as with `flush_all` |
//! | 1/2       | the store asks for a flush, and there is no pause between flushes   |
//! | 3/4       | new writes are slowed down (`throttle_delay`)                       |
//! | 7/8       | the flush is *urgent*, and no longer pauses                         |
//!
//! A few *bulk writes* would take the pending changes from 1/2 to the limit. So they make the flush
//! urgent at 1/2 already, and the engine holds them back before they reach 3/4.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use solder_base::types::{Entry, Index, Payload};
use solder_mvcc::store::{
    DefragmentReport, Defragmented, FlushReport, RecheckJob, Store, StoreError,
};

use super::flush_task::FlushTask;

/// The longest pause within a flush, and between flushes.
pub const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The retry delay after a flush fails on a full disk. It doubles with each failure, up to the
/// maximum.
const BACK_OFF_MIN: Duration = Duration::from_millis(250);
const BACK_OFF_MAX: Duration = Duration::from_secs(5);

/// The retry delay when pending changes cannot be flushed because this board's WAL has not synced
/// them yet.
const UNSYNCED_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The longest delay that write throttling adds to a change.
const THROTTLE_MAX: Duration = Duration::from_millis(100);

/// A command of this size or more is a bulk write.
pub const BULK_WRITE_BYTES: usize = 32 << 10;

/// How a flush has ended, unless the store has failed.
pub(super) enum FlushOutcome {
    Written,
    /// The disk or the database's map is full. The scheduler retries the flush.
    NoSpace,
}

/// Decides when to flush.
pub(super) struct FlushScheduler {
    /// The tasks that the caller has yet to take.
    pub(super) tasks: Vec<FlushTask>,
    interval: Duration,
    pending_bytes_max: u64,
    /// When the running job started.
    running_since: Option<Instant>,
    /// Since when changes have been pending.
    pending_since: Option<Instant>,
    /// The earliest next attempt, after there was nothing to write or the disk was full.
    retry_at: Option<Instant>,
    /// The end of the pause after a flush, which frees the disk for other writers. Ignored if many
    /// changes are pending.
    paused_until: Option<Instant>,
    /// The retry delay if the next flush fails on a full disk.
    back_off: Duration,
    /// Whether to keep flushing until no changes are pending.
    flush_all: bool,
    /// A flush is due until the database has this entry.
    flush_through: Index,
    /// Whether a bulk write was applied since the last flush ended.
    has_bulk_write: bool,
    /// How long the last flush has taken.
    last_duration: Duration,
    /// Shared with the running flush.
    is_urgent: Arc<AtomicBool>,
}

impl FlushScheduler {
    pub(super) fn new(interval: Duration, pending_bytes_max: u64) -> Self {
        Self {
            tasks: Vec::new(),
            interval,
            pending_bytes_max,
            running_since: None,
            pending_since: None,
            retry_at: None,
            paused_until: None,
            back_off: BACK_OFF_MIN,
            flush_all: false,
            flush_through: Index(0),
            has_bulk_write: false,
            last_duration: Duration::ZERO,
            is_urgent: Arc::default(),
        }
    }

    /// Starts a flush if one is due and possible.
    ///
    /// `durable` is the last index that the WAL has synced. Later entries must not be flushed.
    pub(super) fn start(&mut self, store: &mut Store, durable: Index, now: Instant) {
        if !has_pending(store) {
            self.pending_since = None;
        } else if self.pending_since.is_none() {
            self.pending_since = Some(now);
        }
        self.is_urgent.store(self.is_blocking_requests(store), Ordering::Relaxed);

        if self.is_running() {
            return;
        }
        let is_delayed = self.earliest_start(store).is_some_and(|earliest| now < earliest);
        if is_delayed || !self.is_due(store, now) {
            return;
        }

        self.clear_delays();
        let Some(job) = store.start_flush(durable) else {
            self.retry_at = Some(now + UNSYNCED_RETRY_DELAY);
            return;
        };

        self.running_since = Some(now);
        let task = FlushTask::Pending { job: Box::new(job), is_urgent: self.is_urgent.clone() };
        self.tasks.push(task);
    }

    fn is_due(&self, store: &Store, now: Instant) -> bool {
        let interval_elapsed = self.pending_since.is_some_and(|since| now >= since + self.interval);
        let is_requested = self.flush_all || store.flushed().index < self.flush_through;
        store.flush_due() || interval_elapsed || (is_requested && has_pending(store))
    }

    /// The earliest time at which a flush may start. `None` means immediately.
    fn earliest_start(&self, store: &Store) -> Option<Instant> {
        let can_afford_pause = store.pending_bytes() < self.pending_bytes_max / 2;
        if can_afford_pause { self.retry_at.max(self.paused_until) } else { self.retry_at }
    }

    /// Returns whether requests are blocked on the flush, or soon will be.
    fn is_blocking_requests(&self, store: &Store) -> bool {
        let max_bytes = self.pending_bytes_max;
        let urgent_bytes = if self.has_bulk_write { max_bytes / 2 } else { max_bytes / 8 * 7 };
        let is_nearly_full = store.pending_bytes() >= urgent_bytes;
        self.flush_all || store.partly_applied().is_some() || is_nearly_full
    }

    /// When the next flush may be due, if nothing else happens until then.
    pub(super) fn next_check(&self, store: &Store, now: Instant) -> Option<Instant> {
        if self.is_running() {
            return None;
        }

        let due_at =
            if self.is_due(store, now) { now } else { self.pending_since? + self.interval };
        match self.earliest_start(store) {
            Some(earliest) => Some(due_at.max(earliest)),
            None => Some(due_at),
        }
    }

    pub(super) fn on_flush_done(
        &mut self,
        store: &mut Store,
        result: Result<FlushReport, StoreError>,
        took: Duration,
        now: Instant,
    ) -> Result<FlushOutcome, StoreError> {
        self.running_since = None;

        match store.finish_flush(result) {
            Ok(()) => {
                self.schedule_next(store, took, now);
                Ok(FlushOutcome::Written)
            }
            Err(StoreError::Full { what }) => {
                if !self.is_disk_full() {
                    log::warn!(
                        "{what}. Reads continue, and writes continue while there is enough memory"
                    );
                }
                self.schedule_retry(now);
                Ok(FlushOutcome::NoSpace)
            }
            Err(error) => Err(error),
        }
    }

    /// Schedules the flush that follows a successful flush.
    fn schedule_next(&mut self, store: &Store, took: Duration, now: Instant) {
        self.last_duration = took;
        self.has_bulk_write = false;
        self.back_off = BACK_OFF_MIN;

        if has_pending(store) {
            self.pending_since = Some(now);
        } else {
            self.pending_since = None;
            self.flush_all = false;
        }

        let pause = took.min(PAUSE_MAX);
        self.paused_until = if self.is_blocking_requests(store) { None } else { Some(now + pause) };
    }

    fn schedule_retry(&mut self, now: Instant) {
        self.retry_at = Some(now + self.back_off);
        self.back_off = (self.back_off * 2).min(BACK_OFF_MAX);
    }

    /// Returns whether a flush, a defragmentation or a recheck is running.
    pub(super) fn is_running(&self) -> bool {
        self.running_since.is_some()
    }

    /// Returns whether the last flush failed because the disk was full.
    pub(super) fn is_disk_full(&self) -> bool {
        self.back_off > BACK_OFF_MIN
    }

    pub(super) fn on_applied(&mut self, entry: &Entry) {
        self.has_bulk_write |= is_bulk_write(entry);
    }

    /// Makes all pending changes due immediately.
    pub(super) fn flush_all(&mut self) {
        self.flush_all = true;
        self.clear_delays();
    }

    /// Makes the changes up to `index` due. Unlike `flush_all`, this ends under a steady load.
    pub(super) fn flush_through(&mut self, index: Index) {
        self.flush_through = self.flush_through.max(index);
    }

    /// Forgets a failed flush, whose changes a copy of another member's store replaces.
    pub(super) fn cancel_retry(&mut self) {
        self.back_off = BACK_OFF_MIN;
        self.clear_delays();
    }

    fn clear_delays(&mut self) {
        self.retry_at = None;
        self.paused_until = None;
    }

    /// How long to pause before applying more changes. `bytes_before` is the pending size before
    /// the latest batch.
    pub(super) fn throttle_delay(
        &self,
        store: &Store,
        bytes_before: u64,
        now: Instant,
    ) -> Option<Duration> {
        let running_since = self.running_since?;

        // Use the running flush's duration if it is longer. The first flush has no predecessor, and
        // larger values take longer.
        let flush_duration = self.last_duration.max(now.saturating_duration_since(running_since));

        let pending_bytes = store.pending_bytes();
        let added_bytes = pending_bytes.saturating_sub(bytes_before);
        throttle_delay(flush_duration, self.pending_bytes_max, pending_bytes, added_bytes)
    }

    /// Starts a defragmentation. Returns false if another job is running or the store is unusable,
    /// as it is while it receives a copy from another member.
    pub(super) fn start_defragment(&mut self, store: &mut Store, now: Instant) -> bool {
        if self.is_running() {
            return false;
        }
        let Some(job) = store.start_defragment() else { return false };

        self.running_since = Some(now);
        self.tasks.push(FlushTask::Defragment(job));
        true
    }

    pub(super) fn defragment_done(
        &mut self,
        store: &mut Store,
        result: Result<DefragmentReport, StoreError>,
    ) -> Result<Defragmented, StoreError> {
        self.running_since = None;
        store.finish_defragment(result)
    }

    pub(super) fn start_recheck(&mut self, job: RecheckJob, now: Instant) {
        self.running_since = Some(now);
        self.tasks.push(FlushTask::Recheck(Box::new(job)));
    }

    pub(super) fn recheck_done(&mut self) {
        self.running_since = None;
    }

    /// Lets a running flush finish without pauses, because a shutdown waits for it.
    pub(super) fn hurry(&self) {
        self.is_urgent.store(true, Ordering::Relaxed);
    }
}

pub(crate) fn is_bulk_write(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command { data, .. } if data.len() >= BULK_WRITE_BYTES)
}

/// Returns false if bulk writes of `added_bytes` should wait for a flush, because they would cause
/// throttling. Below half of the limit, there is no flush to wait for.
pub fn has_space_for_bulk_write(max_bytes: u64, pending_bytes: u64, added_bytes: u64) -> bool {
    pending_bytes < max_bytes / 2 || pending_bytes + added_bytes < max_bytes / 4 * 3
}

/// Throttles writes once pending changes reach three quarters of their limit. The delay grows as
/// the limit gets closer. The last quarter then lasts about as long as a flush takes, so no change
/// has to wait for a whole flush.
fn throttle_delay(
    flush_duration: Duration,
    max_bytes: u64,
    pending_bytes: u64,
    added_bytes: u64,
) -> Option<Duration> {
    let last_quarter_bytes = (max_bytes / 4).max(1);
    let used_bytes = pending_bytes.checked_sub(max_bytes - last_quarter_bytes)?;
    let fraction = |bytes: u64| bytes.min(last_quarter_bytes) as f64 / last_quarter_bytes as f64;

    // A batch that takes 1% of the last quarter should wait for 1% of a flush on average.
    // `fraction(used_bytes)` ramps the delay up from zero. It averages one half, hence the
    // factor 2.
    let share_of_flush = 2.0 * fraction(used_bytes) * fraction(added_bytes);
    Some(flush_duration.mul_f64(share_of_flush).min(THROTTLE_MAX))
}

/// Returns whether there is anything to flush. There is not while the store receives a copy from
/// another member.
fn has_pending(store: &Store) -> bool {
    store.receive_mark().is_none() && store.has_pending()
}

#[cfg(test)]
mod tests {
    use solder_base::types::{
        ClusterId, Command, EntryId, Membership, NodeId, ProposalId, PutRequest,
    };
    use solder_mvcc::store::Options;
    use test_support::store::{SimBackend, StoreExt as _};

    use super::*;

    /// There is no earlier flush to estimate the duration from.
    #[test]
    fn the_first_flush_slows_changes_down() {
        const MAX: u64 = 1 << 20;
        let options = Options { pending_bytes_max: MAX, ..Options::default() };
        let mut store =
            Store::open(Arc::new(SimBackend::new()), options).expect("a fresh database");
        store.init(ClusterId(1), Membership::from_voters([NodeId(1)])).expect("free space");

        let value = vec![0; MAX as usize / 16 * 15].into();
        let put = Command::Put(PutRequest { key: "k".into(), value, ..PutRequest::default() });
        let payload = Payload::Command { id: ProposalId::default(), data: put.encode() };
        store.apply_fully(&Entry { id: EntryId::new(1, 1), payload }).expect("applied");

        let interval = Duration::from_secs(1);
        let mut scheduler = FlushScheduler::new(interval, MAX);
        let started = Instant::now();
        assert_eq!(scheduler.throttle_delay(&store, 0, started), None, "there is no flush");

        scheduler.start(&mut store, Index(1), started);
        assert_eq!(scheduler.throttle_delay(&store, 0, started), Some(Duration::ZERO));

        let later = started + Duration::from_secs(1);
        assert!(scheduler.throttle_delay(&store, 0, later) > Some(Duration::ZERO));
    }

    #[test]
    fn a_bulk_write_waits_only_for_a_flush_that_is_due() {
        const MIB: u64 = 1 << 20;
        let has_space = |pending, added| has_space_for_bulk_write(8 * MIB, pending, added);

        assert!(has_space(4 * MIB, MIB));
        assert!(!has_space(5 * MIB, MIB));
        assert!(has_space(3 * MIB, 20 * MIB));
    }

    #[test]
    fn the_last_quarter_of_the_limit_lasts_as_long_as_a_flush() {
        const MAX: u64 = 8 << 20;
        const THRESHOLD: u64 = MAX / 4 * 3;
        const BATCH: u64 = 8 << 10;
        let flush = Duration::from_secs(2);
        let delay_at = |pending| throttle_delay(flush, MAX, pending, BATCH);

        let delays: Vec<Duration> =
            (THRESHOLD..MAX).step_by(BATCH as usize).filter_map(delay_at).collect();
        let total: Duration = delays.iter().sum();

        assert_eq!(delay_at(THRESHOLD - 1), None);
        assert!(delays.is_sorted(), "{delays:?}");
        assert!((1900..=2100).contains(&total.as_millis()), "{total:?}");

        // One large change does not wait for long either.
        assert_eq!(throttle_delay(flush, MAX, MAX, MAX), Some(THROTTLE_MAX));
    }
}
