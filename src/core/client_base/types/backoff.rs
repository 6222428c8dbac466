//! Exponential backoff between retries.

use std::time::Duration;

/// A pause that doubles with each retry, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    last: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, longest: Duration) -> Backoff {
        Backoff { first, longest, last: Duration::ZERO }
    }

    pub fn next_pause(&mut self) -> Duration {
        self.last = (2 * self.last).max(self.first).min(self.longest);
        self.last
    }

    pub fn reset(&mut self) {
        self.last = Duration::ZERO;
    }

    /// Jumps to the longest pause, for a failure that a quick retry cannot fix.
    pub fn skip_to_longest(&mut self) {
        self.last = self.longest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        for expected_s in [1, 2, 4, 5, 5] {
            assert_eq!(backoff.next_pause().as_secs(), expected_s);
        }

        backoff.reset();
        assert_eq!(backoff.next_pause().as_secs(), 1);

        backoff.skip_to_longest();
        assert_eq!(backoff.next_pause().as_secs(), 5);

        assert_eq!(Backoff::new(Duration::MAX, Duration::ZERO).next_pause(), Duration::ZERO);
    }
}
