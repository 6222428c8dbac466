//! Parses the start of a period, for `gpio history --since`.

use jiff::civil::{DateTime, Time};
use jiff::{Timestamp, ZonedDateTime};
use solder_base::input;

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum SinceError {
    #[error(
        "{0:?} is not a valid value for --since: write for example 24h, 7d, today, yesterday, \
         06:00 or 2027-01-31"
    )]
    Invalid(String),
    #[error("{0:?} is in the future")]
    Future(String),
}

/// A date or a time without an offset is in the time zone of `now`.
pub(super) fn parse(raw: &str, now: &ZonedDateTime) -> Result<Timestamp, SinceError> {
    let text = input::unquote(raw).to_lowercase();
    match start_of(&text, now) {
        None => Err(SinceError::Invalid(raw.to_owned())),
        Some(start) if start > now.timestamp() => Err(SinceError::Future(raw.to_owned())),
        Some(start) => Ok(start),
    }
}

fn start_of(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let in_zone =
        |time: DateTime| Some(time.to_zoned_datetime(now.time_zone().clone()).ok()?.timestamp());
    let today = now.date();

    // A bare number could be hours, a time of day or a year.
    if text.parse::<f64>().is_ok() {
        return None;
    }
    let duration = text.trim_start_matches('-').trim_end_matches("ago");
    if let Ok(duration) = input::parse_duration(duration, input::SECOND) {
        return now.timestamp().checked_sub(duration).ok();
    }

    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time);
    }
    if let Ok(time) = text.parse::<DateTime>() {
        return in_zone(time);
    }
    match text {
        "today" | "midnight" => in_zone(today.into()),
        "yesterday" => in_zone(today.yesterday().ok()?.into()),
        _ => {
            // The most recent time at which the clock showed this. The parser needs two digits.
            let time: Time = format!("{text:0>5}").parse().ok()?;
            let day = if time <= now.time() { today } else { today.yesterday().ok()? };
            in_zone(day.to_datetime(time))
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::tz::{self, TimeZone};

    use super::*;

    fn since(text: &str) -> Result<String, SinceError> {
        let now: Timestamp = "2027-03-10T11:00:00Z".parse().expect("a valid time");
        let now = now.to_zoned_datetime(TimeZone::fixed(tz::offset(1)));
        parse(text, &now).map(|start| start.to_string())
    }

    #[test]
    fn accepts_durations_days_and_times() {
        for (text, start) in [
            ("24h", "2027-03-09T11:00:00Z"),
            ("2 days ago", "2027-03-08T11:00:00Z"),
            ("-90min", "2027-03-10T09:30:00Z"),
            ("Today", "2027-03-09T23:00:00Z"),
            ("yesterday", "2027-03-08T23:00:00Z"),
            ("6:30", "2027-03-10T05:30:00Z"),
            ("22:00", "2027-03-09T21:00:00Z"),
            ("2027-03-05", "2027-03-04T23:00:00Z"),
            ("2027-03-05 18:00", "2027-03-05T17:00:00Z"),
            ("2027-03-05T18:00:00Z", "2027-03-05T18:00:00Z"),
        ] {
            assert_eq!(since(text).as_deref(), Ok(start), "{text}");
        }
    }

    #[test]
    fn rejects_what_is_ambiguous_or_in_the_future() {
        for text in ["24", "2027", "03/05/2027", "soon", ""] {
            assert_eq!(since(text), Err(SinceError::Invalid(text.to_owned())));
        }
        assert_eq!(since("2027-03-11"), Err(SinceError::Future("2027-03-11".to_owned())));
    }
}
