//! Evaluates each [`RuleCondition`] of a rule or a limit. A condition tests a device's level, a
//! sensor's value, or the time of day.

use std::collections::BTreeSet;

use super::readings::{Reading, Readings, SetPoint};
use super::timer::{Sample, TestHistory};
use super::window_plan::WindowPlan;
use crate::controller::common::{Deadlines, Note, rounded};
use crate::{
    Bound, Comparison, ConditionTimer, DeviceBug, DeviceName, Level, RuleCondition,
    RuleConditionStatus, Test, Trust, UnitId,
};

/// The result of a condition. Several conditions together have the lowest of their results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Truth {
    /// The device or the clock has not been read yet.
    Unread,
    False,
    Unknown,
    #[default]
    True,
}

#[derive(Clone, Debug, PartialEq)]
struct ConditionState {
    condition: RuleCondition,
    truth: Truth,
    trust: Trust,
    /// The condition belongs to a virtual switch, and its device depends on that switch.
    closes_cycle: bool,
    /// The last known result of its test. A comparison keeps it between its two bounds.
    was_true: bool,
    /// It tests for "on", and its device is provisionally off.
    awaits_switch: bool,
    history: TestHistory,
    /// Why the condition is false or unknown.
    note: Option<Note>,
    plan: WindowPlan,
}

/// The conditions of one rule or limit.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ConditionList {
    states: Vec<ConditionState>,
    /// The last change of a condition has an unknown age.
    is_late: bool,
}

/// Whose conditions are evaluated. A limit needs more certainty than a rule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// `if_counting` is the result of a condition that would be false only because a `for` is still
    /// counting, either its own or that of the switch that it reads.
    Rule {
        if_counting: Truth,
    },
    Limit {
        is_output_on: bool,
    },
}

impl Owner {
    fn is_rule(self) -> bool {
        matches!(self, Owner::Rule { .. })
    }

    /// Only a rule relies on a set point that its board has not confirmed.
    fn set_point(self, device: &DeviceName, inputs: &Readings) -> Option<SetPoint> {
        inputs.set_point(device).filter(|_| self.is_rule())
    }
}

impl ConditionList {
    /// Replaces the conditions. An unchanged test keeps its state, and a new test on the same
    /// subject as an earlier test keeps its hysteresis.
    pub(crate) fn replace(&mut self, conditions: &[RuleCondition]) {
        let previous = std::mem::replace(&mut self.states, Vec::with_capacity(conditions.len()));
        for condition in conditions {
            let unchanged = previous.iter().find(|state| state.condition == *condition);
            if let Some(state) =
                unchanged.or(previous.iter().find(|state| state.condition.test == condition.test))
            {
                self.states.push(ConditionState { condition: condition.clone(), ..state.clone() });
                continue;
            }

            self.states.push(ConditionState {
                condition: condition.clone(),
                truth: Truth::Unread,
                trust: Trust::Unread,
                closes_cycle: false,
                was_true: previous
                    .iter()
                    .any(|old| old.was_true && old.condition.same_subject(condition)),
                awaits_switch: false,
                history: TestHistory::default(),
                note: None,
                plan: WindowPlan::default(),
            });
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &RuleCondition> {
        self.states.iter().map(|state| &state.condition)
    }

    pub(crate) fn devices(&self) -> impl Iterator<Item = &DeviceName> {
        self.states.iter().flat_map(|state| state.condition.devices())
    }

    pub(crate) fn has_window(&self) -> bool {
        self.states.iter().any(|state| state.condition.windows().is_some())
    }

    /// Marks the conditions on these devices, which depend on the conditions' own output.
    pub(crate) fn mark_cycles(&mut self, dependents: &BTreeSet<DeviceName>) {
        for state in &mut self.states {
            state.closes_cycle =
                state.condition.subject().is_some_and(|it| dependents.contains(it));
        }
    }

    /// Tells whether one of the devices outlives its MQTT sender. Switches in a cycle would pass
    /// that on to each other forever, so they do not count.
    pub(crate) fn outlives_sender(&self, inputs: &Readings) -> bool {
        let states = self.states.iter().filter(|state| !state.closes_cycle);
        states.filter_map(|state| state.condition.subject()).any(|it| inputs.outlives_sender(it))
    }

    pub(crate) fn evaluate(
        &mut self,
        inputs: &Readings,
        owner: Owner,
        timer: &mut Deadlines,
    ) -> Truth {
        let mut has_changed = false;
        let mut is_late = inputs.is_late();
        for state in &mut self.states {
            let previous = state.truth;
            let was_current = state.trust == Trust::Current;
            state.evaluate(inputs, owner, timer);
            if state.truth != previous {
                has_changed = true;
                is_late |= state.plan.is_late() || (previous == Truth::False && !was_current);
            }
        }

        if has_changed {
            self.is_late = is_late;
        }
        self.truth()
    }

    /// The result of the last evaluation.
    pub(crate) fn truth(&self) -> Truth {
        self.states.iter().map(|state| state.truth).min().unwrap_or(Truth::True)
    }

    /// The trust in the result of the last evaluation.
    pub(crate) fn trust(&self) -> Trust {
        Trust::of_terms(self.states.iter().map(|state| (state.trust, state.truth == Truth::False)))
    }

    /// The result of those conditions that have been read.
    pub(crate) fn truth_so_far(&self) -> Truth {
        let read = self.states.iter().map(|state| state.truth).filter(|&it| it != Truth::Unread);
        read.min().unwrap_or(Truth::True)
    }

    /// Tells whether some conditions have not been read yet, and all others are true.
    pub(crate) fn is_only_unread(&self) -> bool {
        self.truth() == Truth::Unread && self.truth_so_far() == Truth::True
    }

    /// Tells whether the result is false only because a `for` has begun again.
    pub(crate) fn is_provisional(&self) -> bool {
        let mut closed = self.states.iter().filter(|state| state.truth == Truth::False);
        self.truth() == Truth::False
            && closed.all(|state| {
                state.awaits_switch || (state.was_true && state.history.may_have_missed_start())
            })
    }

    /// The Unix time at which a window will change the result, if no device changes.
    pub(crate) fn next_window_change_s(&self) -> Option<i64> {
        let mut obstacles = self.states.iter().filter(|state| state.truth != Truth::True);
        match (obstacles.next(), obstacles.next()) {
            (None, _) => self.states.iter().filter_map(|state| state.plan.next_change_s()).min(),
            (Some(only), None) => only.plan.next_change_s(),
            (Some(_), Some(_)) => None,
        }
    }

    /// The condition that keeps the result from being true, and why.
    pub(crate) fn obstacle(&self) -> Option<(&RuleCondition, &Note)> {
        let state = self.states.iter().min_by_key(|state| (state.truth, state.note.is_none()))?;
        Some((&state.condition, state.note.as_ref()?))
    }

    pub(crate) fn note(&self) -> Option<Note> {
        self.obstacle().map(|(_, note)| note.clone())
    }

    pub(crate) fn statuses(&self) -> Vec<RuleConditionStatus> {
        let status = |state: &ConditionState| RuleConditionStatus {
            condition: state.condition.to_string(),
            holds: match state.truth {
                Truth::True => Some(true),
                Truth::False => Some(false),
                Truth::Unknown | Truth::Unread => None,
            },
        };
        self.states.iter().map(status).collect()
    }

    /// Adds the conditions on values that are true to `saved`, for the rule with this ID.
    pub(crate) fn save(&self, rule_id: &str, saved: &mut BTreeSet<String>) {
        for state in &self.states {
            if state.was_true && state.condition.comparison().is_some() {
                saved.insert(saved_name(rule_id, &state.condition));
            }
        }
    }

    pub(crate) fn restore(&mut self, rule_id: &str, saved: &BTreeSet<String>) {
        for state in &mut self.states {
            if state.condition.comparison().is_some() {
                state.was_true = saved.contains(&saved_name(rule_id, &state.condition));
            }
        }
    }

    pub(crate) fn first(&self) -> &RuleCondition {
        &self.states[0].condition
    }

    pub(crate) fn first_truth(&self) -> Truth {
        self.states[0].truth
    }

    pub(crate) fn are_others_true(&self) -> bool {
        self.states[1..].iter().all(|state| state.truth == Truth::True)
    }

    pub(crate) fn was_first_true(&self) -> bool {
        self.states[0].was_true
    }

    pub(crate) fn set_first_hysteresis(&mut self, was_true: bool) {
        self.states[0].was_true = was_true;
    }

    /// The Unix time at which the first condition's windows change next.
    pub(crate) fn first_change_s(&self) -> Option<i64> {
        self.states[0].plan.next_change_s()
    }

    pub(crate) fn is_late(&self) -> bool {
        self.is_late
    }
}

fn saved_name(rule_id: &str, condition: &RuleCondition) -> String {
    format!("{rule_id} while {condition}")
}

impl ConditionState {
    fn evaluate(&mut self, inputs: &Readings, owner: Owner, timer: &mut Deadlines) {
        let trusts = self.condition.devices().map(|device| self.trust_in(device, inputs, owner));
        self.trust = trusts.max().unwrap_or_else(|| inputs.clock().trust());

        let mut result = self.test(inputs, owner, timer);
        match result {
            Ok(is_true) => self.was_true = is_true,
            Err(_) => self.trust = self.trust.max(Trust::Unknown),
        }

        let sample = result.as_ref().ok().map(|&is_true| self.sample(is_true, inputs, owner));
        if sample.is_some() || !inputs.bugs().has(DeviceBug::ForSurvivesUnknown) {
            self.history.record(timer.now(), sample);
        }
        if let Some(condition_timer) = self.condition.timer
            && result.is_ok()
        {
            result = Ok(self.history.apply(condition_timer, timer, inputs.bugs()));
        }

        self.awaits_switch = match &self.condition.test {
            Test::Level { device, is_on: true } => {
                !self.was_true && !self.closes_cycle && inputs.is_provisional(device)
            }
            _ => false,
        };

        (self.truth, self.note) = match result {
            Ok(true) => self.weigh_trust(inputs, owner),
            Ok(false) => self.weigh_counting(inputs, owner),
            Err(note) if self.trust == Trust::Unread => (Truth::Unread, Some(note)),
            Err(note) => (Truth::Unknown, Some(note)),
        };
    }

    fn trust_in(&self, device: &DeviceName, inputs: &Readings, owner: Owner) -> Trust {
        if owner.set_point(device, inputs).is_some() {
            Trust::Current
        } else if self.closes_cycle {
            inputs.trust_in_reading(device)
        } else {
            inputs.trust(device)
        }
    }

    fn sample(&self, is_true: bool, inputs: &Readings, owner: Owner) -> Sample {
        let presses =
            self.condition.subject().map(|device| inputs.presses(device)).unwrap_or_default();
        // What cannot satisfy a limit must not count towards its times either.
        let is_unproven = !owner.is_rule() && self.trust == Trust::Assumed;
        Sample { is_true, trust: if is_unproven { Trust::Stale } else { self.trust }, presses }
    }

    /// The result of a condition that its test or its timer makes false.
    fn weigh_counting(&mut self, inputs: &Readings, owner: Owner) -> (Truth, Option<Note>) {
        // Only a `for` makes a true test false.
        let is_counting = self.was_true || self.awaits_switch;
        let truth = match owner {
            Owner::Rule { if_counting } if is_counting => if_counting,
            Owner::Rule { .. } | Owner::Limit { .. } => Truth::False,
        };

        match truth {
            Truth::True => return self.weigh_trust(inputs, owner),
            Truth::Unread => self.trust = Trust::Unread,
            Truth::False | Truth::Unknown => {}
        }
        (truth, Some(self.why_false()))
    }

    /// The result of a condition that the last values of its devices make true.
    fn weigh_trust(&self, inputs: &Readings, owner: Owner) -> (Truth, Option<Note>) {
        let oldest = || {
            self.condition
                .devices()
                .find(|device| self.trust_in(device, inputs, owner) == self.trust)
        };
        let stale = || oldest().cloned().map(Note::StaleInput);
        match owner {
            Owner::Limit { is_output_on } if !self.trust.satisfies_limit(is_output_on) => {
                (Truth::Unknown, stale())
            }
            Owner::Rule { .. } if !self.trust.may_switch_on() => (Truth::True, stale()),
            Owner::Limit { .. } | Owner::Rule { .. } => (Truth::True, None),
        }
    }

    /// Returns whether the test is true, or why that is unknown.
    fn test(
        &mut self,
        inputs: &Readings,
        owner: Owner,
        timer: &mut Deadlines,
    ) -> Result<bool, Note> {
        match &self.condition.test {
            Test::Level { device, .. } if !owner.is_rule() && inputs.outlives_sender(device) => {
                Err(Note::OutlivesSender(device.clone()))
            }
            Test::Level { device, is_on } => {
                match inputs.reading(device).filter(|_| self.trust.is_known()) {
                    Some(Reading::Level(level)) => Ok(level.is_on() == *is_on),
                    Some(Reading::Uncertain(level)) if level.is_on() != *is_on => Ok(false),
                    Some(Reading::Uncertain(_)) if owner.is_rule() => Ok(true),
                    // The report of a short press must not trip the limit that the press prolongs.
                    Some(Reading::Uncertain(_))
                        if matches!(self.condition.timer, Some(ConditionTimer::Within(_))) =>
                    {
                        Ok(false)
                    }
                    _ => Err(Note::UnknownInput(device.clone())),
                }
            }
            Test::Value(comparison) => compare(comparison, self.was_true, inputs, owner),
            Test::Windows(windows) => self.plan.update(windows, inputs, timer),
        }
    }

    fn why_false(&self) -> Note {
        if let Some(ConditionTimer::For(time)) = self.condition.timer
            && self.was_true
        {
            return Note::NotLongEnough { test: self.condition.test.to_string(), time };
        }

        match &self.condition.test {
            Test::Level { device, is_on } => {
                Note::WrongLevel { device: device.clone(), level: Level::from(!is_on) }
            }
            Test::Value(comparison) if comparison.is_below => {
                Note::TooHigh(comparison.device.clone())
            }
            Test::Value(comparison) => Note::TooLow(comparison.device.clone()),
            Test::Windows(_) if self.plan.next_change_s().is_none() => Note::NeverOpens,
            Test::Windows(windows) => Note::OutsideWindow(windows[0]),
        }
    }
}

fn compare(
    comparison: &Comparison,
    was_true: bool,
    inputs: &Readings,
    owner: Owner,
) -> Result<bool, Note> {
    let number = |device: &DeviceName| {
        let (value, unit) = match (owner.set_point(device, inputs), inputs.reading(device)) {
            (Some(set_point), _) => (set_point.value, set_point.unit),
            (None, Some(Reading::Number(value))) if inputs.trust(device).is_known() => {
                (value, inputs.unit(device))
            }
            _ => return Err(Note::UnknownInput(device.clone())),
        };

        if comparison.unit.as_ref().is_some_and(|expected| UnitId::of(expected) != unit) {
            return Err(Note::OtherUnit(device.clone()));
        }
        Ok(value)
    };
    let bound = |bound: &Bound, gap: f64| match &bound.device {
        Some(device) => number(device).map(|value| rounded(value + bound.number + gap)),
        None => Ok(bound.number),
    };

    let gap = comparison.gap_devices().find_map(|device| inputs.gap(device)).unwrap_or(0.0);
    let value = number(&comparison.device)?;
    let start = bound(&comparison.start, 0.0)?;
    let end = bound(&comparison.end, if comparison.is_below { gap } else { -gap })?;

    // Bounds from different devices can cross. `end` then decides, so that nothing oscillates.
    let has_passed = |bound| if comparison.is_below { value < bound } else { value > bound };
    Ok(has_passed(end) && (was_true || has_passed(start)))
}
