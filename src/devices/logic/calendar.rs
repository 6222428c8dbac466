//! Decides when a [`Window`] is open.
//!
//! A *span* is one occurrence of a window, in Unix time. A board's [`Calendar`] has the time zone
//! and the location that turn windows into spans.

use jiff::civil::Date;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Timestamp};

use super::schedule::{DAY_S, HOUR_S, NOON_S};
use super::{Location, SunEvent, TimeOfDay, Window};

/// A window from sunrise to an earlier time than this ends in the following night.
const NIGHT_END_S: i64 = 4 * HOUR_S;

/// Near the poles, the next change can be months away.
const SUN_SEARCH_DAYS: i64 = 380;
/// Other windows repeat weekly, although daylight saving time can swallow one occurrence.
const CLOCK_SEARCH_DAYS: i64 = 21;

/// A window that is open now may have started this many days ago.
const LOOKBACK_DAYS: i64 = 2;

/// A change is certain once the search is this many days past it. The windows of later dates start
/// too late to matter.
const LOOKAHEAD_DAYS: i64 = 2;

/// What a schedule needs to know about its board.
#[derive(Clone, Debug, PartialEq)]
pub struct Calendar {
    pub zone: TimeZone,
    pub location: Option<Location>,
}

/// One occurrence of a window, in Unix time. Spans sort by their start.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    start_s: i64,
    end_s: i64,
}

impl Calendar {
    /// Tells whether one of the windows is open at this Unix time, and when that changes. Windows
    /// that touch count as one.
    pub fn state_at(&self, windows: &[Window], now_s: i64) -> (bool, Option<i64>) {
        let Ok(first) = Timestamp::from_second(now_s - LOOKBACK_DAYS * DAY_S) else {
            return (false, None);
        };
        let mut date = self.zone.to_datetime(first).date();
        let mut spans = Vec::new();
        let mut is_open = false;

        // Add the spans of one date after another, until the next change is certain.
        let follows_sun = windows.iter().any(Window::needs_location);
        let search_days = if follows_sun { SUN_SEARCH_DAYS } else { CLOCK_SEARCH_DAYS };
        for days_from_now in -LOOKBACK_DAYS..search_days - LOOKBACK_DAYS {
            spans.extend(windows.iter().filter_map(|window| window.span_on(date, self)));
            spans.sort();

            let closes_at_s = open_until(&spans, now_s);
            let opens_at_s = spans.iter().map(|span| span.start_s).find(|&start_s| start_s > now_s);
            is_open = closes_at_s.is_some();

            let certain_until_s = now_s + (days_from_now - LOOKAHEAD_DAYS) * DAY_S;
            if let Some(change_s) = closes_at_s.or(opens_at_s)
                && change_s < certain_until_s
            {
                return (is_open, Some(change_s));
            }

            let Ok(tomorrow) = date.tomorrow() else { break };
            date = tomorrow;
        }
        (is_open, None)
    }

    /// Returns when the open window closes. Returns `None` if no window is open, or if the windows
    /// never close.
    pub fn window_end(&self, windows: &[Window], now_s: i64) -> Option<i64> {
        let (is_open, change_s) = self.state_at(windows, now_s);
        if is_open { change_s } else { None }
    }

    /// Formats a Unix time as `2026-12-24T18:00:00+01:00`.
    pub fn format(&self, unix_s: i64) -> String {
        let Ok(time) = Timestamp::from_second(unix_s) else { return String::new() };
        time.display_with_offset(self.zone.to_offset(time)).to_string()
    }
}

/// Follows the spans that overlap or touch from now on, and returns the end of the last one.
/// `None`: no span is open now.
fn open_until(sorted_spans: &[Span], now_s: i64) -> Option<i64> {
    let mut end_s = now_s;
    for span in sorted_spans {
        if span.start_s <= end_s {
            end_s = end_s.max(span.end_s);
        }
    }
    if end_s > now_s { Some(end_s) } else { None }
}

impl Window {
    /// The start and end of the window that starts on this date.
    fn span_on(&self, date: Date, calendar: &Calendar) -> Option<Span> {
        if !self.days.contains(date) {
            return None;
        }

        let start_s = self.from.unix_time_on(date, calendar, true)?;
        let end_on = |date| self.to.unix_time_on(date, calendar, false);
        let has_end_passed = end_on(date).is_none_or(|end_s| end_s <= start_s);

        let end_date =
            if self.ends_next_day(has_end_passed) { date.tomorrow().ok()? } else { date };
        let end_s = end_on(end_date)?;
        if start_s < end_s { Some(Span { start_s, end_s }) } else { None }
    }

    /// `has_end_passed`: on the day of its start, the time of its end is not after that start.
    pub(super) fn ends_next_day(&self, has_end_passed: bool) -> bool {
        use TimeOfDay::{Clock, Sunrise, Sunset};

        // With the seasons, the sun can move to either side of a clock time. In June, neither
        // "sunset to 21:00" nor "sunrise-2h to 03:30" may run until the next day.
        match (self.from, self.to) {
            (Clock(start), Clock(end)) => end < start,
            (Sunset(_), Sunrise(_)) => true,
            (Sunrise(_), Clock(end)) => has_end_passed && end < NIGHT_END_S,
            (from, to) => has_end_passed && !from.is_morning() && to.is_morning(),
        }
    }
}

impl TimeOfDay {
    fn is_morning(self) -> bool {
        matches!(self, TimeOfDay::Sunrise(_) | TimeOfDay::Clock(..NOON_S))
    }

    /// Returns the Unix time on this date. `None`: a window that starts or ends here does not open.
    fn unix_time_on(self, date: Date, calendar: &Calendar, is_start: bool) -> Option<i64> {
        let (is_sunset, offset_s) = match self {
            TimeOfDay::Clock(seconds) => return local_time(date, seconds, &calendar.zone),
            TimeOfDay::Sunrise(offset_s) => (false, offset_s),
            TimeOfDay::Sunset(offset_s) => (true, offset_s),
        };

        let location = calendar.location?;
        let noon_s = local_time(date, NOON_S, &calendar.zone)?;

        // A window from sunset or to sunrise is meant for the dark.
        let is_for_dark = is_sunset == is_start;
        match location.sun_event(noon_s, is_sunset) {
            SunEvent::At(time) => Some(time + offset_s),
            SunEvent::AlwaysUp(time) if !is_for_dark => Some(time),
            SunEvent::AlwaysDown(time) if is_for_dark => Some(time),
            SunEvent::AlwaysUp(_) | SunEvent::AlwaysDown(_) => None,
        }
    }
}

/// Converts a local time to Unix time. When daylight saving time starts or ends, a time that occurs
/// twice means its first occurrence, and a time that is skipped means the moment of the jump.
fn local_time(date: Date, seconds: i64, zone: &TimeZone) -> Option<i64> {
    let civil = date.at(0, 0, 0, 0).checked_add(SignedDuration::from_secs(seconds)).ok()?;
    let ambiguous = zone.to_ambiguous_timestamp(civil);

    let earlier = ambiguous.earlier().ok()?;
    let time = match ambiguous.offset() {
        AmbiguousOffset::Gap { .. } => zone.following(earlier).next()?.timestamp(),
        _ => earlier,
    };
    Some(time.as_second())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn berlin() -> Calendar {
        Calendar {
            zone: TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap(),
            location: Location::parse("52.52, 13.40").ok(),
        }
    }

    #[test]
    fn a_window_ends_on_the_same_day_if_the_sun_moves_its_start_before_its_end() {
        let calendar = berlin();
        for (window, now, expected) in [
            ("sunrise-2h to 03:30", "2026-06-21T03:00+02:00", "2026-06-21T03:30"),
            ("sunrise-2h to 03:30", "2026-06-21T12:00+02:00", "closed"),
            ("sunrise-2h to 03:30", "2026-12-21T12:00+01:00", "2026-12-22T03:30"),
            ("sunset-6h to 11:00", "2026-12-21T10:30+01:00", "2026-12-21T11:00"),
            ("12:00 to sunrise+5h", "2026-12-21T12:30+01:00", "2026-12-21T13:1"),
        ] {
            let now_s = now.parse::<Timestamp>().unwrap().as_second();
            let end_s = calendar.window_end(&[Window::parse(window).unwrap()], now_s);

            let end = end_s.map_or("closed".to_owned(), |end_s| calendar.format(end_s));
            assert!(end.starts_with(expected), "{window} at {now}: {end}");
        }
    }
}
