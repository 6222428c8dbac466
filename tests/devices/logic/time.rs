//! Short constructors for durations, timestamps and calendars.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use solder_device_logic::controller::GracePeriods;
use solder_device_logic::{Calendar, Location};

pub(crate) const HOUR: Duration = secs(3600);

/// Berlin's time zone, as a POSIX TZ string.
pub(crate) const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) const fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Converts a time such as `2026-01-05T12:00Z` to Unix seconds.
pub(crate) fn unix_s(time: &str) -> i64 {
    time.parse::<Timestamp>().unwrap().as_second()
}

/// `zone` is a POSIX TZ string. `location` is "latitude, longitude", or empty if it is unknown.
pub(crate) fn calendar(zone: &str, location: &str) -> Calendar {
    Calendar { zone: TimeZone::posix(zone).unwrap(), location: Location::parse(location).ok() }
}

/// The grace periods of a cluster with the default election timeout.
pub(crate) const GRACE: GracePeriods =
    GracePeriods { check_interval: secs(1), overdue_after: secs(8), stale_after: secs(14) };
