//! Delays for long-running commands: backoff between retries, and jitter so that boards act at
//! different times.

use std::time::Duration;

pub use solder_base::types::Backoff;

/// For a cluster that does not respond. A retry costs little.
pub const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));

/// For a user's command that fails. Each attempt may write to the disk or disturb a program.
pub const RERUN: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// Returns a random delay between zero and `--splay`.
pub fn jitter(splay: Option<Duration>) -> Duration {
    splay.unwrap_or_default().mul_f64(fastrand::f64())
}
