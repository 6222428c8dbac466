//! Timeouts that cost almost nothing unless a request is slow.
//!
//! gRPC clients send a timeout with every request. Setting a timer interrupts the reactor, which
//! takes several system calls, and almost every such timer is cancelled a moment later. So all
//! requests first wait for one shared timer. Only the requests that are still running when it fires
//! set timers of their own.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use async_io::Timer;
use smol::channel::{Receiver, Sender, bounded};

/// How long the shared timer runs. It is shorter than the timeouts that clients usually send.
const PERIOD: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct SharedTimer {
    current: RefCell<Option<Period>>,
}

/// One run of the shared timer.
struct Period {
    ends_at: Instant,
    /// A channel that is closed when the period ends, which wakes every task that waits on it.
    ended: Receiver<()>,
    _timer: Timer,
}

/// The timer's waker. No task has to poll the timer, because this passes the wake-up on.
struct CloseOnWake(Sender<()>);

impl Wake for CloseOnWake {
    fn wake(self: Arc<Self>) {
        self.0.close();
    }
}

impl Period {
    fn start() -> Period {
        let ends_at = Instant::now() + PERIOD;
        let (sender, ended) = bounded(1);
        let waker = Waker::from(Arc::new(CloseOnWake(sender)));

        let mut timer = Timer::at(ends_at);
        if Pin::new(&mut timer).poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Period { ends_at, ended, _timer: timer }
    }
}

impl SharedTimer {
    /// Waits until `deadline`, as exactly as a timer of its own would.
    pub(crate) async fn sleep_until(&self, deadline: Instant) {
        let (ends_at, ended) = self.join_period();
        if ends_at < deadline {
            // Nothing is ever sent, so this returns when the channel is closed.
            let _ = ended.recv().await;
        }
        Timer::at(deadline).await;
    }

    /// Returns when the current period ends, and its channel. Starts a period if none is running.
    fn join_period(&self) -> (Instant, Receiver<()>) {
        let mut current = self.current.borrow_mut();
        current.take_if(|period| period.ended.is_closed());

        let period = current.get_or_insert_with(Period::start);
        (period.ends_at, period.ended.clone())
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};
    use solder_base::signal::join_all;

    use super::*;

    /// A lost wake-up would make this test hang.
    #[test]
    #[ignore = "slow"]
    fn every_sleep_ends_and_none_ends_early() {
        let timer = SharedTimer::default();
        let sleep = async |duration| {
            let deadline = Instant::now() + duration;
            timer.sleep_until(deadline).await;
            assert!(Instant::now() >= deadline, "a sleep of {duration:?} ended early");
        };

        // The second round starts a new period.
        for _ in 0..2 {
            let durations = [Duration::ZERO, PERIOD / 2, PERIOD, PERIOD * 2];
            block_on(join_all(durations.map(&sleep)));
        }
    }

    #[test]
    fn a_sleep_outlasts_the_cancelled_sleep_that_started_the_period() {
        let timer = SharedTimer::default();
        let deadline = Instant::now() + PERIOD * 2;

        block_on(poll_once(timer.sleep_until(deadline)));
        block_on(timer.sleep_until(deadline));

        assert!(Instant::now() >= deadline);
    }
}
