//! Hooks with which tests end a process as a power cut would, make it wait, or shorten its waits.

use std::time::Duration;

/// Marks that one step is done and the next one is not. Does nothing in a released build. In a build for tests, the process ends
/// here if `SOLDER_TEST_DIE_AT` in its environment has this name.
pub fn step(name: &str) {
    #[cfg(feature = "testing")]
    if std::env::var("SOLDER_TEST_DIE_AT").is_ok_and(|at| at == name) {
        // Ends at once, like kill -9: nothing more is written or closed.
        std::process::abort();
    }
    #[cfg(not(feature = "testing"))]
    let _ = name;
}

/// In a build for tests, waits here while `SOLDER_TEST_HOLD_AT` in the environment is `NAME=FILE` and that file exists. Creates
/// `FILE.reached` first, so that the test knows.
pub fn hold(name: &str) {
    #[cfg(feature = "testing")]
    if let Ok(at) = std::env::var("SOLDER_TEST_HOLD_AT")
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
    #[cfg(not(feature = "testing"))]
    let _ = name;
}

/// Returns one of the product's long waits unchanged. A build for tests divides it by `SOLDER_TEST_SPEEDUP` from the environment.
pub fn scaled(wait: Duration) -> Duration {
    #[cfg(feature = "testing")]
    if let Some(factor) = std::env::var("SOLDER_TEST_SPEEDUP").ok().and_then(|text| text.parse().ok()) {
        return wait.checked_div(factor).unwrap_or(wait);
    }
    wait
}
