//! Collects the deadlines of one poll, so that the controller knows when to wake up next.

use std::time::Duration;

/// Checks deadlines against the current time, and remembers the earliest one that is still ahead.
pub(crate) struct Deadlines {
    now: Duration,
    next: Option<Duration>,
}

impl Deadlines {
    pub(crate) fn new(now: Duration) -> Deadlines {
        Deadlines { now, next: None }
    }

    /// Tells whether `at` has been reached. If not, the controller wakes up at that time or
    /// earlier.
    pub(crate) fn is_due(&mut self, at: Duration) -> bool {
        self.wake_at(at);
        at <= self.now
    }

    /// Like `is_due`, for a deadline that fires only once: it is cleared when it is reached.
    pub(crate) fn take_due(&mut self, deadline: &mut Option<Duration>) -> bool {
        deadline.take_if(|at| self.is_due(*at)).is_some()
    }

    /// Schedules a wakeup, unless `at` has been reached.
    pub(crate) fn wake_at(&mut self, at: Duration) {
        if at > self.now && self.next.is_none_or(|next| at < next) {
            self.next = Some(at);
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    pub(crate) fn next_wakeup(&self) -> Option<Duration> {
        self.next
    }
}
