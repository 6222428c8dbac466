//! Decides whether schedules may trust the system clock.
//!
//! A board without an RTC boots with a wrong time. So the clock is *trusted* only once NTP or an
//! RTC has confirmed it, or if the config has `trust-clock`. The task that runs the devices checks
//! the clock and the time zone periodically, and passes the result to their controller.
//!
//! The parameters `now` and `elapsed` are the monotonic time since that controller started.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::tz::TimeZone;
use solder_base::blocking::unblock;
use solder_base::logging;
use solder_base::types::scaled_timeout;
use solder_client::rpc::conditions::CLOCK_NOT_SET;
use solder_datadir::clock;
use solder_device_logic::controller::WallClock;
use solder_device_logic::{Calendar, Location};
use solder_member::Cluster;

use super::settings::DeviceSettings;

/// The checks notice a jump of the clock, another time zone, and the first synchronization.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const UNTRUSTED_INTERVAL: Duration = Duration::from_secs(10);

/// Two clocks cannot be read at the same instant, so a rule for 22:00 may switch a moment early.
/// This is added to the times of events, so that they are not rounded down to 21:59:59.
const ROUNDING_MARGIN: Duration = Duration::from_millis(20);

/// The result of one check.
pub(super) struct ClockCheck {
    /// `None`: it was not checked, because of `trust-clock`.
    is_confirmed: Option<bool>,
    zone: TimeZone,
}

pub(super) struct ClockMonitor {
    location: Option<Location>,
    /// The setting `trust-clock`.
    trusts_clock: bool,
    /// Once the clock has been confirmed, it stays confirmed until the next boot.
    is_confirmed: bool,
    /// The verdict of the last check.
    is_trusted: bool,
    /// `None`: the first check has not finished.
    zone: Option<TimeZone>,
    /// The zone that was logged last. It outlasts `stop`, because each timed command starts the
    /// checks again and would log it again.
    logged_zone: Option<TimeZone>,
    /// The condition `clock-not-set` is raised.
    is_warning: bool,
    /// When the next check is due. `None`: a check is running.
    pub(super) check_at: Option<Duration>,
}

impl ClockMonitor {
    pub(super) fn new(settings: &DeviceSettings) -> ClockMonitor {
        ClockMonitor {
            location: settings.location,
            trusts_clock: settings.trusts_clock,
            is_confirmed: false,
            is_trusted: settings.trusts_clock,
            zone: None,
            logged_zone: None,
            is_warning: false,
            check_at: Some(Duration::ZERO),
        }
    }

    /// Applies reloaded settings. The last verdict holds until a new check has finished, so that
    /// removing `trust-clock` interrupts no schedule on a board with NTP.
    pub(super) fn reconfigure(&mut self, settings: &DeviceSettings) {
        self.location = settings.location;
        self.trusts_clock = settings.trusts_clock;

        if let Some(check_at) = &mut self.check_at {
            *check_at = Duration::ZERO;
        }
    }

    /// Returns the time of day in the form that the controller needs.
    pub(super) fn read(&self, elapsed: Duration) -> WallClock {
        let unix_time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let Some(zone) = self.zone.clone() else { return WallClock::Unchecked };
        if !self.is_set() {
            return WallClock::Untrusted;
        }

        let started_at_ms = unix_time.as_millis() as i64 - elapsed.as_millis() as i64;
        WallClock::Trusted(started_at_ms, Calendar { zone, location: self.location })
    }

    /// Returns whether the clock is trusted and shows a plausible date.
    fn is_set(&self) -> bool {
        self.is_trusted && logging::now_s().is_some()
    }

    /// Starts a check if one is due. Its result goes to [`ClockMonitor::finish_check`].
    pub(super) fn start_check(
        &mut self,
        now: Duration,
    ) -> Option<impl Future<Output = ClockCheck> + use<>> {
        let is_due = self.check_at.is_some_and(|at| at <= now);
        if !is_due {
            return None;
        }
        self.check_at = None;

        let trusts_clock = self.trusts_clock;
        let was_confirmed = self.is_confirmed;
        Some(async move {
            let zone = unblock(TimeZone::system).await;
            let is_confirmed =
                if trusts_clock { None } else { Some(was_confirmed || clock::confirm().await) };
            ClockCheck { is_confirmed, zone }
        })
    }

    /// Applies the result of a check, and schedules the next check.
    pub(super) fn finish_check(&mut self, now: Duration, check: ClockCheck) {
        if let Some(is_confirmed) = check.is_confirmed {
            self.is_confirmed = is_confirmed;
        } else if !self.trusts_clock {
            // A reload has removed `trust-clock` during the check.
            self.check_at = Some(now);
            return;
        }

        if self.logged_zone.as_ref() != Some(&check.zone) {
            log_time_zone(&check.zone);
            self.logged_zone = Some(check.zone.clone());
        }
        self.is_trusted = self.trusts_clock || self.is_confirmed;
        self.zone = Some(check.zone);

        let interval = if self.is_set() { CHECK_INTERVAL } else { UNTRUSTED_INTERVAL };
        self.check_at = Some(now + scaled_timeout(interval));
    }

    /// Reports `clock-not-set` while time windows wait for the clock. Timers work without it.
    pub(super) fn update_warning(&mut self, has_windows: bool, cluster: &Cluster) {
        let should_warn = has_windows && self.zone.is_some() && !self.is_set();
        if should_warn == self.is_warning {
            return;
        }
        self.is_warning = should_warn;

        if !should_warn {
            cluster.clear(CLOCK_NOT_SET);
        } else {
            cluster.report(CLOCK_NOT_SET.report(
                "the clock is not synchronized, so this board's schedules and time conditions keep \
                 their outputs off",
            ));
        }
    }

    /// Stops the checks, because the board no longer uses the time of day.
    pub(super) fn stop(&mut self) {
        if self.zone.is_none() {
            return;
        }
        self.zone = None;

        // Check immediately when the board gets a schedule again.
        if let Some(check_at) = &mut self.check_at {
            *check_at = Duration::ZERO;
        }
    }
}

fn log_time_zone(zone: &TimeZone) {
    if zone.is_unknown() {
        log::warn!(
            "schedules use UTC, because neither TZ nor /etc/localtime names a known time zone"
        );
    } else {
        let name = zone.iana_name().unwrap_or("from TZ or /etc/localtime");
        log::info!("schedules use the time zone {name}");
    }
}

/// The Unix time at which a clock that now shows `elapsed` showed zero. `None`: the system clock
/// has not been set.
pub(super) fn unix_time_of_zero(elapsed: Duration) -> Option<Duration> {
    logging::now_s()?;
    let unix_time = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    (unix_time + ROUNDING_MARGIN).checked_sub(elapsed)
}
