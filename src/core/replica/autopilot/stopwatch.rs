//! Measures how long a condition has held without a break.

use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stopwatch {
    since: Option<Duration>,
}

impl Stopwatch {
    pub(super) fn update(&mut self, now: Duration, condition: bool) {
        if !condition {
            self.since = None;
        } else if self.since.is_none() {
            self.since = Some(now);
        }
    }

    /// Returns `None` if the condition does not hold.
    pub(super) fn elapsed(&self, now: Duration) -> Option<Duration> {
        self.since.map(|since| now.saturating_sub(since))
    }

    pub(super) fn has_run_for(&self, now: Duration, duration: Duration) -> bool {
        self.elapsed(now).is_some_and(|elapsed| elapsed >= duration)
    }
}
