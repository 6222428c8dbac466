//! The slow work on the database, which runs beside the store worker so that a slow SD card does
//! not block it. Tasks must run one at a time, in order.
//!
//! `flush_scheduler` decides when to flush, and retries on a full disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use solder_base::types::pause_point;
use solder_mvcc::store::{Backend, DefragmentJob, FlushJob, RecheckJob};

use super::store_worker::StoreJob;
use super::{Host, saved_access};

pub enum FlushTask {
    /// Writes pending changes to the database.
    Pending {
        job: Box<FlushJob>,
        /// Set while requests are waiting for the flush.
        is_urgent: Arc<AtomicBool>,
    },
    Defragment(DefragmentJob),
    Recheck(Box<RecheckJob>),
    SaveAccess,
}

/// Is called between the transactions of a flush, and may leave the disk to the WAL for a while.
/// Its argument tells whether the flush has become urgent.
pub type Pause<'a> = dyn FnMut(&dyn Fn() -> bool) + 'a;

impl FlushTask {
    /// Performs the task, and returns the job that reports its result to the store worker.
    pub fn run(
        self,
        backend: &dyn Backend,
        host: &dyn Host,
        pause: &mut Pause<'_>,
    ) -> Option<StoreJob> {
        match self {
            FlushTask::Pending { job, is_urgent } => {
                let mut pause = || pause(&|| is_urgent.load(Ordering::Relaxed));
                Some(flush(*job, backend, host, &mut pause))
            }
            FlushTask::Defragment(job) => Some(StoreJob::DefragmentDone(job.run(backend))),
            FlushTask::Recheck(job) => {
                Some(StoreJob::RecheckDone(job.run(&|database| host.entries_after(database))))
            }
            FlushTask::SaveAccess => {
                saved_access::save(host.access_file());
                None
            }
        }
    }
}

fn flush(
    job: FlushJob,
    backend: &dyn Backend,
    host: &dyn Host,
    pause: &mut dyn FnMut(),
) -> StoreJob {
    let started = host.now();
    pause_point("flush");
    let result = job.run_with_pauses(backend, pause);

    if job.ends_within_command() {
        // Tests can hold the process here, with only a part of a large command flushed.
        pause_point("within a command");
    }

    // The job shares its layer of changes with the store, which must be the last to drop it.
    drop(job);
    StoreJob::FlushDone { result, took: host.now() - started }
}
