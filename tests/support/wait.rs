//! Polls until a condition holds.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

/// Much longer than any step takes on a busy machine. A test that waits this long has failed.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until `holds` returns true. `what` describes the condition.
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    until_ok(TIMEOUT, || if holds() { Ok(()) } else { Err(format!("not true: {what}")) });
}

/// Repeats `attempt` until it succeeds. After `timeout`, the test fails with the last error.
#[track_caller]
pub fn until_ok<T, E: Debug>(timeout: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => thread::sleep(pause(start, timeout, &error)),
        }
    }
}

/// Like [`until`], but lets the other tasks of this thread run while it waits.
pub async fn until_async(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        async_io::Timer::after(pause(start, TIMEOUT, &what)).await;
    }
}

/// Returns the time until the next attempt, which grows so that long waits use little CPU time.
#[track_caller]
fn pause(start: Instant, timeout: Duration, error: &dyn Debug) -> Duration {
    let elapsed = start.elapsed();
    assert!(
        elapsed < timeout,
        "timed out after {timeout:?}: {}",
        format!("{error:?}").replace("\\n", "\n")
    );
    (elapsed / 10).clamp(Duration::from_millis(2), Duration::from_millis(200))
}
