//! The thread that renews leases, so that they do not depend on the program polling anything.
//!
//! It has its own executor: on a shared executor, one busy task of the program would delay every
//! renewal. The thread starts with the first task, and sleeps while there is none.

use std::future::pending;
use std::sync::Once;
use std::thread;

use async_executor::{Executor, Task};

static EXECUTOR: Executor<'static> = Executor::new();

/// Runs `future` on the background thread. Dropping the task cancels it. It must never block.
pub(super) fn spawn<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    static START: Once = Once::new();
    START.call_once(|| {
        thread::Builder::new()
            .name("solder-client".to_owned())
            .spawn(|| async_io::block_on(EXECUTOR.run(pending::<()>())))
            .expect("cannot start the thread that renews leases");
    });

    EXECUTOR.spawn(future)
}
