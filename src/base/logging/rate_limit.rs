//! Rate-limited messages that could come by the thousand.

use std::time::{Duration, Instant};

/// At this interval, a minute of lines takes less than one block of an SD card.
const INTERVAL: Duration = Duration::from_secs(10);

/// Allows one line every ten seconds, and counts the suppressed lines. The log is on the same SD
/// card as the store. If the card is slow, every request is slow, and a line for each would make it
/// slower still.
#[derive(Debug, Default)]
pub struct RateLimit {
    last: Option<Instant>,
    suppressed: u64,
}

impl RateLimit {
    /// Returns `Some` if the line should be logged now, with the number of lines suppressed since
    /// the last one.
    pub fn try_acquire(&mut self, now: Instant) -> Option<Suppressed> {
        if self.last.is_some_and(|last| now.saturating_duration_since(last) < INTERVAL) {
            self.suppressed += 1;
            return None;
        }
        self.last = Some(now);
        Some(Suppressed(std::mem::take(&mut self.suppressed)))
    }
}

/// The number of suppressed lines. It displays as ` (and 7 more since the last such line)`, or as
/// nothing if zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suppressed(pub u64);

impl std::fmt::Display for Suppressed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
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
    fn one_line_in_ten_seconds_and_what_was_left_out() {
        let mut rate_limit = RateLimit::default();
        let start = Instant::now();
        let logged: Vec<(u64, Suppressed)> = (0..31_000)
            .filter_map(|ms| Some((ms, rate_limit.try_acquire(start + Duration::from_millis(ms))?)))
            .collect();
        let more = Suppressed(9_999);
        assert_eq!(logged, [(0, Suppressed(0)), (10_000, more), (20_000, more), (30_000, more)]);
        assert_eq!(format!("slow{}", Suppressed(0)), "slow");
        assert_eq!(format!("slow{}", Suppressed(3)), "slow (and 3 more since the last such line)");
        let later = start + Duration::from_secs(100);
        assert_eq!(
            (rate_limit.try_acquire(later), rate_limit.try_acquire(start)),
            (Some(Suppressed(999)), None)
        );
    }
}
