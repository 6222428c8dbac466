//! Test hooks that crash the process as a power failure would, pause it, or change its timeouts.

use std::path::Path;
use std::time::Duration;
use std::{env, fs, process, thread};

/// How often a paused process checks whether it may continue.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Reads an environment variable that only has an effect with the `testing` feature.
fn test_variable(name: &str) -> Option<String> {
    if cfg!(feature = "testing") { env::var(name).ok() } else { None }
}

/// Marks a crash point between two steps. With the `testing` feature, the process aborts here if
/// the environment variable `SOLDER_TEST_DIE_AT` equals `name`. Otherwise this does nothing.
pub fn crash_point(name: &str) {
    if test_variable("SOLDER_TEST_DIE_AT").as_deref() == Some(name) {
        // Exit immediately, like kill -9, without writing or closing anything.
        process::abort();
    }
}

/// Marks a pause point. With the `testing` feature, the process waits here while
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

/// Returns a short deadline unchanged. With the `testing` feature, extends it to outlast the stalls
/// of a busy machine.
pub const fn relaxed_deadline(deadline: Duration) -> Duration {
    const FACTOR: u32 = 20;
    if cfg!(feature = "testing") { deadline.saturating_mul(FACTOR) } else { deadline }
}

/// Returns a long timeout unchanged. With the `testing` feature, divides it by
/// `SOLDER_TEST_SPEEDUP` if that is set.
pub fn scaled_timeout(wait: Duration) -> Duration {
    if let Some(speedup) = test_variable("SOLDER_TEST_SPEEDUP")
        && let Ok(factor) = speedup.parse()
    {
        return wait.checked_div(factor).unwrap_or(wait);
    }
    wait
}
