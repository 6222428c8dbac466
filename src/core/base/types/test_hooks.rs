//! Test hooks that crash the process as a power failure would, pause it, or change its timeouts.
//!
//! The tests run the same binary as `cargo run`, so that it is compiled only once. A hook therefore
//! does nothing until a `SOLDER_TEST_` variable turns it on. Release builds ignore those variables.

use std::path::Path;
use std::time::Duration;
use std::{env, fs, process, thread};

/// How often a paused process checks whether it may continue.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Whether this build has the test hooks, the deliberate bugs and the checks of invariants.
pub const HAS_TEST_HOOKS: bool = cfg!(debug_assertions);

/// Reads an environment variable that only has an effect in a debug build.
pub fn test_variable(name: &str) -> Option<String> {
    if HAS_TEST_HOOKS { env::var(name).ok() } else { None }
}

/// Marks a crash point between two steps. In a debug build, the process aborts here if
/// the environment variable `SOLDER_TEST_DIE_AT` equals `name`. Otherwise this does nothing.
pub fn crash_point(name: &str) {
    if test_variable("SOLDER_TEST_DIE_AT").as_deref() == Some(name) {
        // Exit immediately, like kill -9, without writing or closing anything.
        process::abort();
    }
}

/// Marks a pause point. In a debug build, the process waits here while
/// `SOLDER_TEST_HOLD_AT` is `NAME=FILE` and that file exists. It first creates `FILE.reached` to
/// notify the test.
pub fn pause_point(name: &str) {
    let Some(setting) = test_variable("SOLDER_TEST_HOLD_AT") else { return };
    let Some((point, file)) = setting.split_once('=') else { return };
    if point != name {
        return;
    }

    let path = Path::new(file);
    if path.exists() {
        fs::write(format!("{file}.reached"), "")
            .expect("a test that holds a process gives it a directory");
    }

    while path.exists() {
        thread::sleep(PAUSE_POLL_INTERVAL);
    }
}

/// Returns a short deadline unchanged. In a debug build, extends it to outlast the stalls of a busy
/// machine if `SOLDER_TEST_BUSY` is set.
pub fn relaxed_deadline(deadline: Duration) -> Duration {
    const FACTOR: u32 = 20;
    if test_variable("SOLDER_TEST_BUSY").is_some() {
        deadline.saturating_mul(FACTOR)
    } else {
        deadline
    }
}

/// Returns a long timeout unchanged. In a debug build, divides it by
/// `SOLDER_TEST_SPEEDUP` if that is set.
pub fn scaled_timeout(wait: Duration) -> Duration {
    if let Some(speedup) = test_variable("SOLDER_TEST_SPEEDUP")
        && let Ok(factor) = speedup.parse()
    {
        return wait.checked_div(factor).unwrap_or(wait);
    }
    wait
}
