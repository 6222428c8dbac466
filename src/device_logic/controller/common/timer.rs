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
        self.wake_at(at);
        at <= self.now
    }

    /// Like `is_due`, for a deadline that fires only once: it is cleared when it is reached.
    pub(super) fn take_due(&mut self, deadline: &mut Option<Duration>) -> bool {
        deadline.take_if(|at| self.is_due(*at)).is_some()
    }

    /// Schedules a wakeup, unless `at` has been reached.
    pub(super) fn wake_at(&mut self, at: Duration) {
        if at > self.now && self.next.is_none_or(|next| at < next) {
            self.next = Some(at);
        }
    }
}
