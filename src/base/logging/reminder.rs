//! Rate-limited messages about long waits.

use std::time::Duration;

/// The pause between the first two messages, and the longest. Each pause is twice as long as the
/// one before.
const INTERVALS: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));

/// Decides when to log the reason for a long wait: first after a delay, then less and less often. A
/// wait may take weeks, and the log is on an SD card. A new reason is logged soon.
#[derive(Clone, Debug)]
pub struct Reminder<Reason> {
    initial_delay: Duration,
    /// The reason that was logged last, and how long the wait had lasted then.
    last_logged: Option<(Reason, Duration)>,
    interval: Duration,
}

impl<Reason: PartialEq> Reminder<Reason> {
    /// Nothing is logged before this time has passed.
    pub fn after(delay: Duration) -> Reminder<Reason> {
        Reminder { initial_delay: delay, last_logged: None, interval: INTERVALS.0 }
    }

    /// Returns whether to log `reason` now. `waited` is the time since the wait began.
    pub fn is_due(&mut self, reason: Reason, waited: Duration) -> bool {
        let is_due = match &self.last_logged {
            None => waited >= self.initial_delay,
            Some((logged, at)) if *logged == reason => waited >= *at + self.interval,
            Some((_, at)) => waited >= *at + INTERVALS.0,
        };
        if is_due {
            let is_repeat = self.last_logged.as_ref().is_some_and(|(logged, _)| *logged == reason);
            self.interval =
                if is_repeat { (2 * self.interval).min(INTERVALS.1) } else { INTERVALS.0 };
            self.last_logged = Some((reason, waited));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ever_more_seldom() {
        let mut reminder = Reminder::after(Duration::from_secs(2));
        let logged: Vec<u64> = (0..2500)
            .filter(|seconds| reminder.is_due("a", Duration::from_secs(*seconds)))
            .collect();
        assert_eq!(logged, [2, 32, 92, 212, 452, 932, 1532, 2132]);
        let mut is_due = |reason, seconds| reminder.is_due(reason, Duration::from_secs(seconds));
        assert!(!is_due("b", 2133) && is_due("b", 2162) && !is_due("b", 2191) && is_due("b", 2192));
    }
}
