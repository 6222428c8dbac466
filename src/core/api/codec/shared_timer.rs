//! Timeouts that cost almost nothing unless a request is slow.
//!
//! gRPC clients send a timeout with every request. Setting a timer interrupts the reactor, which
//! takes several system calls, and almost every such timer is cancelled a moment later. So all
//! requests first wait for one shared timer. Only the requests that are still running when it fires
//! set timers of their own.
//!
//! With a timer for each request, a gRPC put runs 2 to 3% more instructions
//! (`benches/instructions.py`), and takes up to 4% more CPU time.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use async_io::Timer;
use slab::Slab;

/// How long the shared timer runs. It is shorter than the timeouts that clients usually send.
const PERIOD: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct SharedTimer {
    current: RefCell<Option<Period>>,
}

/// One run of the shared timer.
struct Period {
    ends_at: Instant,
    sleepers: Arc<Sleepers>,
    _timer: Timer,
}

/// The tasks that wait for the end of a period, or `None` once it has ended.
///
/// This is the timer's waker. No task has to poll the timer, because this passes the wake-up on.
struct Sleepers(Mutex<Option<Slab<Waker>>>);

impl Sleepers {
    fn lock(&self) -> MutexGuard<'_, Option<Slab<Waker>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Sleepers {
    fn wake(self: Arc<Self>) {
        let wakers = self.lock().take().unwrap_or_default();
        for (_, waker) in wakers {
            waker.wake();
        }
    }
}

/// Completes at the end of a period. Unlike a wait on a channel, it needs no allocation of its own.
struct PeriodEnd {
    sleepers: Arc<Sleepers>,
    /// This task's entry in `sleepers`.
    key: Option<usize>,
}

impl Future for PeriodEnd {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let PeriodEnd { sleepers, key } = self.get_mut();
        let Some(wakers) = &mut *sleepers.lock() else { return Poll::Ready(()) };

        match *key {
            Some(key) => wakers[key].clone_from(context.waker()),
            None => *key = Some(wakers.insert(context.waker().clone())),
        }
        Poll::Pending
    }
}

impl Drop for PeriodEnd {
    fn drop(&mut self) {
        if let Some(key) = self.key
            && let Some(wakers) = &mut *self.sleepers.lock()
        {
            wakers.remove(key);
        }
    }
}

impl Period {
    fn start() -> Period {
        let ends_at = Instant::now() + PERIOD;
        let sleepers = Arc::new(Sleepers(Mutex::new(Some(Slab::new()))));
        let waker = Waker::from(sleepers.clone());

        let mut timer = Timer::at(ends_at);
        if Pin::new(&mut timer).poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Period { ends_at, sleepers, _timer: timer }
    }
}

impl SharedTimer {
    /// Waits until `deadline`, as exactly as a timer of its own would.
    pub(crate) async fn sleep_until(&self, deadline: Instant) {
        let (ends_at, sleepers) = self.join_period();
        if ends_at < deadline {
            PeriodEnd { sleepers, key: None }.await;
        }
        Timer::at(deadline).await;
    }

    /// Returns when the current period ends, and its sleepers. Starts a period if none is running.
    fn join_period(&self) -> (Instant, Arc<Sleepers>) {
        let mut current = self.current.borrow_mut();
        current.take_if(|period| period.sleepers.lock().is_none());

        let period = current.get_or_insert_with(Period::start);
        (period.ends_at, period.sleepers.clone())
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
    fn a_cancelled_sleep_leaves_no_waker() {
        let timer = SharedTimer::default();
        let (_, sleepers) = timer.join_period();
        let mut sleep = Box::pin(timer.sleep_until(Instant::now() + PERIOD * 1000));

        for _ in 0..3 {
            block_on(poll_once(&mut sleep));
        }
        drop(sleep);

        assert!(sleepers.lock().as_ref().is_none_or(Slab::is_empty));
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
