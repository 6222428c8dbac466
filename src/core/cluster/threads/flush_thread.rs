//! Writes applied changes to the database, so that a slow SD card does not block the store thread.
//! This thread also runs defragmentation and rechecks. It runs one task at a time.
//!
//! `flush_scheduler` decides when to flush, and retries on a full disk.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use solder_base::system;
use solder_base::types::pause_point;
use solder_mvcc::store::{Backend, DefragmentJob, FlushJob, RecheckJob};
use solder_replica::snapshot::entries_after;

use super::mailbox::Mailbox;
use super::saved_access;
use super::store_thread::StoreJob;
use super::write_timer::WriteTimer;
use crate::board::record::RememberedFile;

/// The longest pause in `yield_disk`, and the longest pause between flushes.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How often a pausing thread checks whether its work has become urgent.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Each step gets the time for a write of this size. Steps are usually far smaller, but their pages
/// are scattered, and this thread has a low priority.
const STEP_BYTES: u64 = 5 << 20;

/// Work for the flush thread.
pub(crate) enum FlushTask {
    Pending {
        job: Box<FlushJob>,
        /// Set while requests are waiting for the flush.
        is_urgent: Arc<AtomicBool>,
    },
    Defragment(DefragmentJob),
    Recheck {
        job: Box<RecheckJob>,
        wal_dir: PathBuf,
    },
    SaveAccess(Arc<RememberedFile>),
}

/// The body of the thread. It ends when its mailbox is closed.
pub(crate) fn run(
    backend: &dyn Backend,
    mailbox: &Mailbox<FlushTask>,
    store: &Mailbox<StoreJob>,
    timer: &WriteTimer,
) {
    system::lower_priority();

    let mut tasks = Vec::new();
    while mailbox.receive(&mut tasks, None) {
        for task in tasks.drain(..) {
            let done = match task {
                FlushTask::Pending { job, is_urgent } => {
                    run_flush(*job, backend, &is_urgent, timer)
                }
                FlushTask::Defragment(job) => run_defragment(&job, backend, timer),
                FlushTask::Recheck { job, wal_dir } => {
                    StoreJob::RecheckDone(job.run(&|database| entries_after(&wal_dir, database)))
                }
                FlushTask::SaveAccess(file) => {
                    timer.start(STEP_BYTES);
                    saved_access::save(&file);
                    timer.stop();
                    continue;
                }
            };
            store.send(done);
        }
    }
}

/// Writes pending changes to the database, and returns the result for the store thread.
fn run_flush(
    job: FlushJob,
    backend: &dyn Backend,
    is_urgent: &AtomicBool,
    timer: &WriteTimer,
) -> StoreJob {
    let started = Instant::now();
    let mut work_started = started;
    let mut pause = || {
        timer.stop();
        yield_disk(work_started, || is_urgent.load(Ordering::Relaxed));
        work_started = Instant::now();
        timer.start(STEP_BYTES);
    };

    timer.start(STEP_BYTES);
    pause_point("flush");
    let result = job.run_with_pauses(backend, &mut pause);
    timer.stop();

    if job.ends_within_command() {
        // Tests can hold the process here, with only a part of a large command flushed.
        pause_point("within a command");
    }

    // The job shares its layer of changes with the store, which must be the last to drop it.
    drop(job);
    StoreJob::FlushDone { result, took: started.elapsed() }
}

/// LMDB writes the whole copy in one call, so it is timed as one large write.
fn run_defragment(job: &DefragmentJob, backend: &dyn Backend, timer: &WriteTimer) -> StoreJob {
    // If the database is unreadable, the job reports that.
    let copy_bytes = backend.usage().map_or(0, |usage| usage.used_bytes);
    timer.start(STEP_BYTES + copy_bytes);
    let result = job.run(backend);
    timer.stop();
    StoreJob::DefragmentDone(result)
}

/// Pauses for as long as the work since `work_started` has taken, or until `is_urgent` returns
/// true. This leaves the disk free for the WAL half of the time.
pub(super) fn yield_disk(work_started: Instant, is_urgent: impl Fn() -> bool) {
    let until = Instant::now() + work_started.elapsed().min(PAUSE_MAX);
    while !is_urgent() {
        let remaining = until.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            break;
        }
        thread::sleep(remaining.min(POLL_INTERVAL));
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_pause_ends_when_requests_wait() {
        let work_started =
            Instant::now().checked_sub(PAUSE_MAX).expect("the uptime exceeds one pause");
        let checks = Cell::new(0);

        yield_disk(work_started, || {
            checks.set(checks.get() + 1);
            checks.get() == 3
        });

        assert_eq!(checks.get(), 3);
    }
}
