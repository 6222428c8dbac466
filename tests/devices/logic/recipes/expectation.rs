//! Compares one output with the level that its owner expects.

use std::time::Duration;

use jiff::civil::Time;
use solder_device_logic::Level;

/// What the owner sees of an output.
#[derive(Clone, Copy, Default)]
pub(super) struct Observation {
    pub(super) is_on: bool,
    /// How often it has come on. This reveals a relay that clicks between two observations.
    pub(super) on_count: u64,
}

#[derive(Default)]
pub(super) struct Expectation {
    is_on: bool,
    /// The output may keep its old level until this time. `None` once it has changed.
    deadline: Option<Duration>,
    previous: Observation,
    /// The current difference is already in `failures`.
    is_reported: bool,
    failures: Vec<String>,
}

impl Expectation {
    pub(super) fn change_to(&mut self, now: Duration, is_on: bool, allowed_delay: Duration) {
        if is_on == self.is_on {
            return;
        }
        if self.deadline.is_some() {
            self.fail(now, "has skipped a change");
        }

        self.is_on = is_on;
        self.deadline = Some(now + allowed_delay);
    }

    pub(super) fn compare(&mut self, now: Duration, seen: Observation) {
        let has_come_on = seen.is_on && !self.previous.is_on;
        if seen.on_count > self.previous.on_count + u64::from(has_come_on) {
            self.fail(now, "has switched back and forth");
        }
        self.previous = seen;

        let is_right = seen.is_on == self.is_on;
        self.deadline = self.deadline.filter(|&deadline| !is_right && now < deadline);

        let is_wrong = !is_right && self.deadline.is_none();
        if is_wrong && !self.is_reported {
            self.fail(now, &format!("should be {}", Level::from(self.is_on)));
        }
        self.is_reported = is_wrong;
    }

    pub(super) fn failures(&self) -> &[String] {
        &self.failures
    }

    fn fail(&mut self, now: Duration, problem: &str) {
        self.failures.push(format!("{problem} at {}", Time::midnight() + now));
    }
}
