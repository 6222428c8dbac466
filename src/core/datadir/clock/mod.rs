//! Keeps time on a board whose clock may be wrong, and may be corrected at any moment.
//!
//! A board without a real-time clock (RTC) starts with the time of its last shutdown, which looks
//! plausible and may be days old. So Solder measures time by the uptime, which no correction
//! changes, and converts it to a date as late as possible. Only a *confirmed* clock, which NTP or
//! an RTC vouches for, may decide that something has expired.

mod confirmation;
pub mod role_times;

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use solder_base::tls::sha256;
use solder_base::types::{hex, test_variable};

pub use self::confirmation::{
    confirm, confirm_locally, confirm_with_backoff, earliest_now_s, is_confirmed,
};

/// A smaller change of the clock is not worth a write, because times are shown to the minute.
const STEP_MIN_S: u64 = 60;

/// A point in time during one boot of one machine. Unlike an `Instant`, it can be stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootInstant {
    boot: String,
    uptime_ms: u64,
}

impl BootInstant {
    /// The instant that is `delay` from now.
    pub fn after(delay: Duration) -> BootInstant {
        let deadline = uptime().saturating_add(delay);
        let uptime_ms = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
        BootInstant { boot: boot_id().to_owned(), uptime_ms }
    }

    /// The uptime at this instant, or `None` if it belongs to another boot or another machine.
    pub fn uptime(&self) -> Option<Duration> {
        if self.boot != boot_id() {
            return None;
        }
        Some(Duration::from_millis(self.uptime_ms))
    }
}

/// The time since this machine booted, including any time that it was suspended.
pub fn uptime() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// The Unix time that the clock shows, right or wrong.
pub fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// The Unix time of the boot according to the clock. It changes only when the clock is set.
pub fn booted_at_s() -> u64 {
    unix_time().saturating_sub(uptime()).as_secs()
}

/// Returns whether two Unix times for one event differ so much that the clock must have been set.
pub fn is_step(before_s: u64, after_s: u64) -> bool {
    before_s.abs_diff(after_s) > STEP_MIN_S
}

/// Identifies this boot of this machine. Without `/proc`, each process counts as a new boot.
pub fn boot_id() -> &'static str {
    static ID: LazyLock<String> = LazyLock::new(|| {
        let root = test_root().unwrap_or_else(|| "/".into());
        match fs::read(root.join("proc/sys/kernel/random/boot_id")) {
            Ok(id) if !id.is_empty() => hex(&sha256(&id)[..8]),
            _ => hex(fastrand::u64(..).to_be_bytes()),
        }
    });
    &ID
}

/// A directory that replaces `/`, so that a test can simulate reboots and NTP.
fn test_root() -> Option<PathBuf> {
    test_variable("SOLDER_TEST_CLOCK_ROOT").map(PathBuf::from)
}
