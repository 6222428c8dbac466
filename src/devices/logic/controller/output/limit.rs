//! Enforces the limit of an output. A limit is *tripped* unless all its conditions are
//! known to be true, and then it keeps the output off. `bugs` enables deliberate faults for tests.
//!
//! A limit that the board cannot read counts as tripped. So if the guard file is damaged, outputs
//! with a limit stay off until the board reaches its cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Output;
use crate::controller::common::{Cause, Deadlines, Note};
use crate::controller::conditions::{ConditionList, Owner, Readings, Truth};
use crate::{DeviceBug, DeviceName, Failure, Limit, Outcome, Trust};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LimitState {
    /// The value of the key `limit`. `None`: the output has no limit.
    text: Option<String>,
    conditions: ConditionList,
    /// The result when the output last acted on it.
    applied: Truth,
    /// A client has changed the limit while the board was running.
    is_edited: bool,
    /// The limit has been known to be true or false since the start.
    has_had_result: bool,
}

impl LimitState {
    /// Tells whether only the first readings for an edit are missing. The output is off meanwhile,
    /// but continues as before if the conditions turn out to hold.
    fn is_loading(&self) -> bool {
        self.is_edited && self.conditions.is_only_unread()
    }

    /// Tells whether the limit has tripped only because of the start: its inputs are missing, or
    /// a `for` is counting.
    fn is_starting(&self) -> bool {
        let is_false = self.truth() == Truth::False && !self.conditions.is_provisional();
        !self.has_had_result && !self.is_edited && !is_false
    }

    pub(super) fn exists(&self) -> bool {
        self.text.is_some()
    }

    pub(super) fn is_unreadable(&self) -> bool {
        self.exists() && self.conditions.is_empty()
    }

    fn truth(&self) -> Truth {
        if self.is_unreadable() { Truth::Unknown } else { self.conditions.truth() }
    }

    /// Why a command fails while the limit is tripped.
    pub(super) fn failure(&self, inputs: &Readings) -> Failure {
        let Some((condition, note)) = self.conditions.obstacle() else {
            let state = "the limit cannot be read. Set it again with `solder gpio limit`";
            return Failure::Limited {
                condition: "valid conditions".to_owned(),
                state: state.to_owned(),
                summary: state.to_owned(),
            };
        };

        // A reading explains nothing if a device cannot be trusted, or if only a time is missing.
        let is_current = condition.devices().all(|device| inputs.trust(device) == Trust::Current);
        let is_about_reading = !matches!(
            note,
            Note::NotLongEnough { .. } | Note::OutlivesSender(_) | Note::OtherUnit(_)
        );
        let device = condition.subject().filter(|_| is_current && is_about_reading);
        let state = match device.and_then(|device| Some((device, inputs.reading(device)?))) {
            Some((device, reading)) => format!("{device} is {reading}"),
            None => note.to_string(),
        };
        Failure::Limited { condition: condition.to_string(), state, summary: note.to_string() }
    }

    pub(super) fn text(&self) -> Option<&str> {
        self.text.as_deref()
    }

    pub(super) fn conditions(&self) -> &ConditionList {
        &self.conditions
    }
}

impl Output {
    pub(super) fn is_limit_tripped(&self) -> bool {
        let is_manual = self.has_attempt() || self.manual.current().is_some();
        if is_manual && self.bugs.has(DeviceBug::OverrideBeatsLimit) {
            return false;
        }

        match self.limit.truth() {
            // Nothing watches the conditions once the process has stopped.
            Truth::True => self.is_stopping && self.limit.exists(),
            Truth::Unknown => !self.bugs.has(DeviceBug::UnknownLimitHolds),
            Truth::False | Truth::Unread => true,
        }
    }

    pub(super) fn evaluate_limit(&mut self, inputs: &Readings, timer: &mut Deadlines) {
        let owner = Owner::Limit { is_output_on: self.driver.may_be_on() };
        self.limit.conditions.evaluate(inputs, owner, timer);
    }

    /// Evaluates the limit. While it is tripped, no manual "on" is left to return to later.
    pub(crate) fn enforce_limit(&mut self, inputs: &Readings, timer: &mut Deadlines) {
        self.evaluate_limit(inputs, timer);
        let is_starting = self.limit.is_starting();
        let is_true = self.limit.exists() && self.limit.truth() == Truth::True;
        self.limit.has_had_result |= is_true || !is_starting;
        if !self.is_limit_tripped() || self.is_stopping {
            return;
        }

        if self.is_attempting_on() {
            self.abort_attempt(self.limit.failure(inputs));
        }
        if self.limit.is_loading() && !self.is_momentary() {
            return;
        }
        if is_starting && self.has_only_initial_level() {
            return;
        }

        if self.manual.is_timed_on() {
            self.replies.respond_to_pulse_waiters(Outcome::Unknown(self.limit.failure(inputs)));
        }
        self.cancel_manual_on(Cause::Limit);
    }

    /// Tells whether the setting `initial` accounts for the level that the limit holds back.
    fn has_only_initial_level(&self) -> bool {
        let base = self.manual.base();
        let is_initial =
            matches!(base.cause, Cause::Start(_)) && base.level <= self.settings.initial;
        is_initial && base.level.is_on() && self.manual.current().is_none()
    }

    /// Returns control to the rules if the limit has cleared since the last call.
    pub(super) fn resume_after_limit(&mut self, now: Duration) {
        if self.limit.is_loading() {
            return;
        }

        let truth = self.limit.truth();
        let previous = std::mem::replace(&mut self.limit.applied, truth);

        if truth == Truth::True && previous != Truth::True {
            let is_late = self.limit.exists() && self.limit.conditions.is_late();
            self.resume_rules(now, previous == Truth::False && !is_late);
        }
    }

    pub(crate) fn has_limit(&self) -> bool {
        self.limit.exists()
    }

    pub(crate) fn limit_inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.limit.conditions.devices()
    }

    /// Applies the value of the key `limit`. `is_edited`: a client has just changed it.
    pub(crate) fn load_limit(&mut self, text: Option<String>, is_edited: bool) {
        if text == self.limit.text {
            return;
        }

        let limit = text.as_deref().and_then(|text| Limit::parse(text).ok());
        self.limit.conditions.replace(&limit.map(|limit| limit.conditions).unwrap_or_default());
        self.limit.text = text;
        self.limit.is_edited = is_edited;
    }

    /// Marks the conditions on these devices, which depend on this output.
    pub(crate) fn mark_cycles(&mut self, dependents: &BTreeSet<DeviceName>) {
        self.limit.conditions.mark_cycles(dependents);
        self.rules.mark_cycles(dependents);
    }
}
