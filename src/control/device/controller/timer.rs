//! Collects the deadlines of one poll, so that the controller knows when to wake up next.

use std::time::Duration;

/// Checks deadlines against the current time, and remembers the earliest one that is still ahead.
pub(super) struct Deadlines {
    pub(super) now: Duration,
    pub(super) next: Option<Duration>,
}

impl Deadlines {
    pub(super) fn new(now: Duration) -> Deadlines {
        Deadlines { now, next: None }
    }

    /// Tells whether `at` has been reached. If not, the controller wakes up at that time or
    /// earlier.
    pub(super) fn is_due(&mut self, at: Duration) -> bool {
        if at > self.now {
            self.next = Some(self.next.map_or(at, |next| next.min(at)));
        }
        at <= self.now
    }
}
