//! Applies `for` and `within` to the results of a condition's test. Nothing here is saved, so a
//! restart begins `for` again and ends `within`. `rules::alarm` keeps that from clearing an alarm.

use std::time::Duration;

use super::readings::PressCounts;
use crate::controller::common::Deadlines;
use crate::{ConditionTimer, DeviceBug, DeviceBugs, Trust};

/// One result of a test whose devices are known.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Sample {
    pub(super) is_true: bool,
    pub(super) trust: Trust,
    pub(super) presses: PressCounts,
}

/// The history of a test's result.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TestHistory {
    /// `None`: the test was unknown.
    previous: Option<Sample>,
    /// Since when the test has been true without interruption.
    true_since: Option<Duration>,
    /// The test was known to be false just before `true_since`.
    has_seen_start: bool,
    /// When a current value last ceased to make the test true.
    last_true_at: Option<Duration>,
}

impl TestHistory {
    /// Records the result of the test. `None`: it is unknown.
    pub(super) fn record(&mut self, now: Duration, sample: Option<Sample>) {
        let previous = std::mem::replace(&mut self.previous, sample);
        let is_proven =
            |it: Option<Sample>| it.is_some_and(|it| it.is_true && it.trust.may_switch_on());
        if is_proven(previous) && !is_proven(sample) {
            self.last_true_at = Some(now);
        }

        // An input can change and change back between two samples, which only its counts show.
        let mut was_false = previous.is_some_and(|previous| !previous.is_true);
        if let Some((previous, sample)) = previous.zip(sample) {
            was_false |= sample.presses.all > previous.presses.all;
            if sample.presses.live > previous.presses.live && sample.trust.may_switch_on() {
                self.last_true_at = Some(now);
            }
        }

        if !sample.is_some_and(|sample| sample.is_true) {
            self.true_since = None;
        } else if was_false || self.true_since.is_none() {
            self.true_since = Some(now);
            self.has_seen_start = was_false;
        }
    }

    /// Returns the result of the condition, given that the last sample was known.
    pub(super) fn apply(
        &mut self,
        condition_timer: ConditionTimer,
        timer: &mut Deadlines,
        bugs: DeviceBugs,
    ) -> bool {
        match (condition_timer, self.true_since) {
            (ConditionTimer::For(_), None) => false,
            (ConditionTimer::For(time), Some(since)) => {
                // The result is unknown while the value is stale, so that time does not count.
                let is_stale = self.previous.is_some_and(|sample| sample.trust >= Trust::Stale);
                if is_stale && timer.now() < since + time {
                    self.record(timer.now(), None);
                    return false;
                }
                timer.is_due(since + time)
            }
            (ConditionTimer::Within(_), Some(_)) => true,
            (ConditionTimer::Within(time), None) => self
                .last_true_at
                .is_some_and(|at| !timer.is_due(at + time) || bugs.has(DeviceBug::WithinNeverEnds)),
        }
    }

    /// Tells whether the test may have been true for longer than this board has seen.
    pub(super) fn may_have_missed_start(&self) -> bool {
        self.true_since.is_none() || !self.has_seen_start
    }
}
