//! The store thread: calls the `StoreWorker` whenever a job arrives or its deadline passes.

use solder_engine::storage::flush_task::FlushTask;
use solder_engine::storage::store_worker::{StoreJob, StoreWorker};

use super::liveness::ProgressClock;
use super::mailbox::Mailbox;

/// The body of the thread. It ends when its mailbox is closed.
pub(super) fn run(
    mut worker: StoreWorker,
    mailbox: &Mailbox<StoreJob>,
    flush: &Mailbox<FlushTask>,
    progress: &ProgressClock,
) {
    worker.start();

    let mut jobs = Vec::new();
    while mailbox.receive(&mut jobs, worker.deadline()) {
        loop {
            progress.record_progress();
            for job in jobs.drain(..) {
                worker.accept(job);
            }

            let is_busy = worker.step();
            flush.send_all(worker.flush_tasks());
            if !is_busy {
                break;
            }
            mailbox.try_receive(&mut jobs);
        }
    }

    worker.stop();
    flush.send_all(worker.flush_tasks());
}
