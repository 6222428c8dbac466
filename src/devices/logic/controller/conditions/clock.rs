//! Converts between the controller's time and the time of day.

use std::time::Duration;

use solder_base::logging::format_utc;

use crate::controller::common::Deadlines;
use crate::{Calendar, Trust};

/// A clock that moves by more than this has been set.
const CLOCK_JUMP: Duration = Duration::from_secs(1);

/// The time of day.
#[derive(Clone, Debug, Default)]
pub enum WallClock {
    /// It has not been checked yet, so conditions on the time wait.
    #[default]
    Unchecked,
    /// It may be wrong, so conditions on the time are unknown.
    Untrusted,
    /// The Unix time of the controller's time zero, in milliseconds.
    Trusted(i64, Calendar),
}

impl WallClock {
    pub(crate) fn trust(&self) -> Trust {
        match self {
            WallClock::Unchecked => Trust::Unread,
            WallClock::Untrusted => Trust::Unknown,
            WallClock::Trusted(..) => Trust::Current,
        }
    }

    pub(crate) fn calendar(&self) -> Option<&Calendar> {
        if let WallClock::Trusted(_, calendar) = self { Some(calendar) } else { None }
    }

    /// Converts a time of the controller to Unix time, rounding down.
    pub(crate) fn unix_s(&self, at: Duration) -> Option<i64> {
        let WallClock::Trusted(zero_ms, _) = self else { return None };
        let at_ms = i64::try_from(at.as_millis()).ok()?;
        Some(zero_ms.checked_add(at_ms)? / 1000)
    }

    /// Converts a Unix time to a time of the controller. Times before its start become zero.
    pub(crate) fn controller_time(&self, unix_s: i64) -> Option<Duration> {
        let WallClock::Trusted(zero_ms, _) = self else { return None };
        let at_ms = unix_s.saturating_mul(1000).saturating_sub(*zero_ms);
        Some(Duration::from_millis(u64::try_from(at_ms).unwrap_or(0)))
    }

    /// Formats a time of the controller as RFC 3339.
    pub(crate) fn format(&self, at: Duration) -> Option<String> {
        Some(self.calendar()?.format(self.unix_s(at)?))
    }

    pub(crate) fn wake_at(&self, unix_s: Option<i64>, timer: &mut Deadlines) {
        if let Some(at) = unix_s.and_then(|unix_s| self.controller_time(unix_s)) {
            timer.wake_at(at);
        }
    }
}

/// Converts the controller's time to UTC.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UtcClock {
    /// Unix time at the controller's time zero. `None`: the system clock has not been set.
    zero: Option<Duration>,
}

impl UtcClock {
    /// Formats a time of the controller. The text is empty if the clock has not been set.
    pub(crate) fn utc(self, at: Duration) -> String {
        self.zero.map(|zero| format_utc((zero + at).as_secs())).unwrap_or_default()
    }

    /// Takes the Unix time of the controller's time zero if it has jumped, and returns whether it
    /// has.
    pub(crate) fn follow_jump(&mut self, zero: Option<Duration>) -> bool {
        let has_jumped = match (self.zero, zero) {
            (Some(before), Some(now)) => before.abs_diff(now) > CLOCK_JUMP,
            (before, now) => before != now,
        };
        if has_jumped {
            self.zero = zero;
        }
        has_jumped
    }
}
