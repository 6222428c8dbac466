//! The flush thread: runs one `FlushTask` at a time, at a low priority.

use std::thread;
use std::time::{Duration, Instant};

use solder_base::system;
use solder_engine::storage::Host;
use solder_engine::storage::flush_scheduler::PAUSE_MAX;
use solder_engine::storage::flush_task::FlushTask;
use solder_engine::storage::store_worker::StoreJob;
use solder_mvcc::store::Backend;

use super::mailbox::Mailbox;
use super::write_timer::WriteTimer;

/// How often a pausing thread checks whether its work has become urgent.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Each step gets the time for a write of this size. Steps are usually far smaller, but their pages
/// are scattered, and this thread has a low priority.
const STEP_BYTES: u64 = 5 << 20;

/// The body of the thread. It ends when its mailbox is closed.
pub(super) fn run(
    backend: &dyn Backend,
    host: &dyn Host,
    mailbox: &Mailbox<FlushTask>,
    store: &Mailbox<StoreJob>,
    timer: &WriteTimer,
) {
    system::lower_priority();

    let mut tasks = Vec::new();
    while mailbox.receive(&mut tasks, None) {
        for task in tasks.drain(..) {
            if let Some(bytes) = first_write_bytes(&task, backend) {
                timer.start(bytes);
            }

            let mut work_started = Instant::now();
            let done = task.run(backend, host, &mut |is_urgent| {
                timer.stop();
                yield_disk(work_started, is_urgent);
                work_started = Instant::now();
                timer.start(STEP_BYTES);
            });

            timer.stop();
            if let Some(done) = done {
                store.send(done);
            }
        }
    }
}

/// How much a task may write before its first pause. `None`: it may read for any time.
fn first_write_bytes(task: &FlushTask, backend: &dyn Backend) -> Option<u64> {
    match task {
        FlushTask::Pending { .. } | FlushTask::SaveAccess => Some(STEP_BYTES),
        // LMDB writes the whole copy in one call. If the database is unreadable, the job says so.
        FlushTask::Defragment(_) => {
            Some(STEP_BYTES + backend.usage().map_or(0, |usage| usage.used_bytes))
        }
        FlushTask::Recheck(_) => None,
    }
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
