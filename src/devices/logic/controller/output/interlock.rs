//! Enforces interlocks. An *interlock* is a group of outputs of which only one may be on, such as
//! the two directions of a motor.
//!
//! An output comes on only after the others in its group are confirmed off. If one of them cannot
//! be switched off, the command fails. A command [overrides](super::group_override) the rules of
//! the whole group. Among rules, the newest request wins.
//!
//! An output's `requested` level is what commands and automations ask for. Its `wanted` level is
//! the same, except that the safe level replaces it while the failsafe is active. `timer.is_due`
//! also schedules a wakeup if its time is still ahead. `bugs` enables deliberate faults for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Output;
use super::group_override::{self, GroupState, Member};
use crate::controller::common::{Cause, Deadlines, Demand};
use crate::{DeviceBug, EffectError, Failure};

/// What one output knows about its interlock.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct InterlockState {
    /// When the output was asked to switch on. `None` if it is off or only catches up. In an
    /// interlock, the newest request wins.
    requested_at: Option<Duration>,
    /// Another output of its interlock should be on.
    is_taken: bool,
    /// When a member of its interlock went off that a reload has since taken out of the group.
    released_at: Option<Duration>,
    pub(super) group: GroupState,
}

impl InterlockState {
    /// Records that the output's rules have just changed to on.
    pub(super) fn request(&mut self, now: Duration) {
        self.requested_at = Some(now);
        self.group.record_rule_request();
    }

    pub(super) fn request_for_command(&mut self, now: Duration) {
        self.requested_at = Some(now);
    }

    pub(super) fn requested_at(&self) -> Option<Duration> {
        self.requested_at
    }

    /// Records that the output may follow its rules again. An earlier request keeps its time.
    pub(super) fn request_unless_pending(&mut self, now: Duration) {
        self.requested_at.get_or_insert(now);
    }

    pub(super) fn is_taken(&self) -> bool {
        self.is_taken
    }
}

/// The outputs of a board that have an interlock, by name.
pub(crate) struct Interlocks<'a> {
    outputs: BTreeMap<&'a str, &'a mut Output>,
}

impl<'a> Interlocks<'a> {
    pub(crate) fn among(outputs: impl Iterator<Item = (&'a str, &'a mut Output)>) -> Self {
        Interlocks { outputs: outputs.filter(|(_, output)| group_of(output).is_some()).collect() }
    }

    /// Returns the names of the interlocked outputs that may be on now. In each group, the newest
    /// request wins. An output that only catches up has no request, so it displaces no other.
    pub(crate) fn resolve(&mut self, timer: &mut Deadlines) -> Vec<String> {
        self.enforce_overrides(timer);

        let mut members = Vec::new();
        for (&name, output) in &mut self.outputs {
            if !output.wanted().is_on() {
                output.interlock.requested_at = None;
            }
            members.push((output.interlock.requested_at, output.driver.may_be_on(), name));
        }
        members.sort();

        for (_, _, name) in &members {
            self.resume_if_free(timer.now(), name);
        }

        let mut cleared = Vec::new();
        for (_, _, name) in members.into_iter().rev() {
            let is_clear = self.acquire(timer, name);
            if is_clear {
                cleared.push(name.to_owned());
            }
        }
        cleared
    }

    fn enforce_overrides(&mut self, timer: &mut Deadlines) {
        let mut groups: BTreeMap<Option<String>, Vec<Member>> = BTreeMap::new();
        for (&name, output) in &mut self.outputs {
            groups.entry(group_of(output).map(str::to_owned)).or_default().push((name, output));
        }

        for group in groups.values_mut() {
            group_override::enforce(group, timer);
        }
    }

    /// An output that has lost its interlock returns to its rules once the group is free, if its
    /// config allows that.
    fn resume_if_free(&mut self, now: Duration, name: &str) {
        let is_taken = self.interlocked_with(name).any(|other| other.wanted().is_on());
        let Some(output) = self.outputs.get_mut(name) else { return };

        output.interlock.is_taken = is_taken;
        let is_free = !is_taken && output.interlock.group.wait().is_none();
        if is_free && output.may_resume_after_interlock() {
            output.safety.unblock();
            output.rules.schedule_takeover(now);
        }
    }

    /// Switches off the other outputs of the group. Returns whether all are confirmed off, and the
    /// pause has passed.
    fn acquire(&mut self, timer: &mut Deadlines, name: &str) -> bool {
        let Some(output) = self.outputs.get(name) else { return false };
        let Some(interlock) = &output.settings.interlock else { return false };
        let pause = interlock.pause;
        let bugs = output.bugs;

        // The winner of the group may just have switched this output off.
        if !output.wanted().is_on() {
            return false;
        }

        let is_on = output.driver.may_be_on();
        let released_at = output.interlock.released_at;
        let mut is_clear = is_on || released_at.is_none_or(|at| timer.is_due(at + pause));
        for other in self.interlocked_with(name) {
            if other.requested().level.is_on() {
                other.lose_interlock(timer.now(), name);
            }
            other.cancel_return();

            // The level of an idle output is only assumed, so it must be driven now.
            other.is_idle = false;

            // A reload that adds or redefines a member must not interrupt the running output.
            if is_on && other.driver.is_fresh_from_reload() {
                continue;
            }

            // The pause only delays a start. A reload may have lengthened it since.
            let is_off = other.driver.is_off();
            if !is_off || (!is_on && !timer.is_due(other.driver.off_since() + pause)) {
                is_clear = false;
            }
        }
        is_clear || bugs.has(DeviceBug::InterlockTrustsIntent)
    }

    /// Drops the requests that an output blocks because it could not be switched off. Otherwise the
    /// other outputs would switch on unexpectedly when this one recovers.
    pub(crate) fn drop_blocked_requests(&mut self, now: Duration, name: &str, error: EffectError) {
        let reason = Failure::Interlocked { other: name.to_owned(), error };
        for other in self.interlocked_with(name) {
            if other.requested().level.is_on() && other.driver.on_since().is_none() {
                other.abort_attempt(reason.clone());
                other.lose_interlock(now, name);
            }
        }
    }

    /// Returns for each group when the last of these outputs went off.
    pub(crate) fn releases(&self, names: &BTreeSet<String>) -> BTreeMap<String, Duration> {
        let mut releases = BTreeMap::new();
        for output in names.iter().filter_map(|name| self.outputs.get(name.as_str())) {
            if let Some(group) = group_of(output) {
                let released_at = releases.entry(group.to_owned()).or_default();
                *released_at = output.driver.off_since().max(*released_at);
            }
        }
        releases
    }

    /// Makes each group pause after its release, even if a reload has removed the output that ran.
    pub(crate) fn continue_pauses(&mut self, releases: &BTreeMap<String, Duration>) {
        for output in self.outputs.values_mut() {
            let released_at = group_of(output).and_then(|group| releases.get(group)).copied();
            output.interlock.released_at = output.interlock.released_at.max(released_at);
        }
    }

    /// Returns the other outputs in the interlock group of this one.
    fn interlocked_with(&mut self, name: &str) -> impl Iterator<Item = &mut Output> {
        let group = self.outputs.get(name).and_then(|output| group_of(output)).map(str::to_owned);
        self.outputs
            .iter_mut()
            .filter(move |(other, output)| **other != name && group_of(output) == group.as_deref())
            .map(|(_, output)| &mut **output)
    }

    /// A command should not have to wait for the next retry of an output that blocks it.
    pub(crate) fn retry_others(&mut self, name: &str) {
        for other in self.interlocked_with(name) {
            other.driver.retry_now();
        }
    }
}

impl Output {
    pub(super) fn may_resume_after_interlock(&self) -> bool {
        let has_lost = matches!(self.safety.block(), Some(Cause::Interlock(_)));
        has_lost && self.settings.catches_up() && !self.is_stopping
    }

    pub(super) fn lose_interlock(&mut self, now: Duration, winner: &str) {
        let cause = Cause::Interlock(winner.to_owned());
        self.abort_attempt(Failure::Overridden { by: cause.name() });
        self.cancel_manual_on(cause.clone());
        self.interlock.group.end_override();
        if self.driver.may_be_on() {
            self.manual.record_switch(Demand::off(cause.clone()));
        }

        if !self.settings.catches_up() {
            self.rules.cancel_takeover(now);
        }
        self.block(cause);
    }
}

pub(super) fn group_of(output: &Output) -> Option<&str> {
    output.settings.interlock.as_ref().map(|interlock| interlock.group.as_str())
}
