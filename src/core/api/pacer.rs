//! Limits expensive requests, such as metrics scrapes, to a share of the main thread's time.
//!
//! A device command passes through the main thread a dozen times. If an expensive request were
//! always ready to run, the command would wait for it each time. So every poll of a paced request is
//! followed by a pause in which only other tasks run. Requests that wait for something else, such
//! as an offline board, do not delay each other.

use std::cell::Cell;
use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::poll_once;
use solder_base::budget::Budget;

/// Shorter pauses are not worth a timer. They add up until they are.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// A poll can appear much longer than it was, if the whole process was suspended.
const PAUSE_MAX: Duration = Duration::from_millis(100);

pub(super) struct Pacer {
    /// Requests queue here for each poll.
    turn: Rc<Budget>,
    paused_until: Cell<Instant>,
}

impl Pacer {
    pub(super) fn new() -> Pacer {
        Pacer { turn: Budget::new(1), paused_until: Cell::new(Instant::now()) }
    }

    /// Runs `request`. All paced requests together get half of the thread's time.
    pub(super) async fn run<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        loop {
            let turn = self.turn.acquire(1).await;
            if self.paused_until.get() > Instant::now() + PAUSE_MIN {
                Timer::at(self.paused_until.get()).await;
            }

            let started = Instant::now();
            let output = poll_once(request.as_mut()).await;
            self.extend_pause(started, started.elapsed());
            drop(turn);

            match output {
                Some(output) => return output,
                None => next_wake().await,
            }
        }
    }

    fn extend_pause(&self, poll_started: Instant, poll_took: Duration) {
        let pause_start = self.paused_until.get().max(poll_started) + poll_took;
        self.paused_until.set(pause_start + poll_took.min(PAUSE_MAX));
    }
}

/// Waits until something else wakes this task.
async fn next_wake() {
    let mut has_waited = false;
    poll_fn(|_| if mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending })
        .await
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures_lite::future::{block_on, zip};
    use solder_base::signal::{Signal, join_all};

    use super::*;

    #[test]
    fn pauses_between_expensive_requests() {
        const WORK: Duration = Duration::from_millis(10);
        let pacer = Pacer::new();
        let request = async || {
            let started = Instant::now();
            thread::sleep(WORK);
            started..Instant::now()
        };

        let runs = block_on(join_all((0..3).map(|_| pacer.run(request()))));

        for pair in runs.windows(2) {
            assert!(pair[1].start - pair[0].end >= WORK - PAUSE_MIN, "{runs:?}");
        }
    }

    #[test]
    fn a_waiting_request_does_not_block_the_next() {
        let pacer = Pacer::new();
        let signal = Signal::new();
        let is_second_done = Cell::new(false);

        let first = pacer.run(async {
            signal.notified().await;
            is_second_done.get()
        });
        let second = pacer.run(async {
            is_second_done.set(true);
            signal.notify();
        });

        let (was_overtaken, ()) = block_on(zip(first, second));
        assert!(was_overtaken);
    }
}
