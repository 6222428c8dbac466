//! The model of an output with a weekly schedule, as the manual describes it.
//!
//! The model works out in advance whether the schedule is on in each minute of the year. The output
//! follows each change of the schedule. A command overrides the schedule until its next change.
//! A start ends a command for "on", but not one for "off".
//!
//! The `year` tests run real device controllers for a simulated year, and compare a lamp with this
//! model. Times are whole minutes.

use std::fmt::{self, Display, Formatter};
use std::ops::Range;

use fastrand::Rng;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::{MINUTES_PER_DAY, MINUTES_PER_YEAR, START_S};

/// The model also covers this many minutes before the year, because the clock may be wrong.
const MARGIN: usize = 10 * MINUTES_PER_DAY;

const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const SUNDAY: usize = 6;

/// One period of a schedule. If it ends before it starts, it runs past midnight.
pub(crate) struct Window {
    start_minute: usize,
    end_minute: usize,
    /// The days on which the window opens, from Monday to Sunday.
    days: [bool; 7],
}

/// Returns two daily windows around the times at which DST changes happen (02:00 and midnight),
/// and a long window on random days.
pub(crate) fn random_windows(rng: &mut Rng) -> [Window; 3] {
    let early = Window::random_daily(rng, minute_of_day(1, 30)..minute_of_day(3, 0), 5..120);
    let late = Window::random_daily(rng, minute_of_day(23, 0)..minute_of_day(24, 30), 5..90);
    let mut long = Window::random_daily(rng, minute_of_day(5, 0)..minute_of_day(23, 20), 5..900);

    // The long window always includes Sunday, so that it has at least one day.
    for is_included in &mut long.days[..SUNDAY] {
        *is_included = rng.bool();
    }
    [early, late, long]
}

fn minute_of_day(hour: usize, minute: usize) -> usize {
    hour * 60 + minute
}

impl Window {
    /// Chooses a start and a length from these ranges, which are in minutes.
    fn random_daily(rng: &mut Rng, start: Range<usize>, length: Range<usize>) -> Window {
        let start_minute = rng.usize(start) % MINUTES_PER_DAY;
        let end_minute = (start_minute + rng.usize(length)) % MINUTES_PER_DAY;
        Window { start_minute, end_minute, days: [true; 7] }
    }

    fn is_open(&self, time: DateTime) -> bool {
        let minute = time.hour() as usize * 60 + time.minute() as usize;
        let today = time.weekday().to_monday_zero_offset() as usize;
        let yesterday = (today + 6) % 7;

        if self.start_minute < self.end_minute {
            self.days[today] && (self.start_minute..self.end_minute).contains(&minute)
        } else {
            (self.days[today] && minute >= self.start_minute)
                || (self.days[yesterday] && minute < self.end_minute)
        }
    }
}

/// Writes the window in the controller's syntax, such as `6:30 to 8:00 on mon,sun`.
impl Display for Window {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let time = |minute: usize| format!("{}:{:02}", minute / 60, minute % 60);
        let days: Vec<_> = (0..7).filter(|&day| self.days[day]).map(|day| WEEKDAYS[day]).collect();
        write!(f, "{} to {} on {}", time(self.start_minute), time(self.end_minute), days.join(","))
    }
}

#[derive(Default)]
pub(crate) struct ScheduleModel {
    /// Whether a window is open in each minute, starting [`MARGIN`] minutes before the year.
    is_open: Vec<bool>,
    /// What the schedule wants.
    wants_on: bool,
    /// The index in `is_open` at which that changes next.
    next_change: Option<usize>,
    /// The index at which an "off" from before the start ends. It waits for a trusted clock.
    restored_off_end: Option<usize>,
    /// The predicted level while the board runs.
    pub(crate) is_on: bool,
}

impl ScheduleModel {
    pub(crate) fn new(windows: &[Window], zone: &TimeZone) -> ScheduleModel {
        let mut is_open = Vec::new();
        let mut local_time = DateTime::MIN;
        // One margin is before the year. Two are after it, for a wrong clock and for the next
        // change.
        for index in 0..MINUTES_PER_YEAR + 3 * MARGIN {
            let unix_s = START_S + 60 * (index as i64 - MARGIN as i64);
            // When DST repeats an hour, time stands still for the schedule.
            local_time = local_time.max(zone.to_datetime(Timestamp::from_second(unix_s).unwrap()));
            is_open.push(windows.iter().any(|window| window.is_open(local_time)));
        }
        ScheduleModel { is_open, ..ScheduleModel::default() }
    }

    /// The output keeps this level until the schedule's next change.
    pub(crate) fn command(&mut self, is_on: bool) {
        self.is_on = is_on;
        self.restored_off_end = None;
    }

    pub(crate) fn start(&mut self, clock: Option<isize>) {
        if self.wants_on && !self.is_on {
            self.restored_off_end = self.next_change;
        }
        self.wants_on = false;
        self.is_on = false;
        self.observe_clock_jump(clock);
    }

    /// `clock` is the minute of the year that the board's clock shows, or `None` if the clock is
    /// not trusted. The schedule is off without a clock.
    pub(crate) fn observe_clock(&mut self, clock: Option<isize>) {
        let now = to_index(clock);
        let wants_on = now.is_some_and(|now| self.is_open[now]);

        // A jump over a whole window counts as a change, although the wanted level is the same.
        let is_change_due = self.next_change.is_some_and(|next| now.is_none_or(|now| now >= next));
        if wants_on != self.wants_on || is_change_due {
            self.wants_on = wants_on;
            self.is_on = wants_on;
            self.find_next_change(now);
        }

        if let Some(now) = now
            && self.restored_off_end.take().is_some_and(|end| now < end)
        {
            self.is_on = false;
        }
    }

    /// Like `observe_clock`, but the clock may have moved in either direction.
    pub(crate) fn observe_clock_jump(&mut self, clock: Option<isize>) {
        self.observe_clock(clock);
        self.find_next_change(to_index(clock));
    }

    fn find_next_change(&mut self, now: Option<usize>) {
        self.next_change = match now {
            Some(now) => {
                (now..self.is_open.len()).find(|&later| self.is_open[later] != self.wants_on)
            }
            None => None,
        };
    }
}

fn to_index(clock: Option<isize>) -> Option<usize> {
    clock.map(|minute| MARGIN.saturating_add_signed(minute))
}
