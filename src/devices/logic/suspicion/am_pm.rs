//! Finds a window in which a time could be am or pm.
//!
//! The parser reads a time without am or pm on the 24-hour clock. These windows suggest that their
//! author did not:
//!
//! | The other end is | Ambiguous | Clear |
//! |---|---|---|
//! | a time with am or pm | `6:30 to 7pm`, `6pm to 11:00` | `06:30 to 7pm`, `6pm to 23:00` |
//! | noon or midnight | `noon to 3`, `6 to midnight` | `9 to noon`, `midnight to 6` |
//! | sunrise or sunset | `sunset to 11`, `3 to sunset` | `sunset to 2`, `sunset to 11:00` |
//! | an hour up to 12 | `9 to 5` | `9 to 11`, `22 to 6`, `10:00 to 06:00` |
//!
//! The form in which Solder itself writes a window is always clear.

use std::ops::RangeInclusive;

use solder_base::input;

use crate::condition::{split_at_while, split_window};
use crate::schedule::{DAY_S, HOUR_S, NOON_S};
use crate::{Days, TimeOfDay};

/// A window for the night rarely starts or ends at these hours of the morning.
const EVENING_HOURS: RangeInclusive<i64> = 7..=12;
/// A window for the day rarely starts or ends at these hours of the night.
const AFTERNOON_HOURS: RangeInclusive<i64> = 1..=5;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{window}' is ambiguous, because {time} could be {am} or {pm}")]
pub struct AmbiguousWindow {
    window: String,
    time: String,
    am: TimeOfDay,
    pm: TimeOfDay,
    /// The start and the end that were probably meant, in a form that is clear.
    pub likely: [String; 2],
    /// The other way to read them.
    unlikely: [String; 2],
    days: Days,
}

/// One end of a window.
#[derive(Clone, Copy)]
struct End<'a> {
    text: &'a str,
    time: TimeOfDay,
    notation: Notation,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Notation {
    /// `7pm`
    AmPm,
    /// `noon`
    Word,
    /// `sunset-30m`
    Sun,
    /// `06:30` and `18:30`
    TwentyFourHours,
    /// `10:30`, which both clocks write alike.
    Shared,
    /// `6:30` and `11`
    Short,
}

impl AmbiguousWindow {
    /// Checks the two ends of a window as they were typed.
    pub fn find(from: &str, to: &str, days: Days) -> Option<AmbiguousWindow> {
        use Notation::{AmPm, Shared, Short, Sun, Word};

        let (from, to) = (End::parse(from)?, End::parse(to)?);
        let is_start = matches!(from.notation, Shared | Short) && !matches!(to.notation, Short);
        let (unclear, other) = if is_start { (from, to) } else { (to, from) };

        let literal_s = unclear.seconds()?;
        let shifted_s = (literal_s + NOON_S) % DAY_S;
        let length_with = |time_s: i64| {
            let difference_s = other.seconds()? - time_s;
            Some(length_s(if is_start { difference_s } else { -difference_s }))
        };
        let is_shifted = if other.notation == Sun {
            let is_night = matches!(from.time, TimeOfDay::Sunset(_))
                || matches!(to.time, TimeOfDay::Sunrise(_));
            let hours = if is_night { EVENING_HOURS } else { AFTERNOON_HOURS };
            hours.contains(&(literal_s / HOUR_S))
        } else {
            length_with(shifted_s) < length_with(literal_s)
        };

        let is_ambiguous = match (unclear.notation, other.notation) {
            (Shared | Short, AmPm) => true,
            (Short, Word | Sun) => is_shifted,
            (Short, Shared | Short) => is_shifted && to.seconds() < from.seconds(),
            _ => false,
        };
        if !is_ambiguous {
            return None;
        }

        let spell = |time_s: i64| {
            let mut ends = [other.clear_text(), unclear.with_am_pm(time_s)];
            if is_start {
                ends.reverse();
            }
            ends
        };
        Some(AmbiguousWindow {
            window: format!("{} to {}", from.text, to.text),
            time: unclear.text.to_owned(),
            am: TimeOfDay::Clock(literal_s.min(shifted_s)),
            pm: TimeOfDay::Clock(literal_s.max(shifted_s)),
            likely: spell(if is_shifted { shifted_s } else { literal_s }),
            unlikely: spell(if is_shifted { literal_s } else { shifted_s }),
            days,
        })
    }

    /// Checks one condition.
    pub(crate) fn in_condition(text: &str) -> Option<AmbiguousWindow> {
        let [from, to, days] = split_window(input::unquote(text))?;
        AmbiguousWindow::find(&from, &to, Days::parse(&days).ok()?)
    }

    /// Checks all windows in the value of a key.
    pub(crate) fn in_value(value: &str) -> Option<AmbiguousWindow> {
        let lowercase = input::unquote(value).to_ascii_lowercase();
        let text = format!(" {}", lowercase.trim_prefix("paused"));

        let mut rest = Some(text.as_str());
        let clauses = std::iter::from_fn(|| {
            let text = rest.take()?;
            let Some((clause, after)) = split_at_while(text) else { return Some(text) };
            rest = Some(after);
            Some(clause)
        });
        clauses
            .flat_map(|clause| clause.split(';'))
            .filter(|condition| !condition.contains('/'))
            .find_map(AmbiguousWindow::in_condition)
    }

    /// Both readings in quotes, the likely one first.
    pub(crate) fn corrections(&self) -> String {
        let days =
            if self.days == Days::ALL { String::new() } else { format!(" on {}", self.days) };
        let [likely, unlikely] =
            [&self.likely, &self.unlikely].map(|[from, to]| format!("'{from} to {to}{days}'"));

        let [from, to] = self.unlikely.each_ref().map(|time| TimeOfDay::parse(time));
        if from == to { likely } else { format!("{likely}, or {unlikely}") }
    }
}

impl<'a> End<'a> {
    fn parse(raw: &'a str) -> Option<End<'a>> {
        let text = input::unquote(raw);
        let time = TimeOfDay::parse(text).ok()?;
        let lowercase = text.to_ascii_lowercase();

        let notation = match time {
            TimeOfDay::Sunrise(_) | TimeOfDay::Sunset(_) => Notation::Sun,
            _ if lowercase.ends_with("am") || lowercase.ends_with("pm") => Notation::AmPm,
            _ if text.starts_with(char::is_alphabetic) => Notation::Word,
            TimeOfDay::Clock(seconds) if text.starts_with('0') || seconds / HOUR_S > 12 => {
                Notation::TwentyFourHours
            }
            _ if text.find([':', '.']) == Some(2) => Notation::Shared,
            _ => Notation::Short,
        };
        Some(End { text, time, notation })
    }

    fn seconds(self) -> Option<i64> {
        if let TimeOfDay::Clock(seconds) = self.time { Some(seconds) } else { None }
    }

    fn with_am_pm(self, time_s: i64) -> String {
        format!("{}{}", self.text, if time_s < NOON_S { "am" } else { "pm" })
    }

    fn clear_text(self) -> String {
        match (self.notation, self.seconds()) {
            (Notation::Shared | Notation::Short, Some(time_s)) => self.with_am_pm(time_s),
            _ => self.text.to_owned(),
        }
    }
}

/// The length of a window whose end is this much after its start. An empty window is not valid, so
/// it counts as the longest.
fn length_s(difference_s: i64) -> i64 {
    (difference_s - 1).rem_euclid(DAY_S) + 1
}
