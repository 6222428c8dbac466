//! Runs blocking work, such as reading a file, outside the main thread.
//!
//! The threads of `smol::unblock` never exit, and each wakes up twice a second. So the server uses
//! this pool instead.

use std::any::Any;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::thread;
use std::time::Duration;

use async_task::{Runnable, Task};

/// Work that hangs must not delay other work. Each sensor of a full board may hang.
const THREADS_MAX: usize = 500;

const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

static POOL: Pool = Pool::new(IDLE_TIMEOUT);

/// The types are erased, because a task implementation for each closure would slow down the build.
type Output = Box<dyn Any + Send>;

/// Starts `work` on a pool of threads immediately, and returns a future of its result.
pub fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Unblocked<T> {
    let task = POOL.start(Box::new(move || Box::new(work())));
    Unblocked { task, downcast: |output| *output.downcast().expect("the result of `work`") }
}

/// The result of [`unblock`]. Dropping it cancels work that has not started.
#[must_use]
pub struct Unblocked<T> {
    task: Task<Output>,
    downcast: fn(Output) -> T,
}

impl<T> Unblocked<T> {
    /// Lets the work run, and discards its result.
    pub fn detach(self) {
        self.task.detach();
    }
}

impl<T> Future for Unblocked<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.task).poll(context).map(self.downcast)
    }
}

struct Pool {
    state: Mutex<PoolState>,
    has_work: Condvar,
    idle_timeout: Duration,
}

struct PoolState {
    queue: VecDeque<Runnable>,
    threads: usize,
    /// The threads that are running work.
    busy: usize,
}

impl Pool {
    const fn new(idle_timeout: Duration) -> Pool {
        let state = PoolState { queue: VecDeque::new(), threads: 0, busy: 0 };
        Pool { state: Mutex::new(state), has_work: Condvar::new(), idle_timeout }
    }

    fn lock(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start(&'static self, work: Box<dyn FnOnce() -> Output + Send>) -> Task<Output> {
        let builder = async_task::Builder::new().propagate_panic(true);
        let (runnable, task) = builder.spawn(|()| async { work() }, |it| self.enqueue(it));
        runnable.schedule();
        task
    }

    fn enqueue(&'static self, runnable: Runnable) {
        let mut state = self.lock();
        state.queue.push_back(runnable);

        if state.busy + state.queue.len() > state.threads && state.threads < THREADS_MAX {
            let builder = thread::Builder::new().name(format!("blocking-{}", state.threads + 1));
            match builder.spawn(|| self.serve()) {
                Ok(_) => state.threads += 1,
                // The work waits for a running thread, or for the next attempt.
                Err(error) => log::warn!("cannot start a thread: {error}"),
            }
        }
        drop(state);
        self.has_work.notify_one();
    }

    fn serve(&self) {
        let mut state = self.lock();
        loop {
            let is_idle = |state: &mut PoolState| state.queue.is_empty();
            let waited = self.has_work.wait_timeout_while(state, self.idle_timeout, is_idle);
            (state, _) = waited.unwrap_or_else(PoisonError::into_inner);

            let Some(runnable) = state.queue.pop_front() else { break };
            state.busy += 1;
            drop(state);
            runnable.run();

            state = self.lock();
            state.busy -= 1;
        }
        state.threads -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};
    use std::time::Instant;

    use super::*;

    #[test]
    fn work_runs_concurrently_and_idle_threads_exit() {
        static SHORT_LIVED: Pool = Pool::new(Duration::from_millis(10));

        for _ in 0..2 {
            let barrier = Arc::new(Barrier::new(8));
            let start = |_| {
                let barrier = barrier.clone();
                SHORT_LIVED.start(Box::new(move || Box::new(barrier.wait())))
            };
            for task in Vec::from_iter((0..8).map(start)) {
                async_io::block_on(task);
            }

            let deadline = Instant::now() + Duration::from_secs(30);
            while SHORT_LIVED.lock().threads > 0 {
                assert!(Instant::now() < deadline, "an idle thread does not exit");
                thread::sleep(Duration::from_millis(5));
            }
        }
    }
}
