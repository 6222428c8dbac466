//! Rate-limited messages that could come by the thousand.

use std::time::{Duration, Instant};

/// At this interval, a minute of lines takes less than one block of an SD card.
const EVERY: Duration = Duration::from_secs(10);

/// Allows one line every ten seconds, and counts the suppressed lines. The log is on the same SD card as the store. If
/// the card is slow, every request is slow, and a line for each would make it slower still.
#[derive(Debug, Default)]
pub struct RateLimit {
    last: Option<Instant>,
    left_out: u64,
}

impl RateLimit {
    /// Returns `Some` if the line should be logged now, with the number of lines suppressed since the last one.
    pub fn may(&mut self, now: Instant) -> Option<LeftOut> {
        if self.last.is_some_and(|last| now.saturating_duration_since(last) < EVERY) {
            self.left_out += 1;
            return None;
        }
        self.last = Some(now);
        Some(LeftOut(std::mem::take(&mut self.left_out)))
    }
}

/// The number of suppressed lines. It displays as ` (and 7 more since the last such line)`, or as nothing if zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeftOut(pub u64);

impl std::fmt::Display for LeftOut {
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
        let told: Vec<(u64, LeftOut)> = (0..31_000)
            .filter_map(|ms| Some((ms, rate_limit.may(start + Duration::from_millis(ms))?)))
            .collect();
        let more = LeftOut(9_999);
        assert_eq!(told, [(0, LeftOut(0)), (10_000, more), (20_000, more), (30_000, more)]);
        assert_eq!(format!("slow{}", LeftOut(0)), "slow");
        assert_eq!(format!("slow{}", LeftOut(3)), "slow (and 3 more since the last such line)");
        let later = start + Duration::from_secs(100);
        assert_eq!((rate_limit.may(later), rate_limit.may(start)), (Some(LeftOut(999)), None));
    }
}
