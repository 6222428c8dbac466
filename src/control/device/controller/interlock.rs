//! Enforces interlocks. An *interlock* is a group of outputs of which only one may be on, such as
//! the two directions of a motor.
//!
//! An output's `requested` level is what commands and automations ask for. Its `wanted` level is
//! the same, except that the safe level replaces it while the failsafe is active. `timer.is_due`
//! also schedules a wakeup if its time is still ahead. `bugs` enables deliberate faults for tests.

use solder_base::types::Bug;

use super::Controller;
use super::cause::Cause;
use super::output::Output;
use super::timer::Deadlines;
use crate::device::{Action, EffectError, Failure, Level};

impl Controller {
    /// Returns the names of the interlocked outputs that may be on now. In each group, the output
    /// that was switched last wins.
    pub(super) fn resolve_interlocks(&mut self, timer: &mut Deadlines) -> Vec<String> {
        let mut contenders = Vec::new();
        for (name, device) in &self.devices {
            let Some(output) = &device.output else { continue };
            if output.rules.interlock.is_some() && output.wanted().is_on() {
                contenders.push((output.activity.switched_at, name.clone()));
            }
        }
        contenders.sort();

        let mut cleared = Vec::new();
        for (_, name) in contenders.into_iter().rev() {
            let is_clear = self.acquire_interlock(timer, &name);
            if is_clear {
                cleared.push(name);
            }
        }
        cleared
    }

    /// Switches off the other outputs of the group. Returns whether all are confirmed off, and the
    /// pause has passed.
    fn acquire_interlock(&mut self, timer: &mut Deadlines, name: &str) -> bool {
        let Some(output) = self.output(name) else { return false };
        let Some(interlock) = &output.rules.interlock else { return false };
        let pause = interlock.pause;

        // The winner of the group may just have switched this output off.
        if !output.wanted().is_on() {
            return false;
        }

        let mut is_clear = true;
        for other in self.interlocked_with(name) {
            if other.requested().is_on() {
                other.decide(Action::Level(Level::OFF), Cause::Interlock(name.to_owned()));
            }
            // The level of an idle output is only assumed, so it must be driven now.
            other.is_idle = false;

            let is_off = other.driver.is_settled_at(Level::OFF);
            if !is_off || !timer.is_due(other.driver.off_since + pause) {
                is_clear = false;
            }
        }
        is_clear || self.config.bugs.has(Bug::InterlockTrustsIntent)
    }

    /// Drops the requests that an output blocks because it could not be switched off. Otherwise the
    /// other outputs would switch on unexpectedly when this one recovers.
    pub(super) fn drop_blocked_requests(&mut self, name: &str, error: EffectError) {
        let reason = Failure::Interlocked { other: name.to_owned(), error };
        for other in self.interlocked_with(name) {
            if other.requested().is_on() && other.driver.on_since.is_none() {
                other.abort_attempt(reason.clone());
                other.decide(Action::Level(Level::OFF), Cause::Interlock(name.to_owned()));
            }
        }
    }

    /// Returns the other outputs in the interlock group of this one.
    pub(super) fn interlocked_with(&mut self, name: &str) -> impl Iterator<Item = &mut Output> {
        let group = self.output(name).and_then(group_of).map(str::to_owned);
        self.devices
            .values_mut()
            .filter(move |device| device.name.name != name)
            .filter_map(|device| device.output.as_mut())
            .filter(move |other| group.is_some() && group_of(other) == group.as_deref())
    }
}

fn group_of(output: &Output) -> Option<&str> {
    output.rules.interlock.as_ref().map(|interlock| interlock.group.as_str())
}
