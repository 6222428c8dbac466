//! The WAL thread: calls the `WalWorker` whenever a job arrives or its deadline passes.

use std::sync::Arc;
use std::time::Instant;

use solder_engine::storage::wal_worker::{WalJob, WalWorker};
use solder_wal::Disk;

use super::liveness::ProgressClock;
use super::mailbox::Mailbox;
use super::segment_filler::FillerThreads;
use super::write_timer::WriteTimer;

/// The body of the WAL thread, boxed so that it does not depend on the `Disk` type. It ends when
/// its mailbox is closed, or the WAL has failed.
pub(crate) type WalRunner = Box<dyn FnOnce(Arc<Mailbox<WalJob>>, ProgressClock, WriteTimer) + Send>;

pub fn wal_runner<D: Disk + Send + 'static>(mut worker: WalWorker<D>) -> WalRunner {
    Box::new(move |mailbox, progress, timer| {
        let mut filler = FillerThreads::new(mailbox.clone());
        let mut jobs = Vec::new();

        while !worker.has_failed() {
            if !worker.is_ready() && !mailbox.receive(&mut jobs, worker.deadline()) {
                return;
            }
            progress.record_progress();
            accept_all(&mut worker, &mut jobs);
            wait_for_more_entries(&mut worker, &mailbox, &mut jobs);

            timer.start(worker.queued_bytes());
            worker.write(&mut filler);
            worker.sync();
            mailbox.try_receive(&mut jobs);
            accept_all(&mut worker, &mut jobs);
            worker.maintain(&mut filler);
            timer.stop();
        }
    })
}

fn accept_all<D: Disk>(worker: &mut WalWorker<D>, jobs: &mut Vec<WalJob>) {
    for job in jobs.drain(..) {
        worker.accept(job);
    }
}

fn wait_for_more_entries<D: Disk>(
    worker: &mut WalWorker<D>,
    mailbox: &Mailbox<WalJob>,
    jobs: &mut Vec<WalJob>,
) {
    let Some(delay) = worker.batch_delay() else { return };

    let deadline = Instant::now() + delay;
    while worker.batch_delay().is_some()
        && mailbox.receive(jobs, Some(deadline))
        && !jobs.is_empty()
    {
        accept_all(worker, jobs);
    }
}
