//! Evaluates each [`Gate`] of a rule or a limit. A gate tests a device's level, a sensor's value,
//! or the time of day.

use std::collections::BTreeSet;

use super::MAX_EVENT_AGE;
use super::readings::{AutomationInputs, Reading};
use super::status::Note;
use super::timer::Deadlines;
use crate::{DeviceName, Gate, GateStatus, Level, Trust, Window};

/// The result of a gate. Several gates together have the lowest of their results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Truth {
    /// The device or the clock has not been read yet.
    Unread,
    False,
    Unknown,
    #[default]
    True,
}

#[derive(Clone, Debug)]
struct GateState {
    gate: Gate,
    truth: Truth,
    trust: Trust,
    /// The gate belongs to a virtual switch, and its device depends on that switch.
    closes_cycle: bool,
    /// The last known result. A gate on a value keeps it between its two limits.
    was_true: bool,
    /// Why the gate is false or unknown.
    note: Option<Note>,
    /// The Unix time at which a window opens or closes next.
    next_change_s: Option<i64>,
    /// The version of the clock from which `next_change_s` was computed.
    clock_version: Option<u64>,
    /// The window's last change was not seen when it happened.
    is_late: bool,
}

/// The gates of one rule or limit.
#[derive(Clone, Debug, Default)]
pub(super) struct Gates {
    states: Vec<GateState>,
    /// The last change of a gate has an unknown age.
    pub(super) is_late: bool,
}

/// Whose gates are evaluated. A limit needs more certainty than a rule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    Rule,
    Limit { is_output_on: bool },
}

impl Gates {
    /// Replaces the gates. A gate on the same subject as an earlier gate keeps its hysteresis.
    pub(super) fn replace(&mut self, gates: &[Gate]) {
        let previous = std::mem::take(&mut self.states);
        for gate in gates {
            if let Some(unchanged) = previous.iter().find(|state| state.gate == *gate) {
                self.states.push(unchanged.clone());
                continue;
            }

            self.states.push(GateState {
                gate: gate.clone(),
                truth: Truth::Unread,
                trust: Trust::Unread,
                closes_cycle: false,
                was_true: previous.iter().any(|old| old.was_true && old.gate.same_subject(gate)),
                note: None,
                next_change_s: None,
                clock_version: None,
                is_late: false,
            });
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    pub(super) fn devices(&self) -> impl Iterator<Item = &DeviceName> {
        self.states.iter().filter_map(|state| state.gate.device())
    }

    pub(super) fn has_window(&self) -> bool {
        self.states.iter().any(|state| matches!(state.gate, Gate::Window(_)))
    }

    /// Marks the gates on these devices, which depend on the gates' own output.
    pub(super) fn mark_cycles(&mut self, dependents: &BTreeSet<DeviceName>) {
        for state in &mut self.states {
            state.closes_cycle = state.gate.device().is_some_and(|it| dependents.contains(it));
        }
    }

    pub(super) fn evaluate(
        &mut self,
        inputs: &AutomationInputs,
        owner: Owner,
        timer: &mut Deadlines,
    ) -> Truth {
        let mut has_changed = false;
        let mut is_late = inputs.is_late;
        for state in &mut self.states {
            let previous = state.truth;
            let was_current = state.trust == Trust::Current;
            state.evaluate(inputs, owner, timer);
            if state.truth != previous {
                has_changed = true;
                is_late |= state.is_late || (previous == Truth::False && !was_current);
            }
        }

        if has_changed {
            self.is_late = is_late;
        }
        self.truth()
    }

    /// The result of the last evaluation.
    pub(super) fn truth(&self) -> Truth {
        self.states.iter().map(|state| state.truth).min().unwrap_or(Truth::True)
    }

    /// The trust in the result of the last evaluation.
    pub(super) fn trust(&self) -> Trust {
        Trust::of_terms(self.states.iter().map(|state| (state.trust, state.truth == Truth::False)))
    }

    /// Tells whether some gates have not been read yet, and all others are true.
    pub(super) fn is_only_unread(&self) -> bool {
        self.truth() == Truth::Unread
            && self.states.iter().all(|state| matches!(state.truth, Truth::Unread | Truth::True))
    }

    /// The gate that keeps the result from being true, and why.
    pub(super) fn obstacle(&self) -> Option<(&Gate, &Note)> {
        let state = self.states.iter().min_by_key(|state| (state.truth, state.note.is_none()))?;
        Some((&state.gate, state.note.as_ref()?))
    }

    pub(super) fn note(&self) -> Option<Note> {
        self.obstacle().map(|(_, note)| note.clone())
    }

    pub(super) fn statuses(&self) -> Vec<GateStatus> {
        let status = |state: &GateState| GateStatus {
            condition: state.gate.to_string(),
            holds: match state.truth {
                Truth::True => Some(true),
                Truth::False => Some(false),
                Truth::Unknown | Truth::Unread => None,
            },
        };
        self.states.iter().map(status).collect()
    }

    /// Adds the gates on values that are true to `saved`, for the rule with this ID.
    pub(super) fn save(&self, rule_id: &str, saved: &mut BTreeSet<String>) {
        for state in &self.states {
            if state.was_true && matches!(state.gate, Gate::Value { .. }) {
                saved.insert(saved_name(rule_id, &state.gate));
            }
        }
    }

    pub(super) fn restore(&mut self, rule_id: &str, saved: &BTreeSet<String>) {
        for state in &mut self.states {
            if matches!(state.gate, Gate::Value { .. }) {
                state.was_true = saved.contains(&saved_name(rule_id, &state.gate));
            }
        }
    }
}

fn saved_name(rule_id: &str, gate: &Gate) -> String {
    format!("{rule_id} while {gate}")
}

impl GateState {
    fn evaluate(&mut self, inputs: &AutomationInputs, owner: Owner, timer: &mut Deadlines) {
        self.trust = match self.gate.device() {
            Some(device) if self.closes_cycle => inputs.trust_in_reading(device),
            Some(device) => inputs.trust(device),
            None => inputs.clock.trust(),
        };

        let result = self.test(inputs, owner, timer);
        match result {
            Ok(is_true) => self.was_true = is_true,
            Err(_) => self.trust = self.trust.max(Trust::Unknown),
        }

        (self.truth, self.note) = match result {
            Ok(true) => self.weigh_trust(owner),
            Ok(false) => (Truth::False, Some(self.why_false())),
            Err(note) if self.trust == Trust::Unread => (Truth::Unread, Some(note)),
            Err(note) => (Truth::Unknown, Some(note)),
        };
    }

    /// The result of a gate that the last value of its device makes true.
    fn weigh_trust(&self, owner: Owner) -> (Truth, Option<Note>) {
        let stale = || self.gate.device().cloned().map(Note::StaleInput);
        match owner {
            Owner::Limit { is_output_on } if !self.trust.satisfies_limit(is_output_on) => {
                (Truth::Unknown, stale())
            }
            Owner::Rule if !self.trust.may_switch_on() => (Truth::True, stale()),
            Owner::Limit { .. } | Owner::Rule => (Truth::True, None),
        }
    }

    /// Returns whether the condition holds, or why that is unknown.
    fn test(
        &mut self,
        inputs: &AutomationInputs,
        owner: Owner,
        timer: &mut Deadlines,
    ) -> Result<bool, Note> {
        let reading = |device| inputs.reading(device).filter(|_| self.trust.is_known());
        match &self.gate {
            Gate::Level { device, is_on } => match reading(device) {
                Some(Reading::Level(level)) => Ok(level.is_on() == *is_on),
                Some(Reading::Uncertain(level)) if level.is_on() != *is_on => Ok(false),
                Some(Reading::Uncertain(_)) if owner == Owner::Rule => Ok(true),
                _ => Err(Note::UnknownInput(device.clone())),
            },
            Gate::Value { device, is_below, start, end } => {
                let Some(Reading::Number(value)) = reading(device) else {
                    return Err(Note::UnknownInput(device.clone()));
                };
                let limit = if self.was_true { *end } else { *start };
                Ok(if *is_below { value < limit } else { value > limit })
            }
            Gate::Window(window) => self.test_window(*window, inputs, timer),
        }
    }

    fn test_window(
        &mut self,
        window: Window,
        inputs: &AutomationInputs,
        timer: &mut Deadlines,
    ) -> Result<bool, Note> {
        let calendar = inputs.clock.calendar().ok_or(Note::NoClock)?;
        let now_s = inputs.clock.unix_s(timer.now).ok_or(Note::NoClock)?;
        if window.needs_location() && calendar.location.is_none() {
            return Err(Note::NoLocation);
        }

        let mut is_open = self.was_true;
        let due_s = self.next_change_s.filter(|&change_s| change_s <= now_s);
        if due_s.is_some() || self.clock_version != Some(inputs.clock_version) {
            (is_open, self.next_change_s) = calendar.state_at(&[window], now_s);
            self.clock_version = Some(inputs.clock_version);
            self.is_late =
                due_s.is_none_or(|due_s| now_s.abs_diff(due_s) > MAX_EVENT_AGE.as_secs());
        }

        inputs.clock.wake_at(self.next_change_s, timer);
        Ok(is_open)
    }

    fn why_false(&self) -> Note {
        match &self.gate {
            Gate::Level { device, is_on } => {
                Note::GateClosed { device: device.clone(), level: Level::from(!is_on) }
            }
            Gate::Value { device, is_below: true, .. } => Note::TooHigh(device.clone()),
            Gate::Value { device, .. } => Note::TooLow(device.clone()),
            Gate::Window(window) => Note::OutsideWindow(*window),
        }
    }
}
