//! Prefills the next WAL segment on a short-lived background thread, while the WAL continues to be written.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Instant,
};

use solder_base::system;
use solder_core::wal::NewSlot;

use super::{flush_thread::leave_disk, mailbox::Mailbox, wal_thread::LogJob};

/// Dropping this stops and joins the thread, so that another process never finds a file that is still being written.
pub(super) struct Filler {
    shared: Arc<Shared>,
    /// Returns whether the segment was created.
    thread: Option<JoinHandle<bool>>,
}

#[derive(Default)]
struct Shared {
    is_over: AtomicBool,
    /// The WAL is waiting for the segment, so the thread must not pause.
    is_urgent: AtomicBool,
    is_done: AtomicBool,
}

impl Filler {
    pub(super) fn start(slot: NewSlot, log: Arc<Mailbox<LogJob>>) -> Filler {
        let shared = Arc::new(Shared::default());
        let (filled, refused) = (shared.clone(), log.clone());
        let work = move || {
            system::lower_priority();
            let made = slot.make(&mut pause_after(Instant::now(), &filled));
            filled.is_done.store(true, Ordering::Release);
            log.send(LogJob::Filled);
            made.is_ok()
        };
        let thread = thread::Builder::new().name("fill".into()).spawn(work).ok();
        if thread.is_none() {
            shared.is_done.store(true, Ordering::Release);
            refused.send(LogJob::Filled);
        }
        Filler { shared, thread }
    }

    pub(super) fn is_done(&self) -> bool {
        self.shared.is_done.load(Ordering::Acquire)
    }

    /// Tells the thread to stop pausing and waits for it. Returns whether the segment was created.
    pub(super) fn finish(mut self) -> bool {
        self.shared.is_urgent.store(true, Ordering::Relaxed);
        self.join()
    }

    fn join(&mut self) -> bool {
        // If the thread panicked, the segment is missing, and the WAL creates another one.
        self.thread.take().is_some_and(|thread| thread.join().unwrap_or(false))
    }
}

/// Returns a callback that pauses after each chunk. The callback returns false once the WAL has shut down.
fn pause_after(mut begun: Instant, shared: &Shared) -> impl FnMut() -> bool {
    let is_over = || shared.is_over.load(Ordering::Relaxed);
    move || {
        leave_disk(begun, || is_over() || shared.is_urgent.load(Ordering::Relaxed));
        begun = Instant::now();
        !is_over()
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.join();
    }
}
