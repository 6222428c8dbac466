//! Small async helpers: wake-up signals between tasks, deadlines, timeouts and optional jobs. Not
//! Unix signals.

use std::future::{Future, pending};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::{or, yield_now};
use futures_lite::{StreamExt as _, stream};
use smol::LocalExecutor;
use smol::channel::{Receiver, Sender, bounded};

/// Lets one task wake another. If it is raised while no task waits, the next wait returns
/// immediately. Several raises before a wait count as one.
#[derive(Debug)]
pub struct Signal(Sender<()>, Receiver<()>);

impl Default for Signal {
    fn default() -> Signal {
        Signal::new()
    }
}

impl Signal {
    pub fn new() -> Signal {
        let (sender, receiver) = bounded(1);
        Signal(sender, receiver)
    }

    pub fn notify(&self) {
        // If the channel is full, the signal is raised already.
        let _ = self.0.try_send(());
    }

    pub async fn notified(&self) {
        // Both ends are in this struct, so the channel cannot be closed.
        let _ = self.1.recv().await;
    }
}

/// Waits until `deadline`, or forever if it is `None`. Always yields, even if `deadline` has
/// passed. All tasks share the main thread, so a loop on an expired deadline would otherwise block
/// the whole member.
pub async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => drop(Timer::at(deadline).await),
        None => pending().await,
    }
    yield_now().await;
}

/// Waits for an event and then returns `value`. This gives the branches of a race a common type.
pub async fn returning<T>(event: impl Future, value: T) -> T {
    event.await;
    value
}

/// Returns `None` if the work does not finish in time.
pub async fn within<T>(duration: Duration, future: impl Future<Output = T>) -> Option<T> {
    let timeout = async {
        Timer::after(duration).await;
        None
    };
    or(async { Some(future.await) }, timeout).await
}

/// Runs all futures concurrently, and returns their results in the same order.
pub async fn join_all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let executor = LocalExecutor::new();
    let tasks: Vec<_> = futures.into_iter().map(|future| executor.spawn(future)).collect();
    executor.run(stream::iter(tasks).then(|task| task).collect()).await
}

/// A boxed future that a task polls alongside its other work.
pub type Job<T> = Pin<Box<dyn Future<Output = T>>>;

/// Waits for a job, if there is one, and removes it when it is done. Cancel-safe.
pub async fn finished<F: Future + Unpin>(job: &mut Option<F>) -> F::Output {
    let done = match job {
        Some(job) => job.await,
        None => pending().await,
    };
    *job = None;
    done
}

/// Wraps a future so that it is polled only after its own waker has fired. It then costs almost
/// nothing to race it against a future that is woken for every request.
pub struct PollOnWake<F> {
    future: Pin<Box<F>>,
    flag: Arc<WakeFlag>,
}

struct WakeFlag {
    is_woken: AtomicBool,
    waker: Mutex<Waker>,
}

impl<F> PollOnWake<F> {
    pub fn new(future: F) -> PollOnWake<F> {
        let flag =
            WakeFlag { is_woken: AtomicBool::new(true), waker: Mutex::new(Waker::noop().clone()) };
        PollOnWake { future: Box::pin(future), flag: flag.into() }
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            let waker = self.waker.lock().unwrap_or_else(PoisonError::into_inner).clone();
            waker.wake();
        }
    }
}

impl<F: Future> Future for PollOnWake<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        // Store the waker before checking the flag, so that a concurrent wake-up is not lost.
        self.flag.waker.lock().unwrap_or_else(PoisonError::into_inner).clone_from(context.waker());
        if !self.flag.is_woken.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        let waker = Waker::from(self.flag.clone());
        self.future.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

/// Waits until one of `jobs` has finished, and removes it. Never completes if there are none.
pub async fn first_finished<F: Future + Unpin>(jobs: &mut Vec<F>) -> F::Output {
    std::future::poll_fn(|context| {
        for index in 0..jobs.len() {
            if let Poll::Ready(output) = Pin::new(&mut jobs[index]).poll(context) {
                drop(jobs.remove(index));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::poll_fn;

    use futures_lite::future::or;

    use super::*;

    #[test]
    fn a_future_apart_is_polled_only_when_it_was_woken() {
        let (polls, own, are_done) = (Cell::new(0), Cell::new(None::<Waker>), Cell::new(false));
        let apart = PollOnWake::new(poll_fn(|context| {
            own.set(Some(context.waker().clone()));
            if polls.replace(polls.get() + 1) == 0 { Poll::Pending } else { Poll::Ready(()) }
        }));
        let busy = async {
            for _ in 0..5 {
                yield_now().await;
            }
            are_done.set(polls.get() == 1);
            own.take().expect("it was polled").wake();
            pending().await
        };
        async_io::block_on(or(busy, apart));
        assert_eq!(
            (are_done.get(), polls.get()),
            (true, 2),
            "the other future was polled during the wait"
        );
    }

    #[test]
    fn waiting_for_the_past_lets_others_run() {
        let past = async {
            loop {
                sleep_until(Some(Instant::now())).await;
            }
        };
        let other = async {
            for _ in 0..3 {
                yield_now().await;
            }
        };
        async_io::block_on(or(past, other));
    }
}
