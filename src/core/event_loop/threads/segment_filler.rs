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
use solder_engine::storage::wal_worker::{SegmentFiller, WalJob};
use solder_wal::PendingSegment;

use super::flush_thread::yield_disk;
use super::mailbox::Mailbox;

/// Starts a thread for each segment.
pub(super) struct FillerThreads {
    /// Gets a ping when a thread ends, or if it cannot start.
    wal: Arc<Mailbox<WalJob>>,
    running: Option<FillerThread>,
}

impl FillerThreads {
    pub(super) fn new(wal: Arc<Mailbox<WalJob>>) -> FillerThreads {
        FillerThreads { wal, running: None }
    }
}

impl SegmentFiller for FillerThreads {
    fn start(&mut self, segment: PendingSegment) {
        self.running = Some(FillerThread::start(segment, &self.wal));
    }

    fn is_done(&self) -> bool {
        self.running.as_ref().is_some_and(|thread| thread.flags.is_done.load(Ordering::Acquire))
    }

    fn finish(&mut self) -> Option<bool> {
        let mut thread = self.running.take()?;
        thread.flags.is_urgent.store(true, Ordering::Relaxed);
        Some(thread.join())
    }
}

/// Dropping this stops and joins the thread, so that another process never finds a file that is
/// still being written.
struct FillerThread {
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

impl FillerThread {
    fn start(segment: PendingSegment, wal: &Arc<Mailbox<WalJob>>) -> FillerThread {
        let flags = Arc::new(FillerFlags::default());
        let work = {
            let flags = flags.clone();
            let wal = wal.clone();
            move || fill(segment, &flags, &wal)
        };

        let thread = thread::Builder::new().name("fill".into()).spawn(work).ok();
        if thread.is_none() {
            report_done(&flags, wal);
        }

        FillerThread { flags, thread }
    }

    fn join(&mut self) -> bool {
        let Some(thread) = self.thread.take() else { return false };

        // If the thread panicked, the segment is missing, and the WAL creates another one.
        thread.join().unwrap_or(false)
    }
}

impl Drop for FillerThread {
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
    wal.send(WalJob::Ping);
}
