//! Runs an async test on a single-threaded executor, as the server runs its tasks.
//!
//! A test and the code under test share one thread, so that code only makes progress while the test
//! is at an `.await`.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future;
use smol::{LocalExecutor, Task};

use crate::wait::TIMEOUT;

thread_local! {
    static EXECUTOR: RefCell<Option<Rc<LocalExecutor<'static>>>> = const { RefCell::new(None) };
}

/// Releases the executor when [`run`] ends, even by a panic.
struct ExecutorGuard;

impl Drop for ExecutorGuard {
    fn drop(&mut self) {
        drop(EXECUTOR.take());
    }
}

/// Runs `test` to completion on a new executor.
pub fn run<T>(test: impl Future<Output = T>) -> T {
    EXECUTOR.set(Some(Rc::new(LocalExecutor::new())));
    let _guard = ExecutorGuard;
    async_io::block_on(executor().run(test))
}

/// Returns the executor of the enclosing [`run`].
pub fn executor() -> Rc<LocalExecutor<'static>> {
    EXECUTOR.with_borrow(Clone::clone).expect("called inside `run`")
}

/// Starts a concurrent task. Dropping the handle cancels the task.
pub fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> Task<T> {
    executor().spawn(task)
}

pub async fn sleep_ms(milliseconds: u64) {
    Timer::after(Duration::from_millis(milliseconds)).await;
}

/// Fails the test if `work` does not finish within `timeout`.
pub async fn within<T>(timeout: Duration, what: &str, work: impl Future<Output = T>) -> T {
    let deadline = async {
        Timer::after(timeout).await;
        panic!("timed out after {timeout:?}: {what}")
    };
    future::or(work, deadline).await
}

/// Like `wait::until_async`, for a condition that is itself async.
pub async fn eventually(what: &str, holds: impl AsyncFnMut() -> bool) {
    eventually_within(TIMEOUT, what, holds).await;
}

pub async fn eventually_within(
    timeout: Duration,
    what: &str,
    mut holds: impl AsyncFnMut() -> bool,
) {
    let poll = async {
        while !holds().await {
            sleep_ms(10).await;
        }
    };
    within(timeout, what, poll).await;
}
