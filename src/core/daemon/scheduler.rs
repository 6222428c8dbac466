//! Shares the main thread between the member's engine and all other tasks.
//!
//! `LocalExecutor::run` polls 200 tasks in a row, however long they take. With expensive requests,
//! Raft's heartbeats and the other clients' responses would wait for all of them. So tasks run for
//! a limited time here, and then the engine gets a turn.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use futures_lite::future::or;
use smol::LocalExecutor;
use solder_base::time_slice::TimeSlice;

/// Runs the executor's tasks until `engine` completes. Each poll begins with `engine`.
pub(super) async fn run<T>(engine: impl Future<Output = T>, executor: &LocalExecutor<'_>) -> T {
    let mut next_task = pin!(executor.tick());
    let tasks = poll_fn(|context| {
        let slice = TimeSlice::start();
        while next_task.as_mut().poll(context).is_ready() {
            next_task.set(executor.tick());

            if slice.is_over() {
                context.waker().wake_by_ref();
                break;
            }
        }
        Poll::Pending
    });

    or(engine, tasks).await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::thread;

    use futures_lite::future::block_on;

    use super::*;

    #[test]
    fn the_engine_runs_between_expensive_tasks() {
        const TASKS: usize = 3;
        let finished = Cell::new(0);
        let executor = LocalExecutor::new();
        for _ in 0..TASKS {
            let expensive = async {
                thread::sleep(TimeSlice::LENGTH);
                finished.set(finished.get() + 1);
            };
            executor.spawn(expensive).detach();
        }

        let mut seen_by_engine = Vec::new();
        let engine = poll_fn(|context| {
            seen_by_engine.push(finished.get());
            context.waker().wake_by_ref();
            if finished.get() == TASKS { Poll::Ready(()) } else { Poll::Pending }
        });
        block_on(run(engine, &executor));

        assert_eq!(seen_by_engine, [0, 1, 2, 3]);
    }
}
