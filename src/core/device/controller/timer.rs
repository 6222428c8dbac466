//! Deadlines and retries.

use std::time::Duration;

/// Checks deadlines against the current time, and remembers the earliest one that is still ahead.
pub(super) struct Timer {
    pub(super) now: Duration,
    next: Option<Duration>,
}

impl Timer {
    pub(super) fn new(now: Duration) -> Timer {
        Timer { now, next: None }
    }

    pub(super) fn is_due(&mut self, at: Duration) -> bool {
        if at > self.now {
            self.next = Some(self.next.map_or(at, |next| next.min(at)));
        }
        at <= self.now
    }

    pub(super) fn next(&self) -> Option<Duration> {
        self.next
    }
}

/// A pause between retries that doubles up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    pause: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, longest: Duration) -> Backoff {
        Backoff { first, longest, pause: Duration::ZERO }
    }

    pub fn next_pause(&mut self) -> Duration {
        self.pause = (2 * self.pause).clamp(self.first, self.longest);
        self.pause
    }

    pub fn reset(&mut self) {
        self.pause = Duration::ZERO;
    }
}
