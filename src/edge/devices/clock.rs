//! Decides whether schedules may trust the system clock.
//!
//! A board without a real-time clock (RTC) starts with the time of its last shutdown, which looks plausible and may be
//! days old. So the clock counts only once NTP has synchronized it, or if an RTC shows the same time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, path::Path};

use jiff::tz::TimeZone;
use solder_base::dbus::{Body, Bus, Method};
use solder_base::signal::unblock;
use solder_base::{logging, types::scaled_timeout};
use solder_client::rpc::conditions::CLOCK_NOT_SET;
use solder_control::device::{Calendar, Location, controller::WallClock};
use solder_node::member::Cluster;

use super::settings::DeviceSettings;

/// The checks notice a jump of the clock, another time zone, and the first synchronization.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const UNTRUSTED_INTERVAL: Duration = Duration::from_secs(10);

const RTC_DIFFERENCE_MAX_S: u64 = 120;

/// The kernel's error estimate has this value while nothing synchronizes the clock.
const UNSYNCHRONIZED_ERROR_US: i32 = 16_000_000;

/// Whether the clock can be trusted, and the time zone.
type ClockCheck = (bool, TimeZone);

pub(super) struct ClockMonitor {
    location: Option<Location>,
    /// Once the clock has been confirmed, it stays trusted until the next boot.
    is_trusted: bool,
    /// `None`: the first check has not finished.
    zone: Option<TimeZone>,
    /// `None`: a check is running.
    pub(super) check_at: Option<Duration>,
}

impl ClockMonitor {
    pub(super) fn new(settings: &DeviceSettings) -> ClockMonitor {
        ClockMonitor {
            location: settings.location,
            is_trusted: settings.trusts_clock,
            zone: None,
            check_at: Some(Duration::ZERO),
        }
    }

    /// `elapsed` is the controller's time.
    pub(super) fn read(&self, elapsed: Duration) -> WallClock {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        match self.zone.clone() {
            None => WallClock::Unchecked,
            Some(_) if !self.is_set() => WallClock::Untrusted,
            Some(zone) => {
                let zero_ms = unix.as_millis() as i64 - elapsed.as_millis() as i64;
                WallClock::Trusted(zero_ms, Calendar { zone, location: self.location })
            }
        }
    }

    fn is_set(&self) -> bool {
        self.is_trusted && logging::now_s().is_some()
    }

    /// Starts a check if one is due. Its result goes to [`ClockMonitor::finish_check`].
    pub(super) fn start_check(&mut self, now: Duration) -> Option<impl Future<Output = ClockCheck> + use<>> {
        self.check_at.take_if(|at| *at <= now)?;
        let is_trusted = self.is_trusted;
        Some(async move {
            let (is_confirmed, zone) =
                unblock(move || (is_trusted || is_confirmed(Path::new("/")), TimeZone::system())).await;
            (is_confirmed || is_synchronized().await, zone)
        })
    }

    pub(super) fn finish_check(&mut self, now: Duration, (is_trusted, zone): ClockCheck, cluster: &Cluster) {
        match zone.iana_name() {
            _ if self.zone.as_ref() == Some(&zone) => {}
            _ if zone.is_unknown() => {
                log::warn!("schedules use UTC, because neither TZ nor /etc/localtime names a known time zone")
            }
            name => log::info!("schedules use the time zone {}", name.unwrap_or("from TZ or /etc/localtime")),
        }
        (self.is_trusted, self.zone) = (is_trusted, Some(zone));
        let interval = if self.is_set() { CHECK_INTERVAL } else { UNTRUSTED_INTERVAL };
        self.check_at = Some(now + scaled_timeout(interval));
        if self.is_set() {
            return cluster.clear(CLOCK_NOT_SET);
        }
        cluster.report(CLOCK_NOT_SET.with(
            "the clock is not synchronized, so this board's schedules keep their outputs off",
            "set up NTP (see `timedatectl`) or add an RTC. If you set the clock yourself, add `trust-clock \
             = true` to the board's config file",
        ));
    }

    /// Stops the checks, because the board no longer has schedules.
    pub(super) fn stop(&mut self, cluster: &Cluster) {
        if self.zone.take().is_some() {
            self.check_at = self.check_at.and(Some(Duration::ZERO));
            cluster.clear(CLOCK_NOT_SET);
        }
    }
}

/// Looks for systemd-timesyncd's marker file, or for an RTC that agrees with the system clock. An RTC that has lost
/// power is unreadable, or restarts in 1970 or 2000.
fn is_confirmed(root: &Path) -> bool {
    let agrees = |rtc: fs::DirEntry| {
        let rtc_s: u64 = fs::read_to_string(rtc.path().join("since_epoch")).ok()?.trim().parse().ok()?;
        Some(rtc_s.abs_diff(logging::now_s()?) <= RTC_DIFFERENCE_MAX_S)
    };
    let mut rtcs = fs::read_dir(root.join("sys/class/rtc")).into_iter().flatten().flatten();
    root.join("run/systemd/timesync/synchronized").exists() || rtcs.any(|rtc| agrees(rtc) == Some(true))
}

/// Queries the kernel's synchronization status, which chrony and ntpd also set. The packaged systemd unit forbids that
/// system call, so the fallback is to query systemd-timedated.
async fn is_synchronized() -> bool {
    let query_systemd = async {
        let service = "org.freedesktop.timedate1";
        let method = Method::get_property(service, "/org/freedesktop/timedate1");
        let body = Body::default().text(service).text("NTPSynchronized");
        let mut bus = Bus::connect().await.ok()?;
        bus.start_service(service).await.ok()?;
        bus.call(method, body).await.ok()?.body().variant_bool().ok()
    };
    match kernel_is_synchronized() {
        Some(is_synchronized) => is_synchronized,
        None => query_systemd.await == Some(true),
    }
}

#[allow(unsafe_code)]
fn kernel_is_synchronized() -> Option<bool> {
    // SAFETY: `timex` consists of integers. With `modes` zero, the call only fills it.
    let (result, state) = unsafe {
        let mut state: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&raw mut state), state)
    };
    (result >= 0).then(|| state.maxerror < UNSYNCHRONIZED_ERROR_US.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_confirmed_by(file: &str, text: &str) -> bool {
        let root = tempfile::TempDir::new().expect("a temporary directory");
        let path = root.path().join(file);
        fs::create_dir_all(path.parent().expect("it has one"))
            .and_then(|()| fs::write(path, text))
            .expect("free space");
        is_confirmed(root.path())
    }

    #[test]
    fn only_ntp_and_a_running_rtc_confirm_the_clock() {
        let (now_s, rtc) = (logging::now_s().expect("the clock is set"), "sys/class/rtc/rtc1/since_epoch");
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
