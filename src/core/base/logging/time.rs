//! Wall time as RFC 3339 in UTC, with milliseconds. Boards have no clock battery, so it is only for
//! display.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;

/// Appends the timestamp of a log line: `2026-05-01T06:07:08.009Z`.
pub(super) fn write(text: &mut String, now: SystemTime) {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let _ = write!(text, "{}.{:03}Z", date_and_time(since.as_secs()), since.subsec_millis());
}

/// Formats a Unix time in seconds: `2026-05-01T06:07:08Z`.
pub fn format_utc(seconds: u64) -> String {
    format!("{}Z", date_and_time(seconds))
}

/// Formats a Unix time in seconds in this machine's time zone, with a format as for `strftime`.
pub fn format_local(seconds: u64, format: &str) -> String {
    let zone = TimeZone::try_system().unwrap_or(TimeZone::UTC);
    match i64::try_from(seconds).map(Timestamp::from_second) {
        Ok(Ok(time)) => time.to_zoned_datetime(zone).strftime(format).to_string(),
        _ => format_utc(seconds),
    }
}

/// 2025-01-01. A clock that shows an earlier time has not been set.
const PLAUSIBLE_AFTER_S: u64 = 1_735_689_600;

/// Seconds since 1970. `None`: the clock has not been set yet.
pub fn now_s() -> Option<u64> {
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    if seconds > PLAUSIBLE_AFTER_S { Some(seconds) } else { None }
}

/// The current time, formatted by `format_utc`. `None` if the clock has not been set yet.
pub fn now_utc() -> Option<String> {
    now_s().map(format_utc)
}

fn date_and_time(seconds: u64) -> DateTime {
    date(1970, 1, 1).at(0, 0, 0, 0).saturating_add(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_dates_around_leap_days() {
        for (seconds, expected) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399, "2000-02-28T23:59:59.000Z"),
            (951_782_400, "2000-02-29T00:00:00.000Z"),
            (1_709_251_199, "2024-02-29T23:59:59.000Z"),
            (1_735_689_599, "2024-12-31T23:59:59.000Z"),
            (4_107_542_400, "2100-03-01T00:00:00.000Z"),
        ] {
            let mut text = String::new();
            write(&mut text, UNIX_EPOCH + Duration::from_secs(seconds));
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn times_before_1970_are_clamped() {
        let mut text = String::new();
        write(&mut text, UNIX_EPOCH - Duration::from_secs(5));
        assert_eq!(text, "1970-01-01T00:00:00.000Z");
    }

    #[test]
    fn each_day_follows_the_one_before() {
        let mut previous = date_and_time(0).date();

        for day in 1..200_000 {
            let current = date_and_time(day * 86_400).date();
            assert_eq!(current, previous.tomorrow().expect("a date in range"));
            previous = current;
        }
    }
}
