//! Runs blocking work, such as reading a file, outside the main thread.

use std::any::Any;

use smol::Task;

type Output = Box<dyn Any + Send>;

/// Starts `work` on a pool of threads immediately, and returns a future of its result.
///
/// This is [`smol::unblock`] with the types erased. That function compiles a separate task
/// implementation for each closure, which slows down the build.
pub fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    let task = start(Box::new(move || Box::new(work())));
    async move { *task.await.downcast().expect("the task returns the result of `work`") }
}

fn start(work: Box<dyn FnOnce() -> Output + Send>) -> Task<Output> {
    smol::unblock(work)
}
