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

use solder_base::types::LeaseId;

use super::timer::Deadlines;
use crate::device::{Gesture, IfUnknown, Trigger, Wire};

/// The argument of `update` and `request_level` for a change that no new press has caused.
const NO_NEW_PRESS: bool = false;

/// How recent a change is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timing {
    /// It has just happened.
    Live,
    /// It was only discovered afterwards, such as after an outage. Wires follow the level of a late
    /// change, but do not count it as a press.
    Late,
}

/// The state of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) is_on: bool,
    /// How often the input has come on.
    pub(super) presses: u64,
    /// See `Report::gestures`.
    pub(super) gestures: [u64; 3],
    pub(super) epoch: CounterEpoch,
}

impl Observation {
    /// The input has been released as often as pressed, unless it is on now.
    fn releases(self) -> u64 {
        if self.is_on { self.presses.saturating_sub(1) } else { self.presses }
    }

    /// Tells whether the counters can be compared with those of an earlier observation.
    fn continues(self, previous: Observation) -> bool {
        self.epoch == previous.epoch && self.presses >= previous.presses
    }
}

/// Identifies a series of reports. Presses are compared only within one series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CounterEpoch {
    pub(super) lease: LeaseId,
    /// See `Report::late`.
    pub(super) late_reports: u64,
}

impl CounterEpoch {
    /// The counts of this board's inputs never pass through a report, so their epoch is constant.
    pub(super) const LOCAL: CounterEpoch = CounterEpoch { lease: LeaseId::NONE, late_reports: 0 };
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
    /// When the hold time ends.
    release_at: Option<Duration>,
}

impl WireRunner {
    pub(super) fn new(wire: Wire, last_level: Option<bool>, is_overridden: bool) -> WireRunner {
        WireRunner { wire, last_level, is_overridden, ..WireRunner::default() }
    }

    pub(super) fn is_hold_wire(&self) -> bool {
        matches!(self.wire.trigger, Trigger::Hold(_))
    }

    pub(super) fn is_holding(&self) -> bool {
        self.is_hold_wire() && self.last_level == Some(true)
    }

    /// Takes the new state of the input, or `None` if it is unknown.
    ///
    /// Presses count only if the change is live and continues the previous observation. Otherwise
    /// the wire only catches up with the level. Changes within the debounce time are left to
    /// `poll`.
    pub(super) fn observe(
        &mut self,
        now: Duration,
        current: Option<Observation>,
        timing: Timing,
    ) -> Option<WireRequest> {
        if self.is_frozen {
            return None;
        }

        let previous = std::mem::replace(&mut self.last_observation, current);
        let Some(current) = current else { return self.fall_back(now) };
        let is_pressed = current.is_on != self.wire.inverts;

        match previous {
            Some(previous) if timing == Timing::Live && current.continues(previous) => {
                let presses = self.press_count(current).saturating_sub(self.press_count(previous));
                self.apply_live_change(now, is_pressed, presses)
            }
            _ => self.update(now, is_pressed, NO_NEW_PRESS, Origin::CatchUp),
        }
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
        is_pressed: bool,
        presses: u64,
    ) -> Option<WireRequest> {
        let is_bouncing = self.debounce_until.is_some_and(|until| now < until);
        let has_changed = presses > 0 || is_pressed != self.is_pressed;
        if is_bouncing || !has_changed {
            return None;
        }

        // A wire for plain presses debounces releases too. Other wires debounce only the gesture
        // that they count.
        let is_counted = presses > 0 || self.wire.gesture == Gesture::Press;
        let must_debounce = is_counted && !self.wire.debounce.is_zero();
        self.debounce_until = if must_debounce { Some(now + self.wire.debounce) } else { None };

        let request = self.update(now, is_pressed, presses > 0, Origin::Live);
        // Two presses in one report toggle the output and toggle it back.
        if self.wire.trigger == Trigger::Toggle && presses % 2 == 1 {
            return Some(WireRequest::Toggle);
        }
        request
    }

    /// Acts on a change that the debounce time has hidden, and ends a hold time.
    pub(super) fn poll(&mut self, timer: &mut Deadlines) -> Option<WireRequest> {
        if self.is_frozen {
            return None;
        }

        if let Some(request) = self.poll_debounce(timer) {
            return Some(request);
        }

        if timer.take_due(&mut self.release_at) {
            return self.request_level(false, NO_NEW_PRESS, Origin::CatchUp);
        }
        None
    }

    /// When the debounce time ends, follows a change of the input during that time.
    fn poll_debounce(&mut self, timer: &mut Deadlines) -> Option<WireRequest> {
        if !timer.take_due(&mut self.debounce_until) {
            return None;
        }

        let is_pressed = self.last_observation?.is_on != self.wire.inverts;
        if is_pressed == self.is_pressed {
            return None;
        }

        if self.wire.trigger != Trigger::Toggle {
            self.debounce_until = Some(timer.now + self.wire.debounce);
        }
        let is_new_press = is_pressed;
        let request = self.update(timer.now, is_pressed, is_new_press, Origin::Live);

        // After a request, the output polls this wire again, which schedules the wakeup.
        if request.is_none()
            && let Some(until) = self.debounce_until
        {
            timer.wake_at(until);
        }
        request
    }

    /// Applies `if_unknown`, because the state of the input is unknown.
    fn fall_back(&mut self, now: Duration) -> Option<WireRequest> {
        match (self.wire.if_unknown, self.wire.trigger) {
            (Some(IfUnknown::On), _) => self.update(now, true, NO_NEW_PRESS, Origin::Fallback),
            (Some(IfUnknown::Off), _) => {
                self.is_pressed = false;
                self.release_at = None;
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
                if is_pressed {
                    self.release_at = None;
                } else if was_pressed || is_new {
                    self.release_at = Some(now + time);
                }

                // A new hold wire must not switch off a light that it has not switched on.
                self.last_level.get_or_insert(false);
                let wants_on = is_pressed || self.release_at.is_some();
                self.request_level(wants_on, is_new, origin)
            }
        }
    }

    /// Records the level that the wire wants, and returns a request if the output must act on it:
    /// after a new press, or if the level has changed. The first level of a wire does not undo a
    /// newer command.
    fn request_level(
        &mut self,
        wants_on: bool,
        is_new_press: bool,
        origin: Origin,
    ) -> Option<WireRequest> {
        let previous = self.last_level.replace(wants_on);
        let has_changed = previous != Some(wants_on);
        let is_overridden = self.is_overridden && previous.is_none() && origin == Origin::CatchUp;

        if is_new_press || (has_changed && !is_overridden) {
            Some(WireRequest::Level(wants_on, origin))
        } else {
            None
        }
    }
}
