//! Rate-limited messages about long waits.

use std::time::Duration;

/// The pause between the first two messages, and the longest. Each pause is twice as long as the one before.
const PAUSES: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(600));

/// Decides when to log the reason for a long wait: first after a delay, then less and less often. A wait may take
/// weeks, and the log is on an SD card. A new reason is logged soon.
#[derive(Clone, Debug)]
pub struct Reminder<What> {
    first: Duration,
    /// The reason that was logged last, and how long the wait had lasted then.
    told: Option<(What, Duration)>,
    pause: Duration,
}

impl<What: PartialEq> Reminder<What> {
    /// Nothing is logged before this time has passed.
    pub fn after(first: Duration) -> Reminder<What> {
        Reminder { first, told: None, pause: PAUSES.0 }
    }

    /// Returns whether to log the reason `what` now. `waited` is the time since the wait began.
    pub fn is_due(&mut self, what: What, waited: Duration) -> bool {
        let is_due = match &self.told {
            None => waited >= self.first,
            Some((told, at)) if *told == what => waited >= *at + self.pause,
            Some((_, at)) => waited >= *at + PAUSES.0,
        };
        if is_due {
            let is_again = self.told.as_ref().is_some_and(|(told, _)| *told == what);
            self.pause = if is_again { (2 * self.pause).min(PAUSES.1) } else { PAUSES.0 };
            self.told = Some((what, waited));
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
        let told: Vec<u64> =
            (0..2500).filter(|seconds| reminder.is_due("a", Duration::from_secs(*seconds))).collect();
        assert_eq!(told, [2, 32, 92, 212, 452, 932, 1532, 2132]);
        let mut is_due = |what, seconds| reminder.is_due(what, Duration::from_secs(seconds));
        assert!(!is_due("b", 2133) && is_due("b", 2162) && !is_due("b", 2191) && is_due("b", 2192));
    }
}
