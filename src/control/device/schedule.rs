//! Schedules: the daily windows in which an output is on.
//!
//! A *window* has a start, an end and days of the week: `sunset-30m to 23:00 on mon-fri`. A *span*
//! is one occurrence of a window, in Unix time. A board's [`Calendar`] has the time zone and the
//! location that turn windows into spans.

use std::fmt;
use std::time::Duration;

use jiff::civil::Date;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use solder_base::input;

use super::action::excerpt;
use super::{AutomationError, Location, SunEvent};

const HOUR_S: i64 = 3600;
const NOON_S: i64 = 12 * HOUR_S;
const DAY_S: i64 = 24 * HOUR_S;

/// A window from sunrise to an earlier time than this ends in the following night.
const NIGHT_END_S: i64 = 4 * HOUR_S;

/// With larger offsets, a time would no longer belong to the morning or the evening.
const OFFSET_MAX_S: i64 = 6 * HOUR_S;

/// Near the poles, the next change can be months away.
const SEARCH_DAYS: i64 = 380;

/// A window that is open now may have started this many days ago.
const LOOKBACK_DAYS: i64 = 2;

/// A change is certain once the search is this many days past it. The windows of later dates start
/// too late to matter.
const LOOKAHEAD_DAYS: i64 = 2;

const DAY_NAMES: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// What a schedule needs to know about its board.
#[derive(Clone, Debug, PartialEq)]
pub struct Calendar {
    pub zone: TimeZone,
    pub location: Option<Location>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub from: TimeOfDay,
    pub to: TimeOfDay,
    /// The days on which the window starts.
    pub days: Days,
}

/// Seconds after midnight, sunrise or sunset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeOfDay {
    Clock(i64),
    Sunrise(i64),
    Sunset(i64),
}

/// Days of the week, from Monday to Sunday.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Days([bool; 7]);

/// One occurrence of a window, in Unix time. Spans sort by their start.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    start_s: i64,
    end_s: i64,
}

impl TimeOfDay {
    /// Parses `18:00`, `6:30pm`, `sunrise` or `sunset-30m`.
    pub fn parse(raw: &str) -> Result<TimeOfDay, AutomationError> {
        let text = input::unquote(raw).to_ascii_lowercase().replace(' ', "").replace('−', "-");

        let time = if let Some(offset) = text.strip_prefix("sunrise") {
            parse_offset(offset).map(TimeOfDay::Sunrise)
        } else if let Some(offset) = text.strip_prefix("sunset") {
            parse_offset(offset).map(TimeOfDay::Sunset)
        } else {
            let clock = text.replace("midnight", "0").replace("noon", "12");
            parse_clock(&clock).map(TimeOfDay::Clock)
        };
        time.ok_or_else(|| AutomationError::InvalidTimeOfDay { excerpt: excerpt(raw) })
    }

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

/// Parses `+1h`, `-30m` or the empty text into seconds. A number without a unit means minutes.
fn parse_offset(text: &str) -> Option<i64> {
    if text.is_empty() {
        return Some(0);
    }

    let magnitude = text.strip_prefix(['+', '-'])?;
    let duration = input::parse_duration(magnitude, 60 * input::SECOND).ok()?;
    let seconds = input::ceil_seconds(duration);
    if seconds > OFFSET_MAX_S {
        return None;
    }

    if text.starts_with('-') { Some(-seconds) } else { Some(seconds) }
}

/// Parses `18`, `18:30`, `18.30.15` or `6:30pm` into seconds after midnight.
fn parse_clock(text: &str) -> Option<i64> {
    let twelve_hour_time = text.strip_suffix("am").or(text.strip_suffix("pm"));
    let mut fields = twelve_hour_time.unwrap_or(text).split([':', '.']);

    let mut hour = i64::from(fields.next()?.parse::<u8>().ok()?);
    let minute = parse_minute_or_second(fields.next().unwrap_or("00"))?;
    let second = parse_minute_or_second(fields.next().unwrap_or("00"))?;
    if fields.next().is_some() {
        return None;
    }

    if twelve_hour_time.is_some() {
        if !(1..=12).contains(&hour) {
            return None;
        }
        hour %= 12;
        if text.ends_with("pm") {
            hour += 12;
        }
    }

    let seconds = hour * HOUR_S + minute * 60 + second;
    if seconds <= DAY_S { Some(seconds) } else { None }
}

fn parse_minute_or_second(text: &str) -> Option<i64> {
    match text.parse::<u8>() {
        Ok(number) if number < 60 && text.len() == 2 => Some(i64::from(number)),
        _ => None,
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

impl fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            TimeOfDay::Clock(seconds) => write_clock(f, seconds),
            TimeOfDay::Sunrise(offset_s) => write_sun_event(f, "sunrise", offset_s),
            TimeOfDay::Sunset(offset_s) => write_sun_event(f, "sunset", offset_s),
        }
    }
}

fn write_clock(f: &mut fmt::Formatter<'_>, seconds: i64) -> fmt::Result {
    let hour = seconds / HOUR_S;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;

    write!(f, "{hour:02}:{minute:02}")?;
    if second != 0 {
        write!(f, ":{second:02}")?;
    }
    Ok(())
}

fn write_sun_event(f: &mut fmt::Formatter<'_>, name: &str, offset_s: i64) -> fmt::Result {
    if offset_s == 0 {
        return f.write_str(name);
    }

    let sign = if offset_s < 0 { '-' } else { '+' };
    let offset = input::write_duration(Duration::from_secs(offset_s.unsigned_abs()));
    write!(f, "{name}{sign}{offset}")
}

impl Days {
    pub const ALL: Days = Days([true; 7]);

    /// Parses `mon-fri`, `sat,sun`, `weekends` or `daily`.
    pub fn parse(raw: &str) -> Result<Days, AutomationError> {
        let invalid = || AutomationError::InvalidDays { excerpt: excerpt(raw) };
        let text = input::unquote(raw).to_ascii_lowercase().replace('–', "-").replace(" - ", "-");

        let mut days = [false; 7];
        for item in text.split([',', ' ']).filter(|item| !item.is_empty()) {
            let (first, last) = match item {
                "daily" | "all" => ("mon", "sun"),
                "weekdays" => ("mon", "fri"),
                "weekend" | "weekends" => ("sat", "sun"),
                _ => item.split_once('-').unwrap_or((item, item)),
            };
            let first = parse_day(first).ok_or_else(invalid)?;
            let last = parse_day(last).ok_or_else(invalid)?;

            // A range such as `fri-mon` continues into the next week.
            let end = if last < first { last + 7 } else { last };
            for day in first..=end {
                days[day % 7] = true;
            }
        }

        if days.contains(&true) { Ok(Days(days)) } else { Err(invalid()) }
    }

    fn contains(self, date: Date) -> bool {
        self.0[date.weekday().to_monday_zero_offset() as usize]
    }
}

/// Returns the index of the day whose name starts with this text. One letter could be ambiguous.
fn parse_day(text: &str) -> Option<usize> {
    if text.len() < 2 {
        return None;
    }
    DAY_NAMES.iter().position(|name| name.starts_with(text))
}

impl fmt::Display for Days {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let abbreviation = |day: usize| &DAY_NAMES[day][..3];
        let days: Vec<usize> = (0..7).filter(|&day| self.0[day]).collect();

        let mut ranges = Vec::new();
        for consecutive in days.chunk_by(|day, next| day + 1 == *next) {
            let range = match *consecutive {
                [first, .., last] => format!("{}-{}", abbreviation(first), abbreviation(last)),
                _ => abbreviation(consecutive[0]).to_owned(),
            };
            ranges.push(range);
        }
        f.write_str(&ranges.join(","))
    }
}

impl Window {
    /// Parses `sunset-30m to 23:00 on mon-fri`.
    pub fn parse(raw: &str) -> Result<Window, AutomationError> {
        let text = raw.to_ascii_lowercase();
        let (times, days) = text.split_once(" on ").unwrap_or((&text, "daily"));
        let invalid = || AutomationError::InvalidWindow { excerpt: excerpt(raw) };
        let (from, to) = times.split_once(" to ").ok_or_else(invalid)?;

        Window::new(TimeOfDay::parse(from)?, TimeOfDay::parse(to)?, Days::parse(days)?)
    }

    pub fn new(from: TimeOfDay, to: TimeOfDay, days: Days) -> Result<Window, AutomationError> {
        use TimeOfDay::{Clock, Sunrise, Sunset};

        match (from, to) {
            (Clock(start), Clock(end)) if start % DAY_S == end || start == end => {
                Err(AutomationError::EmptyWindow { at: to })
            }
            (Sunrise(start), Sunrise(end)) | (Sunset(start), Sunset(end)) if start >= end => {
                Err(AutomationError::ReversedWindow { from, to })
            }
            _ => Ok(Window { from, to, days }),
        }
    }

    pub fn needs_location(&self) -> bool {
        !matches!((self.from, self.to), (TimeOfDay::Clock(_), TimeOfDay::Clock(_)))
    }

    /// The start and end of the window that starts on this date.
    fn span_on(&self, date: Date, calendar: &Calendar) -> Option<Span> {
        if !self.days.contains(date) {
            return None;
        }

        // "sunset to 21:00" must stay closed on a summer evening, instead of running until the next
        // one.
        let crosses_midnight = match (self.from, self.to) {
            (TimeOfDay::Clock(start), TimeOfDay::Clock(end)) => end < start,
            (TimeOfDay::Sunrise(_), TimeOfDay::Clock(end)) => end < NIGHT_END_S,
            (from, to) => !from.is_morning() && to.is_morning(),
        };
        let end_date = if crosses_midnight { date.tomorrow().ok()? } else { date };

        let start_s = self.from.unix_time_on(date, calendar, true)?;
        let end_s = self.to.unix_time_on(end_date, calendar, false)?;
        if start_s < end_s { Some(Span { start_s, end_s }) } else { None }
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.from, self.to)?;
        if self.days != Days::ALL {
            write!(f, " on {}", self.days)?;
        }
        Ok(())
    }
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
        for days_from_now in -LOOKBACK_DAYS..SEARCH_DAYS - LOOKBACK_DAYS {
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
