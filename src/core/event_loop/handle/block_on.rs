//! Runs the main thread's future with as few wake-ups as possible, to save CPU time on small
//! boards.
//!
//! Some thread must wait for the sockets: either the main thread or async-io's background thread.
//! Which is cheaper depends on the load, so the main thread switches between two modes:
//!
//! - *Busy*: it sleeps in `async_io::block_on`, and so waits for the sockets itself. The drawback
//!   is that the background thread wakes about ten times after each event, to check whether it must
//!   take over. Frequent events share that cost.
//! - *Idle*: it sleeps on a `Mailbox` until the engine's next deadline, and leaves the sockets to
//!   the background thread. An event then costs two wake-ups, one for each thread.
//!
//! Neither mode is enough alone. If always idle, a member takes 1.6 times the CPU time for the gets
//! of one client (`get-c1` in `benches/bench.py`). If always busy, three voters without clients
//! take 1.6 times the CPU time, and wake three times as often.
//!
//! No other thread may stay in `async_io::block_on`, or the idle mode would save nothing.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use super::EngineHandle;
use crate::threads::mailbox::Mailbox;

/// The main thread is busy if it was polled more than `BUSY_POLLS` times in the last `LOAD_WINDOW`.
/// That is about 100 events per second, at which both ways to sleep cost the same number of
/// wake-ups.
const BUSY_POLLS: u32 = 100;
const LOAD_WINDOW: Duration = Duration::from_millis(250);

/// How often the main thread is polled in a row before it checks the sockets again.
const POLLS_PER_IO_CHECK: usize = 4;

/// If the polls take longer than this, the sockets are checked earlier.
const IO_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// Tells the event loop how to get polled at its next deadline.
#[derive(Clone, Copy)]
pub(super) enum SleepMode {
    /// The event loop sets an async-io timer.
    Busy,
    /// The event loop writes its deadline to `wake_at`, and `block_on_idle` sleeps until then.
    Idle { wake_at: Instant },
}

/// Why the thread has left a mode.
enum ModeExit<T> {
    Finished(T),
    LoadChanged,
}

impl EngineHandle {
    /// Runs `future` on this thread. Each poll of `future` must poll this member's engine.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        let mut load = LoadMeter::new();

        let mut poll = |context: &mut Context<'_>| {
            let was_busy = load.is_busy;
            load.record_poll();
            if load.is_busy != was_busy {
                return Poll::Ready(ModeExit::LoadChanged);
            }

            let mode = if load.is_busy {
                SleepMode::Busy
            } else {
                // Any time in the past will do, so that the thread cannot oversleep.
                SleepMode::Idle { wake_at: load.window_start }
            };
            self.wakeups.sleep_mode.set(mode);
            future.as_mut().poll(context).map(ModeExit::Finished)
        };

        let mailbox = Arc::new(Mailbox::new());
        loop {
            if let ModeExit::Finished(output) = self.block_on_idle(&mailbox, &mut poll) {
                return output;
            }
            if let ModeExit::Finished(output) = block_on_busy(&mut poll) {
                return output;
            }
        }
    }

    /// Polls until `poll` is ready. In between, sleeps until a wake-up or the engine's deadline.
    fn block_on_idle<T>(
        &self,
        mailbox: &Arc<Mailbox<()>>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> T {
        let waker = Waker::from(mailbox.clone());
        let mut wakeups = Vec::new();
        loop {
            if let Poll::Ready(output) = poll(&mut Context::from_waker(&waker)) {
                return output;
            }

            let deadline = match self.wakeups.sleep_mode.get() {
                SleepMode::Idle { wake_at } => Some(wake_at),
                SleepMode::Busy => None,
            };
            mailbox.receive(&mut wakeups, deadline);
            wakeups.clear();
        }
    }
}

impl Wake for Mailbox<()> {
    fn wake(self: Arc<Self>) {
        self.send(());
    }
}

/// Counts polls to decide whether the main thread is busy.
struct LoadMeter {
    is_busy: bool,
    window_start: Instant,
    polls: u32,
}

impl LoadMeter {
    fn new() -> LoadMeter {
        LoadMeter { is_busy: false, window_start: Instant::now(), polls: 0 }
    }

    fn record_poll(&mut self) {
        self.polls += 1;

        // A burst of requests must not wait for the end of the window.
        let is_burst = !self.is_busy && self.polls > BUSY_POLLS;
        if self.window_start.elapsed() >= LOAD_WINDOW || is_burst {
            self.is_busy = self.polls > BUSY_POLLS;
            self.window_start = Instant::now();
            self.polls = 0;
        }
    }
}

/// Passes a wake-up on to async-io, unless it arrives during a poll.
struct PollWaker {
    is_polling: AtomicBool,
    is_woken: AtomicBool,
    outer: Waker,
}

impl Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, SeqCst);
        if !self.is_polling.load(SeqCst) {
            self.outer.wake_by_ref();
        }
    }
}

/// Like `async_io::block_on`, but polls again immediately if a poll has caused a wake-up. Every
/// request does that, when its task wakes the engine and when the engine wakes the task. async-io
/// would make five system calls each time.
fn block_on_busy<T>(mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> T {
    async_io::block_on(async {
        // This waker stays the same for the whole call.
        let outer = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let state = Arc::new(PollWaker { is_polling: false.into(), is_woken: false.into(), outer });
        let waker = Waker::from(state.clone());

        poll_fn(|context| {
            let started = Instant::now();
            for _ in 0..POLLS_PER_IO_CHECK {
                // No wake-up is lost: during the poll it sets `is_woken`, which is checked below,
                // and after the poll it reaches async-io.
                state.is_polling.store(true, SeqCst);
                state.is_woken.store(false, SeqCst);
                let polled = poll(&mut Context::from_waker(&waker));
                state.is_polling.store(false, SeqCst);

                if polled.is_ready() || !state.is_woken.load(SeqCst) {
                    return polled;
                }
                if started.elapsed() >= IO_CHECK_INTERVAL {
                    break;
                }
            }

            // Let async-io check the sockets, and then continue.
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    })
}

#[cfg(test)]
mod tests {
    use std::thread;

    use futures_lite::future::yield_now;

    use super::*;

    /// A lost wake-up would make this test hang.
    #[test]
    fn a_busy_thread_misses_no_wake_up() {
        const MESSAGES: u32 = 20_000;
        let (sender, receiver) = smol::channel::bounded(1);
        let sending = thread::spawn(move || {
            for number in 0..MESSAGES {
                sender.send_blocking(number).unwrap();
            }
        });

        let mut receiving = pin!(async {
            for expected in 0..MESSAGES {
                assert_eq!(receiver.recv().await, Ok(expected));

                // Cause both fewer and more wake-ups in a row than `POLLS_PER_IO_CHECK`.
                for _ in 0..expected % 7 {
                    yield_now().await;
                }
            }
        });

        block_on_busy(|context| receiving.as_mut().poll(context));
        sending.join().unwrap();
    }
}
