//! Runs one wire. The wire computes an output level from the state of its input, and acts when that
//! level changes.
//!
//! A wire links an input to an output. Its trigger is one of:
//!
//! - `Toggle`: each press inverts the output.
//! - `Set`: each press sets a fixed level.
//! - `Follow`: the output has the level of the input.
//! - `Hold`: the output is on while the input is pressed, and for a time after its release.
//!
//! Presses count only while the wire's conditions are true.
//!
//! The runner has three entry points: `observe` for the input, `set_conditions` for the conditions,
//! and `poll` for the debounce and hold times. They lead to `apply_trigger`, which computes the
//! level, and to `request_level`, which decides whether the output must act on it.
//!
//! The input may itself be an output. It may be on another board, whose reports can merge several
//! edges. So presses are detected by comparing counters, not levels. `timer.is_due` also schedules
//! a wakeup if its time is still ahead.

use std::time::Duration;

use crate::controller::common::{Deadlines, Observation, Origin, Timing};
use crate::controller::conditions::Truth;
use crate::controller::saved::SavedState;
use crate::{Gesture, IfUnknown, Level, Trigger, Wire};

/// The argument of `apply_trigger` and `request_level` for a change that no new press has caused.
const NO_NEW_PRESS: bool = false;

/// What a wire asks its output to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WireRequest {
    /// The level of a follow or hold wire has changed.
    Level(Level, Origin),
    Set(Level, Origin),
    Toggle(Origin),
}

/// A new level of a follow or hold wire.
type Change = (Level, Origin);

/// The running state of one wire.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct WireRunner {
    wire: Wire,
    /// What the wire wanted last. This is saved, so that a change during an outage is noticed.
    /// Toggle and set wires have no value.
    last_level: Option<Level>,
    /// What a follow wire would want without its conditions.
    unconditional_level: Option<Level>,
    /// The result of the wire's conditions.
    conditions: Truth,
    /// A command is newer than the wire, and no value was saved. The first value is therefore not a
    /// change.
    is_overridden: bool,
    /// The wire was edited, so its next level counts as a change.
    must_report: bool,
    /// `last_level` is from before the restart, and must not switch the output on.
    awaits_input: bool,
    follows_output: bool,
    is_input_unknown: bool,
    last_observation: Option<Observation>,
    /// The level of the input, after inverting and debouncing. Above "off", it is pressed.
    input: Level,
    debounce_until: Option<Duration>,
    /// When the hold time ends.
    release_at: Option<Duration>,
}

impl WireRunner {
    pub(crate) fn new(wire: Wire, conditions: Truth) -> WireRunner {
        WireRunner { wire, conditions, ..WireRunner::default() }
    }

    /// Tells whether the wire wants a level, instead of giving commands.
    pub(crate) fn is_rule(&self) -> bool {
        matches!(self.wire.trigger, Trigger::Follow | Trigger::Hold(_))
    }

    /// Tells whether the input alone keeps the wire off, whatever its conditions are.
    pub(crate) fn is_released(&self) -> bool {
        !self.input.is_on() && self.release_at.is_none()
    }

    /// Applies an edit of the wire or its conditions. An edit is no press, so the wire catches up.
    pub(crate) fn edit(&mut self, wire: Wire) {
        self.conditions = Truth::Unread;
        if self.wire == wire {
            return;
        }

        let previous = std::mem::replace(self, WireRunner::new(wire, Truth::Unread));
        if self.is_rule() {
            self.last_level = previous.last_level;
        }
        self.follows_output = previous.follows_output;
        if let Some(observation) = previous.last_observation {
            self.last_observation = Some(observation);
            self.input = self.level_of(observation);
        } else {
            self.unconditional_level = previous.unconditional_level;
        }

        match wire.trigger {
            Trigger::Hold(_) => self.release_at = previous.release_at,
            _ => self.must_report = true,
        }
    }

    /// The input has another name, so its counters cannot be compared with earlier values.
    pub(crate) fn forget_presses(&mut self) {
        self.last_observation = None;
    }

    /// Lets the next poll end a hold time that is running.
    pub(crate) fn end_hold_time(&mut self, now: Duration) {
        if self.release_at.is_some() {
            self.release_at = Some(now);
        }
    }

    /// Continues from the state before a restart. `resumes`: the output resumes its level.
    pub(crate) fn restore(&mut self, id: &str, saved: &SavedState, resumes: bool) {
        self.last_level = match self.wire.trigger {
            // The hold time did not survive the restart.
            Trigger::Hold(_) if !resumes || saved.timed => Some(Level::OFF),
            _ if resumes && self.is_rule() => saved.rule_level(id),
            _ => None,
        };

        self.unconditional_level = self.last_level;
        self.is_overridden &= resumes;
        self.awaits_input = !saved.level().is_on();
    }

    /// Takes the current result of the conditions. `is_late`: it has changed at an unknown time.
    pub(crate) fn set_conditions(
        &mut self,
        now: Duration,
        conditions: Truth,
        is_late: bool,
    ) -> Option<Change> {
        let previous = std::mem::replace(&mut self.conditions, conditions);
        let origin = match (previous, conditions) {
            _ if previous == conditions => return None,
            (Truth::False, Truth::True) if !is_late => Origin::Timely,
            (Truth::False, Truth::Unknown) => Origin::Fallback,
            _ => Origin::CatchUp,
        };

        if self.last_observation.is_none() && self.wire.trigger == Trigger::Follow {
            self.follow(NO_NEW_PRESS, Origin::CatchUp)
        } else {
            self.apply_trigger(now, self.input, NO_NEW_PRESS, origin)
        }
    }

    /// Takes the new state of the input, or `None` if it is unknown. `conditions` may have changed
    /// together with the input, so they must not be applied to the previous state. The next call of
    /// `set_conditions` acts on that change.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        current: Option<Observation>,
        timing: Timing,
        conditions: Truth,
    ) -> Option<WireRequest> {
        let polled_conditions = std::mem::replace(&mut self.conditions, conditions);
        let request = self.apply_observation(now, current, timing);

        if request.is_none() {
            self.conditions = polled_conditions;
        }
        request
    }

    /// Presses count only if the change is live and continues the previous observation. Otherwise
    /// the wire only catches up with the level. Changes within the debounce time are left to
    /// `poll`.
    fn apply_observation(
        &mut self,
        now: Duration,
        current: Option<Observation>,
        timing: Timing,
    ) -> Option<WireRequest> {
        let falls_to_off = self.falls_to_off(current);
        let current = current.filter(|seen| seen.trust.is_known());
        let previous = std::mem::replace(&mut self.last_observation, current);
        self.awaits_input = false;
        self.is_input_unknown = current.is_none();

        let (level, origin) = match (previous, current) {
            (Some(previous), Some(current))
                if timing == Timing::Live && current.continues(previous) =>
            {
                let presses = self.press_count(current).saturating_sub(self.press_count(previous));
                return self.apply_live_change(now, self.level_of(current), presses);
            }
            (_, Some(current)) => {
                self.follows_output = current.is_output;
                self.apply_trigger(now, self.level_of(current), NO_NEW_PRESS, Origin::CatchUp)?
            }
            (_, None) => self.fall_back(now, falls_to_off)?,
        };
        Some(WireRequest::Level(level, origin))
    }

    fn level_of(&self, input: Observation) -> Level {
        if self.wire.inverts { Level::from(!input.level.is_on()) } else { input.level }
    }

    fn live_origin(&self) -> Origin {
        if self.follows_output { Origin::Timely } else { Origin::Live }
    }

    /// Returns how often the input has done what this wire counts as a press.
    fn press_count(&self, input: Observation) -> u64 {
        if let Some(index) = self.wire.gesture.counter_index() {
            input.gestures[index]
        } else if self.wire.gesture == Gesture::Change {
            input.presses.saturating_add(input.releases())
        } else if self.wire.inverts {
            input.releases()
        } else {
            input.presses
        }
    }

    /// Acts on a change that has just happened. `presses` is the number of new presses.
    fn apply_live_change(
        &mut self,
        now: Duration,
        input: Level,
        presses: u64,
    ) -> Option<WireRequest> {
        let is_bouncing = self.debounce_until.is_some_and(|until| now < until);
        let has_changed = presses > 0 || input != self.input;
        if is_bouncing || !has_changed {
            return None;
        }

        // A wire for plain presses debounces releases too. Other wires debounce only the gesture
        // that they count.
        let is_counted = presses > 0 || self.wire.gesture == Gesture::Press;
        let must_debounce = is_counted && !self.wire.debounce.is_zero();
        self.debounce_until = if must_debounce { Some(now + self.wire.debounce) } else { None };

        let origin = self.live_origin();
        let change = self.apply_trigger(now, input, presses > 0, origin);
        let is_open = self.conditions == Truth::True;
        match self.wire.trigger {
            // Two presses in one report toggle the output and toggle it back.
            Trigger::Toggle if is_open && presses % 2 == 1 => Some(WireRequest::Toggle(origin)),
            Trigger::Set(level) if is_open && presses > 0 => Some(WireRequest::Set(level, origin)),
            _ => change.map(|(level, origin)| WireRequest::Level(level, origin)),
        }
    }

    /// Acts on a change that the debounce time has hidden, and ends a hold time. Call this until it
    /// returns `None`.
    pub(crate) fn poll(&mut self, timer: &mut Deadlines) -> Option<Change> {
        if let Some(change) = self.poll_debounce(timer) {
            return Some(change);
        }

        if timer.take_due(&mut self.release_at) {
            return self.request_level(Level::OFF, NO_NEW_PRESS, Origin::CatchUp);
        }
        None
    }

    /// When the debounce time ends, follows a change of the input during that time.
    fn poll_debounce(&mut self, timer: &mut Deadlines) -> Option<Change> {
        if !timer.take_due(&mut self.debounce_until) {
            return None;
        }

        let input = self.level_of(self.last_observation?);
        if input == self.input {
            return None;
        }

        if self.is_rule() {
            let until = timer.now() + self.wire.debounce;
            self.debounce_until = Some(until);
            timer.wake_at(until);
        }
        let is_new_press = input.is_on();
        self.apply_trigger(timer.now(), input, is_new_press, self.live_origin())
    }

    /// Tells whether a follow wire goes off although its input is unknown, and it has no
    /// `if_unknown`. It does if that input is a virtual switch that has fallen back to "off", or
    /// would have done so on a working board. So a dead thermostat still stops its heater.
    fn falls_to_off(&self, current: Option<Observation>) -> bool {
        match current {
            Some(switch) => !self.level_of(switch).is_on(),
            None => self.last_observation.is_some_and(|switch| switch.is_timed),
        }
    }

    /// Applies `if_unknown`, because the state of the input is unknown.
    fn fall_back(&mut self, now: Duration, falls_to_off: bool) -> Option<Change> {
        let assumed = match (self.wire.if_unknown, self.wire.trigger) {
            (Some(IfUnknown::On), _) => Level::ON,
            (Some(IfUnknown::Off), _) => {
                // No hold time follows.
                self.input = Level::OFF;
                self.release_at = None;
                Level::OFF
            }
            (None, Trigger::Hold(_)) => Level::OFF,
            (None, Trigger::Follow) if falls_to_off => Level::OFF,
            _ => return None,
        };
        self.apply_trigger(now, assumed, NO_NEW_PRESS, Origin::Fallback)
    }

    /// Applies the trigger to the level of the input. `is_new_press`: there was a new press, which
    /// may already have ended.
    fn apply_trigger(
        &mut self,
        now: Duration,
        input: Level,
        is_new_press: bool,
        origin: Origin,
    ) -> Option<Change> {
        let was_pressed = std::mem::replace(&mut self.input, input).is_on();
        let is_new_press = is_new_press && self.conditions == Truth::True;

        match self.wire.trigger {
            Trigger::Toggle | Trigger::Set(_) => None,
            Trigger::Follow => {
                self.unconditional_level = Some(input);
                self.follow(input.is_on() && is_new_press, origin)
            }
            Trigger::Hold(time) => {
                let level = self.update_hold(now, time, was_pressed, is_new_press);
                self.request_level(level, is_new_press, origin)
            }
        }
    }

    /// Starts or cancels the hold time, and returns the level that a hold wire wants.
    fn update_hold(
        &mut self,
        now: Duration,
        time: Duration,
        was_pressed: bool,
        is_new_press: bool,
    ) -> Level {
        // A new hold wire must not switch off a light that it has not switched on.
        let is_holding = self.last_level.get_or_insert(Level::OFF).is_on();
        let may_hold =
            self.conditions == Truth::True || (is_holding && self.conditions_spare_hold());
        if !may_hold {
            self.release_at = None;
            return Level::OFF;
        }

        if self.input.is_on() {
            self.release_at = None;
            return Level::ON;
        }

        let was_just_released = (was_pressed && is_holding) || is_new_press;
        if was_just_released {
            self.release_at = Some(now + time);
        }
        Level::from(self.release_at.is_some())
    }

    /// Tells whether a running hold continues with the current result of the conditions.
    fn conditions_spare_hold(&self) -> bool {
        match self.conditions {
            Truth::True | Truth::Unread => true,
            Truth::Unknown => matches!(self.wire.if_unknown, Some(IfUnknown::On | IfUnknown::Hold)),
            Truth::False => false,
        }
    }

    /// Applies the conditions to the level of a follow wire.
    fn follow(&mut self, is_new_press: bool, origin: Origin) -> Option<Change> {
        let level = match (self.conditions, self.wire.if_unknown) {
            (Truth::True, _) | (Truth::Unknown, Some(IfUnknown::On)) => self.unconditional_level?,
            (Truth::Unknown, Some(IfUnknown::Hold)) => {
                self.unconditional_level?.min(self.last_level.unwrap_or(Level::OFF))
            }
            (Truth::Unknown | Truth::False, _) => Level::OFF,
            (Truth::Unread, _) => self.unconditional_level.filter(|level| !level.is_on())?,
        };
        self.request_level(level, is_new_press, origin)
    }

    /// Records the level that the wire wants, and returns it if the output must act on it: after a
    /// new press, or if the level has changed. The first level of a wire does not undo a newer
    /// command.
    fn request_level(
        &mut self,
        level: Level,
        is_new_press: bool,
        origin: Origin,
    ) -> Option<Change> {
        let previous = self.last_level.replace(level);
        let has_changed = std::mem::take(&mut self.must_report) || previous != Some(level);
        let is_overridden = self.is_overridden && previous.is_none() && origin == Origin::CatchUp;

        (is_new_press || (has_changed && !is_overridden)).then_some((level, origin))
    }

    pub(crate) fn last_level(&self) -> Option<Level> {
        self.last_level
    }

    pub(crate) fn awaits_input(&self) -> bool {
        self.awaits_input
    }

    pub(crate) fn follows_output(&self) -> bool {
        self.follows_output
    }

    pub(crate) fn is_input_unknown(&self) -> bool {
        self.is_input_unknown
    }

    pub(crate) fn trigger(&self) -> Trigger {
        self.wire.trigger
    }

    pub(crate) fn if_unknown(&self) -> Option<IfUnknown> {
        self.wire.if_unknown
    }

    /// Records whether a command is newer than what the runner has yet to find out.
    pub(crate) fn set_overridden(&mut self, is_overridden: bool) {
        self.is_overridden = is_overridden;
    }

    /// The output has gone off, so the next "on" is a change.
    pub(crate) fn interrupt(&mut self) {
        self.last_level = Some(Level::OFF);
    }
}
