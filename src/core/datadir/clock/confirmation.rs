//! Finds out whether the system clock can be trusted. A board starts with the time of its last
//! shutdown, which may be days old. Its clock is *confirmed* once NTP or a real-time clock (RTC)
//! vouches for it, and stays confirmed until the process exits.
//!
//! Files and the kernel are checked first. If they cannot tell, Solder queries systemd-timedated
//! over D-Bus.
//!
//! A *step* is a jump of the clock when it is set. Steps show in the *boot time*, which is the
//! clock minus the uptime (`booted_at_s`) and is otherwise constant.

use std::fs;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use solder_base::blocking::unblock;
use solder_base::dbus::{Body, Bus, Method};
use solder_base::logging;
use solder_base::signal::within;

use super::{booted_at_s, is_step, test_root, uptime};

/// An RTC confirms the system clock if the two differ by no more than this.
const RTC_DIFFERENCE_MAX_S: u64 = 120;

/// The kernel's error estimate has this value while nothing synchronizes the clock.
const UNSYNCHRONIZED_ERROR_US: i32 = 16_000_000;

/// Each query starts systemd-timedated and writes to the journal, so a board that never gets NTP
/// asks less and less often.
const QUERY_PAUSE_MIN: Duration = Duration::from_secs(5);
const QUERY_PAUSE_MAX: Duration = Duration::from_hours(6);

/// Enough for a slow board to start systemd-timedated.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The earliest boot time that the clock has shown since it was confirmed. `None`: not confirmed.
static CONFIRMED_BOOT_S: Mutex<Option<u64>> = Mutex::new(None);

static LAST_QUERY: Mutex<Option<Query>> = Mutex::new(None);

/// When systemd-timedated was queried.
#[derive(Clone, Copy)]
struct Query {
    uptime: Duration,
    booted_at_s: u64,
    /// The time until the next query.
    pause: Duration,
}

/// Returns whether an earlier check has confirmed the clock.
pub fn is_confirmed() -> bool {
    lock(&CONFIRMED_BOOT_S).is_some()
}

/// The earliest Unix time that it can be now, or `None` if the clock is not confirmed.
///
/// If a confirmed clock steps from 12:00 to 15:00, one of the two times is wrong. This function
/// continues from 12:00, so that nothing expires early. After a step back to 09:00, it continues
/// from 09:00.
pub fn earliest_now_s() -> Option<u64> {
    let mut confirmed = lock(&CONFIRMED_BOOT_S);
    let earliest_s = confirmed.as_mut()?;
    *earliest_s = booted_at_s().min(*earliest_s);
    Some(*earliest_s + uptime().as_secs())
}

/// Checks the clock, and returns whether it is confirmed.
pub async fn confirm() -> bool {
    check(|| true).await
}

/// Like [`confirm`], but cheap enough to call regularly on a board that never gets NTP.
pub async fn confirm_with_backoff() -> bool {
    check(take_query_permit).await
}

/// Returns whether the clock is confirmed. Calls `may_query` only if the local check cannot tell,
/// to decide whether to ask systemd-timedated.
async fn check(may_query: fn() -> bool) -> bool {
    if is_confirmed() {
        return true;
    }

    let is_decided_locally = unblock(confirm_locally).await.is_some();
    if is_decided_locally {
        return is_confirmed();
    }

    if may_query() {
        let is_synchronized = within(QUERY_TIMEOUT, query_timedated()).await.flatten();
        if is_synchronized == Some(true) {
            set_confirmed();
        }
    }
    is_confirmed()
}

/// Checks the clock without asking another process. Returns `None` if that is not enough, as under
/// the packaged unit, which forbids the system call that reports what chrony or ntpd has done.
pub fn confirm_locally() -> Option<bool> {
    let is_confirmed = match test_root() {
        Some(root) => files_confirm(&root),
        None => files_confirm(Path::new("/")) || kernel_is_synchronized()?,
    };

    if is_confirmed {
        set_confirmed();
    }
    Some(is_confirmed)
}

/// Marks the clock as confirmed, unless it shows a date so early that it cannot have been set.
fn set_confirmed() {
    let is_plausible = logging::now_s().is_some();
    if is_plausible {
        lock(&CONFIRMED_BOOT_S).get_or_insert_with(booted_at_s);
    }
}

/// Returns whether a query is due, and schedules the next. A step of the clock resets the backoff.
fn take_query_permit() -> bool {
    let mut last_query = lock(&LAST_QUERY);
    let pause = match *last_query {
        Some(last) if is_step(last.booted_at_s, booted_at_s()) => QUERY_PAUSE_MIN,
        Some(last) if uptime() < last.uptime + last.pause => return false,
        Some(last) => QUERY_PAUSE_MAX.min(last.pause * 2),
        None => QUERY_PAUSE_MIN,
    };

    *last_query = Some(Query { uptime: uptime(), booted_at_s: booted_at_s(), pause });
    true
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Asks systemd whether NTP has synchronized the clock. Returns `None` if the query fails.
async fn query_timedated() -> Option<bool> {
    let service = "org.freedesktop.timedate1";
    let method = Method::get_property(service, "/org/freedesktop/timedate1");
    let body = Body::default().text(service).text("NTPSynchronized");

    let mut bus = Bus::connect().await.ok()?;
    bus.start_service(service).await.ok()?;
    let reply = bus.call(method, body).await.ok()?;
    reply.body().variant_bool().ok()
}

/// Looks for systemd-timesyncd's marker file, or for an RTC that agrees with the system clock. An
/// RTC that has lost power is unreadable, or restarts in 1970 or 2000.
fn files_confirm(root: &Path) -> bool {
    if root.join("run/systemd/timesync/synchronized").exists() {
        return true;
    }

    let Ok(rtcs) = fs::read_dir(root.join("sys/class/rtc")) else { return false };
    rtcs.filter_map(Result::ok)
        .filter_map(|rtc| rtc_difference_s(&rtc.path()))
        .any(|difference_s| difference_s <= RTC_DIFFERENCE_MAX_S)
}

/// The difference between an RTC and the system clock, if both have a time.
fn rtc_difference_s(rtc_dir: &Path) -> Option<u64> {
    let text = fs::read_to_string(rtc_dir.join("since_epoch")).ok()?;
    let rtc_s: u64 = text.trim().parse().ok()?;
    Some(rtc_s.abs_diff(logging::now_s()?))
}

/// Returns `None` if the system call fails or is forbidden.
#[allow(unsafe_code)]
fn kernel_is_synchronized() -> Option<bool> {
    // SAFETY: `timex` consists of integers. With `modes` zero, the call only fills it.
    let (result, state) = unsafe {
        let mut state: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&raw mut state), state)
    };

    if result < 0 {
        return None;
    }
    Some(state.maxerror < UNSYNCHRONIZED_ERROR_US.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_confirmed_by(file: &str, text: &str) -> bool {
        let root = tempfile::TempDir::new().expect("a temporary directory");
        let path = root.path().join(file);
        fs::create_dir_all(path.parent().expect("a parent directory")).expect("free space");
        fs::write(path, text).expect("free space");

        files_confirm(root.path())
    }

    #[test]
    fn only_ntp_and_a_running_rtc_confirm_the_clock() {
        let now_s = logging::now_s().expect("the clock is set");
        let rtc = "sys/class/rtc/rtc1/since_epoch";

        assert!(is_confirmed_by("run/systemd/timesync/synchronized", ""));
        assert!(is_confirmed_by(rtc, &format!("{now_s}\n")));

        for text in ["", "14\n", "946684814\n", &(now_s - 3600).to_string()] {
            assert!(!is_confirmed_by(rtc, text), "{text}");
        }
        for saved_time in ["etc/fake-hwclock.data", "var/lib/systemd/timesync/clock"] {
            assert!(!is_confirmed_by(saved_time, &logging::format_utc(now_s)));
        }
    }
}
