//! Schedules: the daily windows in which an output is on.

use std::fmt;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::{AmbiguousOffset, TimeZone};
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
const SEARCH_DAYS: usize = 380;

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

impl TimeOfDay {
    /// Parses `18:00`, `6:30pm`, `sunrise` or `sunset-30m`.
    pub fn parse(raw: &str) -> Result<TimeOfDay, AutomationError> {
        let text = input::unquote(raw).to_ascii_lowercase().replace(' ', "").replace('−', "-");
        let time = match (text.strip_prefix("sunrise"), text.strip_prefix("sunset")) {
            (Some(offset), _) => parse_offset(offset).map(TimeOfDay::Sunrise),
            (_, Some(offset)) => parse_offset(offset).map(TimeOfDay::Sunset),
            _ => parse_clock(&text.replace("midnight", "0").replace("noon", "12"))
                .map(TimeOfDay::Clock),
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
        // A window from sunset or to sunrise is meant for the dark.
        let is_for_dark = is_sunset == is_start;
        match calendar.location?.sun_event(local_time(date, NOON_S, &calendar.zone)?, is_sunset) {
            SunEvent::At(time) => Some(time + offset_s),
            SunEvent::AlwaysUp(time) => (!is_for_dark).then_some(time),
            SunEvent::AlwaysDown(time) => is_for_dark.then_some(time),
        }
    }
}

fn parse_offset(text: &str) -> Option<i64> {
    let Some(time) = text.strip_prefix(['+', '-']) else { return text.is_empty().then_some(0) };
    let seconds = input::ceil_seconds(input::parse_duration(time, 60 * input::SECOND).ok()?);
    (seconds <= OFFSET_MAX_S).then_some(if text.starts_with('-') { -seconds } else { seconds })
}

fn parse_clock(text: &str) -> Option<i64> {
    let half_day = text.strip_suffix("am").or(text.strip_suffix("pm"));
    let mut parts = half_day.unwrap_or(text).split([':', '.']);
    let hour = i64::from(parts.next()?.parse::<u8>().ok()?);
    let base_60 =
        |part: &str| part.parse::<u8>().ok().filter(|number| *number < 60 && part.len() == 2);
    let after_hour = match parts.map(base_60).collect::<Option<Vec<u8>>>()?[..] {
        [] => 0,
        [minute] => 60 * i64::from(minute),
        [minute, second] => 60 * i64::from(minute) + i64::from(second),
        _ => return None,
    };
    let hour = match half_day {
        Some(_) => {
            (1..=12).contains(&hour).then_some(hour % 12 + 12 * i64::from(text.ends_with("pm")))?
        }
        None => hour,
    };
    Some(hour * HOUR_S + after_hour).filter(|seconds| *seconds <= DAY_S)
}

/// A time that occurs twice means its first occurrence. A time that is skipped means the moment of
/// the jump.
fn local_time(date: Date, seconds: i64, zone: &TimeZone) -> Option<i64> {
    let civil = date.at(0, 0, 0, 0).checked_add(jiff::SignedDuration::from_secs(seconds)).ok()?;
    let ambiguous = zone.to_ambiguous_timestamp(civil);
    let time = match ambiguous.offset() {
        AmbiguousOffset::Gap { .. } => {
            zone.following(ambiguous.earlier().ok()?).next()?.timestamp()
        }
        _ => ambiguous.earlier().ok()?,
    };
    Some(time.as_second())
}

impl fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, offset_s) = match *self {
            TimeOfDay::Clock(s) if s % 60 == 0 => {
                return write!(f, "{:02}:{:02}", s / HOUR_S, s / 60 % 60);
            }
            TimeOfDay::Clock(s) => {
                return write!(f, "{}:{:02}", TimeOfDay::Clock(s - s % 60), s % 60);
            }
            TimeOfDay::Sunrise(offset_s) => ("sunrise", offset_s),
            TimeOfDay::Sunset(offset_s) => ("sunset", offset_s),
        };
        let offset = input::write_duration(std::time::Duration::from_secs(offset_s.unsigned_abs()));
        match offset_s {
            0 => f.write_str(name),
            _ => write!(f, "{name}{}{offset}", if offset_s < 0 { '-' } else { '+' }),
        }
    }
}

impl Days {
    pub const ALL: Days = Days([true; 7]);

    /// Parses `mon-fri`, `sat,sun`, `weekends` or `daily`.
    pub fn parse(raw: &str) -> Result<Days, AutomationError> {
        let invalid = || AutomationError::InvalidDays { excerpt: excerpt(raw) };
        let text = input::unquote(raw).to_ascii_lowercase().replace('–', "-").replace(" - ", "-");
        let number =
            |name: &str| DAY_NAMES.iter().position(|day| name.len() >= 2 && day.starts_with(name));
        let mut days = [false; 7];
        for item in text.split([',', ' ']).filter(|item| !item.is_empty()) {
            let (first, last) = match item {
                "daily" | "all" => ("mon", "sun"),
                "weekdays" => ("mon", "fri"),
                "weekend" | "weekends" => ("sat", "sun"),
                _ => item.split_once('-').unwrap_or((item, item)),
            };
            let (first, last) = number(first).zip(number(last)).ok_or_else(invalid)?;
            (first..=first + (last + 7 - first) % 7).for_each(|day| days[day % 7] = true);
        }
        if days.contains(&true) { Ok(Days(days)) } else { Err(invalid()) }
    }
}

impl fmt::Display for Days {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (numbers, name) =
            (Vec::from_iter((0..7).filter(|day| self.0[*day])), |day: usize| &DAY_NAMES[day][..3]);
        let runs = numbers.chunk_by(|day, next| day + 1 == *next).map(|run| match *run {
            [first, .., last] => format!("{}-{}", name(first), name(last)),
            _ => name(run[0]).to_owned(),
        });
        f.write_str(&runs.collect::<Vec<_>>().join(","))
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
    fn span_on(&self, date: Date, calendar: &Calendar) -> Option<(i64, i64)> {
        // "sunset to 21:00" must stay closed on a summer evening, instead of running until the next
        // one.
        let crosses_midnight = match (self.from, self.to) {
            (TimeOfDay::Clock(start), TimeOfDay::Clock(end)) => end < start,
            (TimeOfDay::Sunrise(_), TimeOfDay::Clock(end)) => end < NIGHT_END_S,
            (from, to) => !from.is_morning() && to.is_morning(),
        };
        let end_date = if crosses_midnight { date.tomorrow().ok()? } else { date };
        let is_listed = self.days.0[date.weekday().to_monday_zero_offset() as usize];
        let times = self
            .from
            .unix_time_on(date, calendar, true)
            .zip(self.to.unix_time_on(end_date, calendar, false));
        times.filter(|(start, end)| is_listed && start < end)
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.from, self.to)?;
        if self.days == Days::ALL { Ok(()) } else { write!(f, " on {}", self.days) }
    }
}

impl Calendar {
    /// Tells whether one of the windows is open at this Unix time, and when that changes. Windows
    /// that touch count as one.
    pub fn state_at(&self, windows: &[Window], now_s: i64) -> (bool, Option<i64>) {
        // A window that is open now may have started on an earlier date. Dates are added until the
        // next change is certain.
        let Ok(first) = Timestamp::from_second(now_s - 2 * DAY_S) else { return (false, None) };
        let mut spans = Vec::new();
        let mut state = (false, None);
        let dates = std::iter::successors(Some(self.zone.to_datetime(first).date()), |date| {
            date.tomorrow().ok()
        });
        for (day_index, date) in dates.take(SEARCH_DAYS).enumerate() {
            spans.extend(windows.iter().filter_map(|window| window.span_on(date, self)));
            spans.sort();
            // Follow the spans that overlap or touch, from now on. If that gets beyond now, a
            // window is open until `end`.
            let extend =
                |end: i64, span: &(i64, i64)| if span.0 <= end { end.max(span.1) } else { end };
            let end = spans.iter().fold(now_s, extend);
            let next_start = spans.iter().map(|span| span.0).find(|start| *start > now_s);
            state = if end > now_s { (true, Some(end)) } else { (false, next_start) };
            // The windows of later dates start too late to matter.
            if state.1.is_some_and(|change| change < now_s + (day_index as i64 - 4) * DAY_S) {
                return state;
            }
        }
        (state.0, None)
    }

    /// Formats a Unix time as `2026-12-24T18:00:00+01:00`.
    pub fn format(&self, unix_s: i64) -> String {
        let local =
            |time: Timestamp| time.display_with_offset(self.zone.to_offset(time)).to_string();
        Timestamp::from_second(unix_s).map(local).unwrap_or_default()
    }
}
