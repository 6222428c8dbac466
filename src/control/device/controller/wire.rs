//! Runs one wire. The wire computes an output level from the state of its input, and acts when that
//! level changes.
//!
//! A wire links an input to an output. Its trigger is one of:
//!
//! - `Toggle`: each press inverts the output.
//! - `Follow`: the output has the level of the input.
//! - `Hold`: the output is on while the input is pressed, and for a time after its release.
//!
//! The input may be on another board, whose reports can merge several edges. So presses are
//! detected by comparing counters, not levels. `timer.is_due` also schedules a wakeup if its time
//! is still ahead.

use std::time::Duration;

use super::timer::Deadlines;
use crate::device::{Gesture, IfUnknown, Trigger, Wire};

/// The argument of `update` and `request_level` for a change that no new press has caused.
const NO_NEW_PRESS: bool = false;

/// The state of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) is_on: bool,
    /// How often the input has come on.
    pub(super) presses: u64,
    /// See `Report::gestures`.
    pub(super) gestures: [u64; 3],
    /// The lease of the report, and its count of late reports. Presses are compared only within one
    /// series.
    pub(super) epoch: (i64, u64),
}

/// What a wire asks its output to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WireRequest {
    Level(bool, Origin),
    Toggle,
}

/// Why a wire or an automation has changed its level. This decides which safety rules apply to the
/// change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The input has just changed.
    Live,
    /// A threshold was just crossed, or a window has just opened or closed. Unlike a press, this
    /// does not end a failsafe.
    Timely,
    /// The input changed at an unknown time, or a hold time has ended.
    CatchUp,
    /// The state of the input is unknown, and `if_unknown` applies. Also an automation that a
    /// client has just created.
    Fallback,
}

/// The running state of one wire.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WireRunner {
    pub(super) wire: Wire,
    /// What the wire wanted last. This is saved, so that a change during an outage is noticed.
    /// Toggle wires have no value.
    pub(super) last_level: Option<bool>,
    /// A command is newer than the wire, and no value was saved. The first value is therefore not a
    /// change.
    pub(super) is_overridden: bool,
    /// The process is stopping.
    pub(super) is_frozen: bool,
    last_observation: Option<Observation>,
    is_pressed: bool,
    debounce_until: Option<Duration>,
    release_at: Option<Duration>,
}

impl WireRunner {
    pub(super) fn new(wire: Wire, last_level: Option<bool>, is_overridden: bool) -> WireRunner {
        WireRunner { wire, last_level, is_overridden, ..WireRunner::default() }
    }

    pub(super) fn is_holding(&self) -> bool {
        matches!(self.wire.trigger, Trigger::Hold(_)) && self.last_level == Some(true)
    }

    /// Takes the new state of the input, or `None` if it is unknown. `is_live`: the change has just
    /// happened.
    ///
    /// Presses count only if the change is live and continues the previous observation. Otherwise
    /// the wire only catches up with the level. Changes within the debounce time are left to
    /// `poll`.
    pub(super) fn observe(
        &mut self,
        now: Duration,
        current: Option<Observation>,
        is_live: bool,
    ) -> Option<WireRequest> {
        if self.is_frozen {
            return None;
        }
        let previous = std::mem::replace(&mut self.last_observation, current);
        let Some(current) = current else { return self.fall_back(now) };
        let is_pressed = current.is_on != self.wire.inverts;
        let continues =
            |last: &Observation| last.epoch == current.epoch && last.presses <= current.presses;
        let Some(previous) = previous.filter(|last| is_live && continues(last)) else {
            return self.update(now, is_pressed, NO_NEW_PRESS, Origin::CatchUp);
        };
        // The input has been released as often as pressed, unless it is on now. An inverted wire
        // counts releases.
        let releases = |at: Observation| at.presses.saturating_sub(at.is_on.into());
        let count = |at: Observation| match (self.wire.gesture, self.wire.gesture.counter_index()) {
            (_, Some(slot)) => at.gestures[slot],
            (Gesture::Change, _) => at.presses.saturating_add(releases(at)),
            _ if self.wire.inverts => releases(at),
            _ => at.presses,
        };
        let presses = count(current).saturating_sub(count(previous));
        let is_bouncing = self.debounce_until.is_some_and(|until| now < until);
        if is_bouncing || presses == 0 && is_pressed == self.is_pressed {
            return None;
        }
        // A wire for plain presses debounces releases too. Other wires debounce only the gesture
        // that they count.
        let is_counted = presses > 0 || self.wire.gesture == Gesture::Press;
        self.debounce_until =
            (is_counted && !self.wire.debounce.is_zero()).then(|| now + self.wire.debounce);
        let change = self.update(now, is_pressed, presses > 0, Origin::Live);
        // Two presses in one report toggle the output and toggle it back.
        change.or((self.wire.trigger == Trigger::Toggle && presses % 2 == 1)
            .then_some(WireRequest::Toggle))
    }

    /// Acts on a change that the debounce time has hidden, and ends a hold time.
    pub(super) fn poll(&mut self, timer: &mut Deadlines) -> Option<WireRequest> {
        if self.is_frozen {
            return None;
        }
        let now = timer.now;
        if self.debounce_until.take_if(|until| timer.is_due(*until)).is_some()
            && let Some(is_pressed) =
                self.last_observation.map(|current| current.is_on != self.wire.inverts)
            && is_pressed != self.is_pressed
        {
            let is_level = self.wire.trigger != Trigger::Toggle;
            self.debounce_until = is_level.then(|| now + self.wire.debounce);
            if let Some(change) = self.update(now, is_pressed, is_pressed, Origin::Live) {
                return Some(change);
            }
            self.debounce_until.inspect(|until| _ = timer.is_due(*until));
        }
        self.release_at.take_if(|at| timer.is_due(*at))?;
        self.request_level(false, NO_NEW_PRESS, Origin::CatchUp)
    }

    /// Applies `if_unknown`, because the state of the input is unknown.
    fn fall_back(&mut self, now: Duration) -> Option<WireRequest> {
        match (self.wire.if_unknown, self.wire.trigger) {
            (Some(IfUnknown::On), _) => self.update(now, true, NO_NEW_PRESS, Origin::Fallback),
            (Some(IfUnknown::Off), _) => {
                (self.is_pressed, self.release_at) = (false, None);
                self.request_level(false, NO_NEW_PRESS, Origin::Fallback)
            }
            (None, Trigger::Hold(_)) => self.update(now, false, NO_NEW_PRESS, Origin::Fallback),
            _ => None,
        }
    }

    /// Applies the trigger to the state of the input. `is_new`: there was a new press, which may
    /// already have ended.
    fn update(
        &mut self,
        now: Duration,
        is_pressed: bool,
        is_new: bool,
        origin: Origin,
    ) -> Option<WireRequest> {
        let was_pressed = std::mem::replace(&mut self.is_pressed, is_pressed);
        match self.wire.trigger {
            Trigger::Toggle => None,
            Trigger::Follow => self.request_level(is_pressed, is_pressed && is_new, origin),
            Trigger::Hold(time) => {
                if is_pressed || was_pressed || is_new {
                    self.release_at = (!is_pressed).then(|| now + time);
                }
                // A new hold wire must not switch off a light that it has not switched on.
                self.last_level.get_or_insert(false);
                self.request_level(is_pressed || self.release_at.is_some(), is_new, origin)
            }
        }
    }

    /// Records the level that the wire wants, and returns a request if the output must act on it:
    /// after a new press, or if the level has changed. The first level of a wire does not undo a
    /// newer command.
    fn request_level(
        &mut self,
        value: bool,
        is_new_press: bool,
        origin: Origin,
    ) -> Option<WireRequest> {
        let previous = self.last_level.replace(value);
        let differs = previous != Some(value);
        let is_overridden = self.is_overridden && previous.is_none() && origin == Origin::CatchUp;
        (is_new_press || differs && !is_overridden).then_some(WireRequest::Level(value, origin))
    }
}
