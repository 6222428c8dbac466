//! Prefills the next WAL segment on a short-lived background thread, while the WAL continues to be
//! written.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use solder_base::system;
use solder_core::wal::PendingSegment;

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
    pub(super) fn start(slot: PendingSegment, wal: Arc<Mailbox<WalJob>>) -> SegmentFiller {
        let flags = Arc::new(FillerFlags::default());
        let (thread_flags, fallback) = (flags.clone(), wal.clone());
        let work = move || {
            system::lower_priority();
            let result = slot.create(&mut pause_after(Instant::now(), &thread_flags));
            thread_flags.is_done.store(true, Ordering::Release);
            wal.send(WalJob::Filled);
            result.is_ok()
        };
        let thread = thread::Builder::new().name("fill".into()).spawn(work).ok();
        if thread.is_none() {
            flags.is_done.store(true, Ordering::Release);
            fallback.send(WalJob::Filled);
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
        // If the thread panicked, the segment is missing, and the WAL creates another one.
        self.thread.take().is_some_and(|thread| thread.join().unwrap_or(false))
    }
}

/// Returns a callback that pauses after each chunk. The callback returns false once the WAL has
/// shut down.
fn pause_after(mut work_started: Instant, flags: &FillerFlags) -> impl FnMut() -> bool {
    let is_cancelled = || flags.is_cancelled.load(Ordering::Relaxed);
    move || {
        yield_disk(work_started, || is_cancelled() || flags.is_urgent.load(Ordering::Relaxed));
        work_started = Instant::now();
        !is_cancelled()
    }
}

impl Drop for SegmentFiller {
    fn drop(&mut self) {
        self.flags.is_cancelled.store(true, Ordering::Relaxed);
        self.join();
    }
}
