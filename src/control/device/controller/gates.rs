//! Evaluates *gates*: the conditions after `while` in a rule or a limit. A gate tests a device's
//! level, a sensor's value, or the time of day.

use std::collections::BTreeSet;

use super::MAX_EVENT_AGE;
use super::readings::{AutomationInputs, Reading, WallClock};
use super::status::Note;
use super::timer::Deadlines;
use crate::device::{DeviceName, Gate, GateStatus, Level, Window};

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
    /// An uncertain level cannot make a gate true.
    pub(super) needs_certainty: bool,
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

    pub(super) fn evaluate(&mut self, inputs: &AutomationInputs, timer: &mut Deadlines) -> Truth {
        let mut has_changed = false;
        let mut is_late = inputs.is_late;
        for state in &mut self.states {
            let previous = state.truth;
            state.evaluate(inputs, self.needs_certainty, timer);
            if state.truth != previous {
                has_changed = true;
                is_late |= state.is_late;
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

    /// Tells whether some gates have not been read yet, and all others are true.
    pub(super) fn is_only_unread(&self) -> bool {
        self.truth() == Truth::Unread
            && self.states.iter().all(|state| matches!(state.truth, Truth::Unread | Truth::True))
    }

    /// The gate that keeps the result from being true, and why.
    pub(super) fn obstacle(&self) -> Option<(&Gate, &Note)> {
        let state = self.states.iter().min_by_key(|state| state.truth)?;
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
    fn evaluate(
        &mut self,
        inputs: &AutomationInputs,
        needs_certainty: bool,
        timer: &mut Deadlines,
    ) {
        let is_read = match self.gate.device() {
            Some(device) => inputs.readings.contains_key(device),
            None => !matches!(inputs.clock, WallClock::Unchecked),
        };

        match self.test(inputs, needs_certainty, timer) {
            Ok(is_true) => {
                self.was_true = is_true;
                self.truth = if is_true { Truth::True } else { Truth::False };
                self.note = if is_true { None } else { Some(self.why_false()) };
            }
            Err(note) => {
                self.truth = if is_read { Truth::Unknown } else { Truth::Unread };
                self.note = Some(note);
            }
        }
    }

    /// Returns whether the condition holds, or why that is unknown.
    fn test(
        &mut self,
        inputs: &AutomationInputs,
        needs_certainty: bool,
        timer: &mut Deadlines,
    ) -> Result<bool, Note> {
        match &self.gate {
            Gate::Level { device, is_on } => match inputs.readings.get(device) {
                Some(Reading::Level(level)) => Ok(level.is_on() == *is_on),
                Some(Reading::Uncertain(level)) if level.is_on() != *is_on => Ok(false),
                Some(Reading::Uncertain(_)) if !needs_certainty => Ok(true),
                _ => Err(Note::UnknownInput(device.clone())),
            },
            Gate::Value { device, is_below, start, end } => {
                let Some(Reading::Number(value)) = inputs.readings.get(device) else {
                    return Err(Note::UnknownInput(device.clone()));
                };
                let limit = if self.was_true { end } else { start };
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
