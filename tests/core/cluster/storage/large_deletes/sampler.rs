//! Measures something repeatedly in the background, while the test does its work.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

pub(super) struct Sampler<T> {
    /// Dropping this stops the thread, so a failed test stops it too.
    keep_running: Sender<()>,
    thread: JoinHandle<Vec<T>>,
}

impl<T: Send + 'static> Sampler<T> {
    /// Calls `measure` now and after each `interval`. A result of `None` is not recorded.
    pub(super) fn start(
        interval: Duration,
        mut measure: impl FnMut() -> Option<T> + Send + 'static,
    ) -> Sampler<T> {
        let (keep_running, receiver) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut samples = Vec::new();
            loop {
                samples.extend(measure());
                if receiver.recv_timeout(interval) == Err(RecvTimeoutError::Disconnected) {
                    return samples;
                }
            }
        });
        Sampler { keep_running, thread }
    }

    /// Returns all samples in order.
    pub(super) fn stop(self) -> Vec<T> {
        drop(self.keep_running);
        self.thread.join().unwrap()
    }
}
