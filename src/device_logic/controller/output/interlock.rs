//! Enforces interlocks. An *interlock* is a group of outputs of which only one may be on, such as
//! the two directions of a motor.
//!
//! An output comes on only after the others in its group are confirmed off. If one of them cannot
//! be switched off, the command fails.
//!
//! An output's `requested` level is what commands and automations ask for. Its `wanted` level is
//! the same, except that the safe level replaces it while the failsafe is active. `timer.is_due`
//! also schedules a wakeup if its time is still ahead. `bugs` enables deliberate faults for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::Bug;

use super::Controller;
use super::cause::Cause;
use super::output::Output;
use super::timer::Deadlines;
use crate::{EffectError, Failure};

impl Controller {
    /// Returns the names of the interlocked outputs that may be on now. In each group, the newest
    /// request wins. An output that only catches up has no request, so it displaces no other.
    pub(super) fn resolve_interlocks(&mut self, timer: &mut Deadlines) -> Vec<String> {
        let mut members = Vec::new();
        for (name, device) in &mut self.devices {
            let Some(output) = &mut device.output else { continue };
            if output.rules.interlock.is_none() {
                continue;
            }

            if !output.wanted().is_on() {
                output.safety.requested_at = None;
            }
            members.push((output.safety.requested_at, output.driver.may_be_on(), name.clone()));
        }
        members.sort();

        for (_, _, name) in &members {
            self.resume_if_interlock_is_free(timer.now, name);
        }

        let mut cleared = Vec::new();
        for (_, _, name) in members.into_iter().rev() {
            let is_clear = self.acquire_interlock(timer, &name);
            if is_clear {
                cleared.push(name);
            }
        }
        cleared
    }

    /// An output that has lost its interlock returns to its rules once the group is free, if its
    /// config allows that.
    fn resume_if_interlock_is_free(&mut self, now: Duration, name: &str) {
        let is_taken = self.interlocked_with(name).any(|other| other.wanted().is_on());
        let Some(output) = self.output_mut(name) else { return };

        output.safety.is_interlock_taken = is_taken;
        let has_lost = matches!(output.safety.block, Some(Cause::Interlock(_)));
        if has_lost && !is_taken && output.rules.catches_up() && !output.safety.is_stopping {
            output.safety.block = None;
            output.automations.schedule_takeover(now);
        }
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

        let is_on = output.driver.may_be_on();
        let released_at = output.safety.interlock_released_at;
        let mut is_clear = is_on || released_at.is_none_or(|at| timer.is_due(at + pause));
        for other in self.interlocked_with(name) {
            if other.requested().level.is_on() {
                other.lose_interlock(timer.now, name);
            }
            // The level of an idle output is only assumed, so it must be driven now.
            other.is_idle = false;

            // A reload that adds or redefines a member must not interrupt the running output.
            if is_on && other.driver.is_newcomer {
                continue;
            }

            // The pause only delays a start. A reload may have lengthened it since.
            let is_off = other.driver.is_off();
            if !is_off || (!is_on && !timer.is_due(other.driver.off_since + pause)) {
                is_clear = false;
            }
        }
        is_clear || self.config.bugs.has(Bug::InterlockTrustsIntent)
    }

    /// Drops the requests that an output blocks because it could not be switched off. Otherwise the
    /// other outputs would switch on unexpectedly when this one recovers.
    pub(super) fn drop_blocked_requests(&mut self, now: Duration, name: &str, error: EffectError) {
        let reason = Failure::Interlocked { other: name.to_owned(), error };
        for other in self.interlocked_with(name) {
            if other.requested().level.is_on() && other.driver.on_since.is_none() {
                other.abort_attempt(reason.clone());
                other.lose_interlock(now, name);
            }
        }
    }

    /// Returns for each group when the last of these outputs went off.
    pub(super) fn interlock_releases(
        &self,
        names: &BTreeSet<String>,
    ) -> BTreeMap<String, Duration> {
        let mut releases = BTreeMap::new();
        for output in names.iter().filter_map(|name| self.output(name)) {
            if let Some(group) = group_of(output) {
                let released_at = releases.entry(group.to_owned()).or_default();
                *released_at = output.driver.off_since.max(*released_at);
            }
        }
        releases
    }

    /// Makes each group pause after its release, even if a reload has removed the output that ran.
    pub(super) fn continue_interlock_pauses(&mut self, releases: &BTreeMap<String, Duration>) {
        for output in self.devices.values_mut().filter_map(|device| device.output.as_mut()) {
            let released_at = group_of(output).and_then(|group| releases.get(group)).copied();
            output.safety.interlock_released_at =
                output.safety.interlock_released_at.max(released_at);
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

impl Output {
    fn lose_interlock(&mut self, now: Duration, winner: &str) {
        let cause = Cause::Interlock(winner.to_owned());
        self.abort_attempt(Failure::Overridden { by: cause.name() });
        self.cancel_manual_on(cause.clone());

        if !self.rules.catches_up() {
            self.automations.cancel_takeover(now);
        }
        self.block(cause);
    }
}

fn group_of(output: &Output) -> Option<&str> {
    output.rules.interlock.as_ref().map(|interlock| interlock.group.as_str())
}
