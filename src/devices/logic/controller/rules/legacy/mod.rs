//! Runs the forms that no command creates: thresholds, schedules, hold wires, and the modes
//! `latest` and `all`. An output with a single wire has `latest` too.
//!
//! A hold wire shares the runner of the other wires, because it forgets a press that came while a
//! condition was false. Under `latest`, each new press of a wire counts as a change, even if the
//! level stays the same.

mod all;
mod forms;
mod latest;
mod modes;
mod takeover;

use std::time::Duration;

pub(super) use self::forms::translate;
pub(super) use self::modes::{LegacyState, ModeEdit};
use super::RuleSet;
use crate::KeyPart;

impl RuleSet {
    pub(crate) fn is_paused_wire(&self, part: &KeyPart) -> bool {
        self.legacy.paused_wires.contains(part)
    }

    /// Lets the next poll end the hold times that are running.
    pub(crate) fn end_hold_times(&mut self, now: Duration) {
        for member in self.members.values_mut() {
            member.end_hold_time(now);
        }
    }
}
