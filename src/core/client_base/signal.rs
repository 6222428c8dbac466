//! Small async helpers: wake-up signals between tasks, deadlines, timeouts and optional jobs. Not
//! Unix signals.

use std::future::{Future, pending, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender, bounded};
use async_io::Timer;
use futures_lite::future::{or, yield_now};
// A temporary `LocalExecutor` is no substitute. If it is dropped while another thread wakes one of
// its tasks, it leaks that task, and with it the task's permits.
pub use futures_util::future::join_all;

/// A boxed future. Unlike an `async fn`, its code is not compiled again into the calling crate.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Lets one task wake another. If it is raised while no task waits, the next wait returns
/// immediately. Several raises before a wait count as one.
#[derive(Debug)]
pub struct Signal {
    sender: Sender<()>,
    receiver: Receiver<()>,
}

impl Default for Signal {
    fn default() -> Signal {
        Signal::new()
    }
}

impl Signal {
    pub fn new() -> Signal {
        let (sender, receiver) = bounded(1);
        Signal { sender, receiver }
    }

    pub fn notify(&self) {
        // If the channel is full, the signal is raised already.
        let _ = self.sender.try_send(());
    }

    pub async fn notified(&self) {
        // Both ends are in this struct, so the channel cannot be closed.
        let _ = self.receiver.recv().await;
    }
}

/// Waits until `deadline`, or forever if it is `None`. Always yields, even if `deadline` has
/// passed. All tasks share the main thread, so a loop on an expired deadline would otherwise block
/// the whole member.
pub async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => {
            Timer::at(deadline).await;
        }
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

/// A boxed future that a task polls alongside its other work.
pub type Job<T> = Pin<Box<dyn Future<Output = T>>>;

/// Waits for a job, and removes it when it is done. Never completes if there is no job.
/// Cancel-safe.
pub async fn finished<F: Future + Unpin>(job: &mut Option<F>) -> F::Output {
    let output = match job {
        Some(job) => job.await,
        None => pending().await,
    };

    *job = None;
    output
}

/// Waits until one of `jobs` has finished, and removes it. Never completes if there are none.
pub async fn first_finished<F: Future + Unpin>(jobs: &mut Vec<F>) -> F::Output {
    poll_fn(|context| {
        for index in 0..jobs.len() {
            if let Poll::Ready(output) = Pin::new(&mut jobs[index]).poll(context) {
                jobs.remove(index);
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}

/// Wraps a future so that it is polled only after its own waker has fired. It then costs almost
/// nothing to race it against a future that is woken for every request.
pub struct PollOnWake<F> {
    future: Pin<Box<F>>,
    flag: Arc<WakeFlag>,
}

/// The waker of the wrapped future. It records a wake-up and passes it on to the task.
struct WakeFlag {
    is_woken: AtomicBool,
    waker: Mutex<Waker>,
}

impl<F> PollOnWake<F> {
    pub fn new(future: F) -> PollOnWake<F> {
        // The flag starts set, so that the first poll reaches the future.
        let flag =
            WakeFlag { is_woken: AtomicBool::new(true), waker: Mutex::new(Waker::noop().clone()) };
        PollOnWake { future: Box::pin(future), flag: flag.into() }
    }
}

impl WakeFlag {
    fn task_waker(&self) -> MutexGuard<'_, Waker> {
        self.waker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        let was_woken = self.is_woken.swap(true, Ordering::AcqRel);
        if !was_woken {
            let waker = self.task_waker().clone();
            waker.wake();
        }
    }
}

impl<F: Future> Future for PollOnWake<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        // Store the waker before checking the flag, so that a concurrent wake-up is not lost.
        self.flag.task_waker().clone_from(context.waker());

        let was_woken = self.flag.is_woken.swap(false, Ordering::AcqRel);
        if !was_woken {
            return Poll::Pending;
        }

        let waker = Waker::from(self.flag.clone());
        self.future.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;
    use std::sync::mpsc;
    use std::thread;

    use futures_lite::future::{block_on, poll_once};

    use super::*;

    /// async-io wakes futures from its own thread. A leaked future would keep its permits forever.
    #[test]
    fn canceling_a_join_drops_a_future_that_another_thread_is_waking() {
        let (wakers, received) = mpsc::channel::<Waker>();
        let waking = thread::spawn(move || received.into_iter().for_each(Waker::wake));

        for _ in 0..100_000 {
            let permit = Rc::new(());
            let held = permit.clone();
            let wakers = &wakers;
            let future = poll_fn(move |context| {
                let _held = &held;
                wakers.send(context.waker().clone()).unwrap();
                Poll::<()>::Pending
            });

            assert_eq!(block_on(poll_once(join_all([future]))), None);
            assert_eq!(Rc::strong_count(&permit), 1);
        }

        drop(wakers);
        waking.join().unwrap();
    }

    #[test]
    fn a_wrapped_future_is_polled_only_after_its_own_wake_up() {
        let polls = Cell::new(0);
        let waker = Cell::new(None::<Waker>);
        let wrapped = PollOnWake::new(poll_fn(|context| {
            waker.set(Some(context.waker().clone()));
            polls.set(polls.get() + 1);
            if polls.get() == 1 { Poll::Pending } else { Poll::Ready(()) }
        }));

        let polls_before_wake = Cell::new(0);
        let busy = async {
            for _ in 0..5 {
                yield_now().await;
            }
            polls_before_wake.set(polls.get());
            waker.take().expect("the future was polled").wake();
            pending().await
        };

        async_io::block_on(or(busy, wrapped));

        assert_eq!(polls_before_wake.get(), 1);
        assert_eq!(polls.get(), 2);
    }

    #[test]
    fn sleeping_until_an_expired_deadline_yields() {
        let sleeper = async {
            loop {
                sleep_until(Some(Instant::now())).await;
            }
        };
        let other = async {
            for _ in 0..3 {
                yield_now().await;
            }
        };

        // This never returns unless `sleeper` yields.
        async_io::block_on(or(sleeper, other));
    }
}
