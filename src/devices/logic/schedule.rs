//! The daily windows of schedules and conditions, and their text form.
//!
//! A *window* has a start, an end and days of the week: `sunset-30m to 23:00 on mon-fri`. A board's
//! [`Calendar`](super::Calendar) decides when it is open.

use std::fmt;
use std::time::Duration;

use jiff::civil::Date;
use solder_base::input;

use super::AutomationError;
use super::action::excerpt;

pub(super) const HOUR_S: i64 = 3600;
pub(super) const NOON_S: i64 = 12 * HOUR_S;
pub(super) const DAY_S: i64 = 24 * HOUR_S;

/// With larger offsets, a time would no longer belong to the morning or the evening.
const OFFSET_MAX_S: i64 = 6 * HOUR_S;

const DAY_NAMES: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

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

        let time = if let Some(offset) = text.strip_prefix("sunrise") {
            parse_offset(offset).map(TimeOfDay::Sunrise)
        } else if let Some(offset) = text.strip_prefix("sunset") {
            parse_offset(offset).map(TimeOfDay::Sunset)
        } else {
            parse_clock(&text).map(TimeOfDay::Clock)
        };
        time.ok_or_else(|| AutomationError::InvalidTimeOfDay { excerpt: excerpt(raw) })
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

/// Parses `18`, `18:30`, `18.30.15`, `6:30pm` or `noon` into seconds after midnight.
fn parse_clock(text: &str) -> Option<i64> {
    match text {
        "midnight" => return Some(0),
        "noon" => return Some(NOON_S),
        _ => {}
    }

    let twelve_hour_time = text.strip_suffix("am").or(text.strip_suffix("pm"));
    let mut fields = twelve_hour_time.unwrap_or(text).split([':', '.']);

    let mut hour = parse_digits(fields.next()?)?;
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
    parse_digits(text).filter(|&number| number < 60 && text.len() == 2)
}

fn parse_digits(text: &str) -> Option<i64> {
    text.parse::<u8>().ok().map(i64::from)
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

    pub(super) fn contains(self, date: Date) -> bool {
        self.contains_day(date.weekday().to_monday_zero_offset().into())
    }

    /// `day` is counted from any Monday.
    pub(super) fn contains_day(self, day: i64) -> bool {
        self.0[day.rem_euclid(7) as usize]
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
