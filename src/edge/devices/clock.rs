//! Decides whether schedules may trust the system clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::tz::TimeZone;
use solder_base::logging;
use solder_base::types::scaled_timeout;
use solder_client::rpc::conditions::CLOCK_NOT_SET;
use solder_control::device::controller::WallClock;
use solder_control::device::{Calendar, Location};
use solder_node::clock;
use solder_node::member::Cluster;

use super::settings::DeviceSettings;

/// The checks notice a jump of the clock, another time zone, and the first synchronization.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const UNTRUSTED_INTERVAL: Duration = Duration::from_secs(10);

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
    pub(super) fn start_check(
        &mut self,
        now: Duration,
    ) -> Option<impl Future<Output = ClockCheck> + use<>> {
        self.check_at.take_if(|at| *at <= now)?;
        let is_trusted = self.is_trusted;
        Some(async move {
            let zone = smol::unblock(TimeZone::system).await;
            (is_trusted || clock::confirm().await, zone)
        })
    }

    pub(super) fn finish_check(
        &mut self,
        now: Duration,
        (is_trusted, zone): ClockCheck,
        cluster: &Cluster,
    ) {
        match zone.iana_name() {
            _ if self.zone.as_ref() == Some(&zone) => {}
            _ if zone.is_unknown() => {
                log::warn!(
                    "schedules use UTC, because neither TZ nor /etc/localtime names a known time zone"
                )
            }
            name => log::info!(
                "schedules use the time zone {}",
                name.unwrap_or("from TZ or /etc/localtime")
            ),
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
