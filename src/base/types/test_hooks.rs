//! Test hooks that crash the process as a power failure would, pause it, or shorten its timeouts.

use std::time::Duration;

/// Marks a crash point between two steps. With the `testing` feature, the process aborts here if
/// the environment variable `SOLDER_TEST_DIE_AT` equals `name`. Otherwise this does nothing.
pub fn crash_point(name: &str) {
    if cfg!(feature = "testing") && std::env::var("SOLDER_TEST_DIE_AT").is_ok_and(|at| at == name) {
        // Exit immediately, like kill -9, without writing or closing anything.
        std::process::abort();
    }
}

/// Marks a pause point. With the `testing` feature, the process waits here while
/// `SOLDER_TEST_HOLD_AT` is `NAME=FILE` and that file exists. It first creates `FILE.reached` to
/// notify the test.
pub fn pause_point(name: &str) {
    if cfg!(feature = "testing")
        && let Ok(at) = std::env::var("SOLDER_TEST_HOLD_AT")
        && let Some((held, file)) = at.split_once('=')
        && held == name
    {
        if std::path::Path::new(file).exists() {
            std::fs::write(format!("{file}.reached"), "")
                .expect("a test that holds a process gives it a directory");
        }
        while std::path::Path::new(file).exists() {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    }
}

/// Returns a long timeout unchanged. With the `testing` feature, divides it by
/// `SOLDER_TEST_SPEEDUP` if that is set.
pub fn scaled_timeout(wait: Duration) -> Duration {
    #[cfg(feature = "testing")]
    if let Some(factor) =
        std::env::var("SOLDER_TEST_SPEEDUP").ok().and_then(|text| text.parse().ok())
    {
        return wait.checked_div(factor).unwrap_or(wait);
    }
    wait
}
