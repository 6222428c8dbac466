//! Decides when the engine ticks, and how the main thread sleeps in between.
//!
//! An idle learner sleeps through the ticks that have no effects (`Replica::idle_ticks`). It
//! delivers them when it wakes, before any other input, so the replica sees the same sequence of
//! events as if it had woken for each tick.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use super::Engine;
use crate::threads::mailbox::Mailbox;

/// The longest delay of a tick. The periodic checks of the engine and the watchdog's liveness clock
/// depend on ticks.
const TICK_DELAY_MAX: Duration = Duration::from_secs(1);

/// The main thread is busy if it was polled more than `BUSY_POLLS` times in the last `LOAD_WINDOW`.
/// That is about 100 events per second, at which both ways to sleep cost the same number of
/// wake-ups.
const BUSY_POLLS: u32 = 100;
const LOAD_WINDOW: Duration = Duration::from_millis(250);

/// How often the main thread is polled in a row before it checks the sockets again.
const POLLS_PER_IO_CHECK: usize = 4;

pub(super) struct TickClock {
    next_tick: Instant,
    /// When the engine has planned to wake. This is later than `next_tick` if it sleeps through
    /// ticks.
    wake_at: Instant,
}

impl TickClock {
    pub(super) fn new(first_tick: Instant) -> TickClock {
        TickClock { next_tick: first_tick, wake_at: first_tick }
    }

    /// Returns the number of ticks that are due, and schedules the next tick.
    pub(super) fn take_due(&mut self, now: Instant, interval: Duration) -> u32 {
        let Some(late) = now.checked_duration_since(self.next_tick) else { return 0 };
        // A process that was suspended must not catch up on missed ticks, so its clock restarts
        // from now.
        let has_slept = self.wake_at > self.next_tick && now < self.wake_at + interval;
        let ticks = if has_slept { 1 + late.div_duration_f64(interval) as u32 } else { 1 };
        self.next_tick = if has_slept { self.next_tick } else { now } + interval * ticks;
        ticks
    }

    /// Returns when to wake: at the last of the `idle_ticks` ticks without effects, or else at the
    /// next tick.
    pub(super) fn plan_sleep(&mut self, idle_ticks: u32, interval: Duration) -> Instant {
        self.wake_at =
            self.next_tick + (interval * idle_ticks.saturating_sub(1)).min(TICK_DELAY_MAX);
        self.wake_at
    }
}

impl Wake for Mailbox<()> {
    fn wake(self: Arc<Self>) {
        self.send(());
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
            for _ in 0..POLLS_PER_IO_CHECK {
                state.is_polling.store(true, SeqCst);
                state.is_woken.store(false, SeqCst);
                let polled = poll(&mut Context::from_waker(&waker));
                state.is_polling.store(false, SeqCst);
                if polled.is_ready() || !state.is_woken.load(SeqCst) {
                    return polled;
                }
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    })
}

impl Engine {
    /// Runs `future` on this thread. Each poll of `future` must poll this member's engine.
    ///
    /// While the member is busy, this is `async_io::block_on`, in which the thread waits for
    /// sockets itself. That call is costly when idle: async-io's own thread then wakes about ten
    /// times after each event, to check whether it must take over. So an idle main thread leaves
    /// the sockets to that thread, and sleeps until the engine's deadline. No other thread may stay
    /// in `async_io::block_on`, because that has the same cost.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        let (mut window_start, mut polls) = (Instant::now(), 0);
        // Returns `Ready(None)` when it is time to change to the other way of sleeping.
        let mut poll = |context: &mut Context<'_>, is_busy: bool| {
            polls += 1;
            // A burst of requests must not wait for the end of the window.
            if window_start.elapsed() >= LOAD_WINDOW || (!is_busy && polls > BUSY_POLLS) {
                window_start = Instant::now();
                if (std::mem::take(&mut polls) > BUSY_POLLS) != is_busy {
                    return Poll::Ready(None);
                }
            }
            self.wakeups.park_until.set((!is_busy).then_some(window_start));
            future.as_mut().poll(context).map(Some)
        };
        let (mailbox, mut wakeups) = (Arc::new(Mailbox::new()), Vec::new());
        let waker = Waker::from(mailbox.clone());
        loop {
            let output = match poll(&mut Context::from_waker(&waker), false) {
                Poll::Ready(None) => block_on_busy(|context| poll(context, true)),
                Poll::Ready(output) => output,
                Poll::Pending => {
                    mailbox.receive(&mut wakeups, self.wakeups.park_until.get());
                    wakeups.clear();
                    None
                }
            };
            if let Some(output) = output {
                return output;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    #[test]
    fn delayed_ticks_keep_their_schedule() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut clock = TickClock::new(at(100));
        assert_eq!(clock.plan_sleep(7, TICK), at(700));
        assert_eq!([99, 530, 599].map(|ms| clock.take_due(at(ms), TICK)), [0, 5, 0]);
        assert_eq!(clock.plan_sleep(0, TICK), at(600));
        assert_eq!(clock.plan_sleep(7, TICK), at(1200));
        assert_eq!(clock.take_due(at(1299), TICK), 7, "only the idle ticks are ever delayed");
        assert_eq!(clock.plan_sleep(1000, TICK), at(1300) + TICK_DELAY_MAX);
    }

    /// A lost wake-up would make this test hang.
    #[test]
    fn a_busy_thread_misses_no_wake_up() {
        let (sender, receiver) = smol::channel::bounded(1);
        let sending =
            std::thread::spawn(move || (0..20_000).for_each(|n| sender.send_blocking(n).unwrap()));
        let mut receiving = pin!(async {
            for expected in 0..20_000 {
                assert_eq!(receiver.recv().await, Ok(expected));
                for _ in 0..expected % 7 {
                    futures_lite::future::yield_now().await;
                }
            }
        });
        block_on_busy(|context| receiving.as_mut().poll(context));
        sending.join().unwrap();
    }

    #[test]
    fn a_pause_counts_as_one_tick() {
        for idle_ticks in [0, 1, 7] {
            let start = Instant::now();
            let mut clock = TickClock::new(start);
            let resumed = clock.plan_sleep(idle_ticks, TICK) + TICK * 3 / 2;
            assert_eq!(clock.take_due(resumed, TICK), 1);
            assert_eq!(clock.plan_sleep(0, TICK), resumed + TICK);
        }
    }
}
