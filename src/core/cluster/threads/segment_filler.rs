//! Prefills the next WAL segment on a short-lived background thread, while the WAL continues to be
//! written.
//!
//! A *segment* is one file of the WAL. It is filled with zeros before its first use, which is slow
//! on an SD card. Doing that ahead of time, with pauses, keeps appends from waiting for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use solder_base::system;
use solder_wal::PendingSegment;

use super::flush_thread::yield_disk;
use super::mailbox::Mailbox;
use super::wal_thread::WalJob;

/// Dropping this stops and joins the thread, so that another process never finds a file that is
/// still being written.
pub(super) struct SegmentFiller {
    flags: Arc<FillerFlags>,
    /// Returns whether the segment was created.
    thread: Option<JoinHandle<bool>>,
}

#[derive(Default)]
struct FillerFlags {
    is_cancelled: AtomicBool,
    /// The WAL is waiting for the segment, so the thread must not pause.
    is_urgent: AtomicBool,
    is_done: AtomicBool,
}

impl SegmentFiller {
    /// Starts the thread. `wal` receives `WalJob::Filled` when it ends, or if it cannot start.
    pub(super) fn start(segment: PendingSegment, wal: Arc<Mailbox<WalJob>>) -> SegmentFiller {
        let flags = Arc::new(FillerFlags::default());
        let work = {
            let flags = flags.clone();
            let wal = wal.clone();
            move || fill(segment, &flags, &wal)
        };

        let thread = thread::Builder::new().name("fill".into()).spawn(work).ok();
        if thread.is_none() {
            report_done(&flags, &wal);
        }

        SegmentFiller { flags, thread }
    }

    pub(super) fn is_done(&self) -> bool {
        self.flags.is_done.load(Ordering::Acquire)
    }

    /// Tells the thread to stop pausing and waits for it. Returns whether the segment was created.
    pub(super) fn finish(mut self) -> bool {
        self.flags.is_urgent.store(true, Ordering::Relaxed);
        self.join()
    }

    fn join(&mut self) -> bool {
        let Some(thread) = self.thread.take() else { return false };

        // If the thread panicked, the segment is missing, and the WAL creates another one.
        thread.join().unwrap_or(false)
    }
}

impl Drop for SegmentFiller {
    fn drop(&mut self) {
        self.flags.is_cancelled.store(true, Ordering::Relaxed);
        self.join();
    }
}

/// The body of the thread. Returns whether the segment was created.
fn fill(segment: PendingSegment, flags: &FillerFlags, wal: &Mailbox<WalJob>) -> bool {
    system::lower_priority();

    // Pause after each chunk, and continue unless the WAL has shut down.
    let is_cancelled = || flags.is_cancelled.load(Ordering::Relaxed);
    let mut work_started = Instant::now();
    let mut after_chunk = || {
        yield_disk(work_started, || is_cancelled() || flags.is_urgent.load(Ordering::Relaxed));
        work_started = Instant::now();
        !is_cancelled()
    };

    let result = segment.create(&mut after_chunk);
    report_done(flags, wal);
    result.is_ok()
}

fn report_done(flags: &FillerFlags, wal: &Mailbox<WalJob>) {
    flags.is_done.store(true, Ordering::Release);
    wal.send(WalJob::Filled);
}
