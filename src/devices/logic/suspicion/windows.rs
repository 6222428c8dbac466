//! Decides whether time windows can be open together.
//!
//! The answer is exact for clock times. Clients do not know a board's location, so for the sun this
//! module relies only on what holds everywhere: sunrise and sunset alternate, and each is at most
//! 12 hours from solar noon.

use std::ops::RangeInclusive;

use crate::schedule::{DAY_S, HOUR_S, NOON_S};
use crate::{RuleCondition, TimeOfDay, Window};

/// Solar noon on the clock. It is inside this range wherever the board has its local time zone.
const SOLAR_NOON_S: RangeInclusive<i64> = 10 * HOUR_S..=16 * HOUR_S;

/// Two occurrences that overlap start at most this many days apart.
const DISTANCE_MAX_DAYS: i64 = 2;

/// A time on a day, which is counted from a Monday.
#[derive(Clone, Copy)]
struct Moment {
    day: i64,
    time: TimeOfDay,
}

/// One occurrence of a window. If the day of its end depends on the sun, this is the later day.
#[derive(Clone, Copy)]
struct Occurrence {
    start: Moment,
    end: Moment,
}

/// Ignores states and comparisons.
pub(super) fn can_be_open(conditions: &[&RuleCondition]) -> bool {
    let windows: Vec<&[Window]> =
        conditions.iter().filter_map(|condition| condition.windows()).collect();
    windows.len() < 2 || can_overlap(&windows, &mut Vec::new())
}

/// Looks for an occurrence of each condition that overlaps all `chosen` occurrences. Intervals that
/// overlap in pairs have a moment in common.
fn can_overlap(conditions: &[&[Window]], chosen: &mut Vec<Occurrence>) -> bool {
    let Some((windows, others)) = conditions.split_first() else { return true };
    let days = match chosen.first() {
        Some(first) => first.start.day - DISTANCE_MAX_DAYS..=first.start.day + DISTANCE_MAX_DAYS,
        None => 0..=6,
    };

    for day in days {
        for occurrence in windows.iter().filter_map(|window| Occurrence::on(day, window)) {
            if chosen.iter().any(|other| occurrence.is_apart_from(other)) {
                continue;
            }

            chosen.push(occurrence);
            if can_overlap(others, chosen) {
                return true;
            }
            chosen.pop();
        }
    }
    false
}

impl Occurrence {
    fn on(day: i64, window: &Window) -> Option<Occurrence> {
        let has_end_passed = true;
        let end_day = day + i64::from(window.ends_next_day(has_end_passed));
        window.days.contains_day(day).then_some(Occurrence {
            start: Moment { day, time: window.from },
            end: Moment { day: end_day, time: window.to },
        })
    }

    fn is_apart_from(&self, other: &Occurrence) -> bool {
        self.end.is_never_after(other.start) || other.end.is_never_after(self.start)
    }
}

impl Moment {
    fn is_never_after(self, other: Moment) -> bool {
        let by_sun = self.sun_event().zip(other.sun_event()).is_some_and(
            |((event, offset_s), (other_event, other_offset_s))| {
                if event == other_event {
                    offset_s <= other_offset_s
                } else {
                    // A day or a night can be arbitrarily short.
                    event < other_event && offset_s <= 0 && other_offset_s >= 0
                }
            },
        );
        by_sun || self.clock_range_s().end() <= other.clock_range_s().start()
    }

    /// Numbers the sunrises and sunsets in their order. Also returns the offset.
    fn sun_event(self) -> Option<(i64, i64)> {
        match self.time {
            TimeOfDay::Clock(_) => None,
            TimeOfDay::Sunrise(offset_s) => Some((2 * self.day, offset_s)),
            TimeOfDay::Sunset(offset_s) => Some((2 * self.day + 1, offset_s)),
        }
    }

    /// When this can be, in seconds after the start of the first Monday.
    fn clock_range_s(self) -> RangeInclusive<i64> {
        let (earliest_noon_s, latest_noon_s) = SOLAR_NOON_S.into_inner();
        let (earliest_s, latest_s, offset_s) = match self.time {
            TimeOfDay::Clock(seconds) => (seconds, seconds, 0),
            TimeOfDay::Sunrise(offset_s) => (earliest_noon_s - NOON_S, latest_noon_s, offset_s),
            TimeOfDay::Sunset(offset_s) => (earliest_noon_s, latest_noon_s + NOON_S, offset_s),
        };

        // An offset does not apply on a polar day.
        let midnight_s = self.day * DAY_S;
        midnight_s + earliest_s + offset_s.min(0)..=midnight_s + latest_s + offset_s.max(0)
    }
}
