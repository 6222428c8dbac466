//! Limits how often a message is logged.
//!
//! The log is on the same SD card as the store. If the card is slow, every request is slow, and a
//! line for each would make it slower still.

use std::time::{Duration, Instant};
use std::{fmt, mem};

/// At this interval, a minute of lines takes less than one block of an SD card.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);

/// The first and the longest interval between lines about a wait, which may last for weeks.
const BACKOFF_MIN: Duration = Duration::from_secs(30);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// Allows one line per interval, and counts the suppressed lines.
///
/// While lines have the same `Reason`, the interval doubles up to its maximum. A line with a new
/// reason only has to wait for the minimum interval.
#[derive(Clone, Debug)]
pub struct RateLimit<Reason = ()> {
    interval: Duration,
    interval_min: Duration,
    interval_max: Duration,
    not_before: Option<Instant>,
    last_logged: Option<(Reason, Instant)>,
    suppressed: u64,
}

impl Default for RateLimit {
    fn default() -> RateLimit {
        RateLimit::every(DEFAULT_INTERVAL)
    }
}

impl RateLimit {
    /// Allows lines at a fixed interval.
    pub fn every(interval: Duration) -> RateLimit {
        RateLimit::new(interval, interval)
    }

    /// Returns `Some` if the line should be logged now, with the number of lines suppressed since
    /// the last one.
    pub fn try_acquire(&mut self, now: Instant) -> Option<Suppressed> {
        self.try_acquire_for((), now)
    }
}

impl<Reason: PartialEq> RateLimit<Reason> {
    fn new(interval_min: Duration, interval_max: Duration) -> Self {
        RateLimit {
            interval: interval_min,
            interval_min,
            interval_max,
            not_before: None,
            last_logged: None,
            suppressed: 0,
        }
    }

    /// Allows lines less and less often. Use it to log the reason for a long wait.
    pub fn backing_off() -> Self {
        RateLimit::new(BACKOFF_MIN, BACKOFF_MAX)
    }

    /// Delays the first line until `time`.
    pub fn not_before(self, time: Instant) -> Self {
        RateLimit { not_before: Some(time), ..self }
    }

    /// Like `try_acquire`, for a line whose reason may change.
    pub fn try_acquire_for(&mut self, reason: Reason, now: Instant) -> Option<Suppressed> {
        let (due, next_interval) = match &self.last_logged {
            Some((logged, at)) if *logged == reason => {
                (Some(*at + self.interval), 2 * self.interval)
            }
            Some((_, at)) => (Some(*at + self.interval_min), self.interval_min),
            None => (self.not_before, self.interval_min),
        };
        if due.is_some_and(|due| now < due) {
            self.suppressed += 1;
            return None;
        }

        self.interval = next_interval.min(self.interval_max);
        self.last_logged = Some((reason, now));
        let suppressed = mem::take(&mut self.suppressed);
        Some(Suppressed(suppressed))
    }
}

/// The number of suppressed lines. It displays as ` (and 7 more since the last such line)`, or as
/// nothing if zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suppressed(pub u64);

impl fmt::Display for Suppressed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => Ok(()),
            more => write!(f, " (and {more} more since the last such line)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_one_line_per_interval_and_counts_the_rest() {
        let mut rate_limit = RateLimit::default();
        let start = Instant::now();

        let mut logged = Vec::new();
        for ms in 0..31_000 {
            if let Some(suppressed) = rate_limit.try_acquire(start + Duration::from_millis(ms)) {
                logged.push((ms, suppressed));
            }
        }

        let more = Suppressed(9_999);
        assert_eq!(logged, [(0, Suppressed(0)), (10_000, more), (20_000, more), (30_000, more)]);

        let later = start + Duration::from_secs(100);
        assert_eq!(rate_limit.try_acquire(later), Some(Suppressed(999)));
        assert_eq!(rate_limit.try_acquire(start), None);
    }

    #[test]
    fn displays_the_suppressed_count_unless_it_is_zero() {
        assert_eq!(format!("slow{}", Suppressed(0)), "slow");
        assert_eq!(format!("slow{}", Suppressed(3)), "slow (and 3 more since the last such line)");
    }

    #[test]
    fn backs_off_until_the_reason_changes() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut limit = RateLimit::backing_off().not_before(at(2));
        let mut is_due = |reason, seconds| limit.try_acquire_for(reason, at(seconds)).is_some();

        let logged: Vec<u64> = (0..2133).filter(|seconds| is_due("a", *seconds)).collect();
        assert_eq!(logged, [2, 32, 92, 212, 452, 932, 1532, 2132]);

        let logged: Vec<u64> = (2133..2300).filter(|seconds| is_due("b", *seconds)).collect();
        assert_eq!(logged, [2162, 2192, 2252]);
    }
}
