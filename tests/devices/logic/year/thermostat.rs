//! The model of a heater with a thermostat, as the manual describes it.
//!
//! The heater switches on below 20 degrees and off at 21 degrees, but only after a minimum time in
//! its current state. It switches off immediately if the window opens, or if an input becomes
//! unknown. A command overrides the thermostat for an hour, or until the thermostat wants another
//! level. A start ends a command for "on", but not one for "off".
//!
//! The `year` tests run real device controllers for a simulated year, and compare the heater with
//! this model. The *demand* is whether the thermostat wants the heater on.

use std::time::Duration;

use crate::time::{HOUR, millis, secs};

/// About 40 and 45 minutes. The odd milliseconds keep these deadlines from coinciding with other
/// events, whose order would then be ambiguous.
const MIN_ON: Duration = millis(2_407_001);
const MIN_OFF: Duration = millis(2_711_003);

/// Returns the same thermostat as the value of the key that links the real heater to its sensor.
pub(crate) fn wire_text() -> String {
    let minimum_times =
        format!("min-on {}ms min-off {}ms", MIN_ON.as_millis(), MIN_OFF.as_millis());
    format!("below 20 until 21 {minimum_times} while hall/window off")
}

/// What the heater's board knows. `None` means unknown.
#[derive(Clone, Copy, Default)]
pub(crate) struct ThermostatInputs {
    pub(crate) degrees: Option<f64>,
    pub(crate) is_window_open: Option<bool>,
}

#[derive(Default)]
pub(crate) struct ThermostatModel {
    pub(crate) now: Duration,
    inputs: ThermostatInputs,
    /// The temperature has fallen below 20 degrees, and has not reached 21 degrees since.
    is_cold: bool,
    /// The last demand that the thermostat has acted on. With `None`, it acts on any demand.
    last_demand: Option<bool>,
    override_ends_at: Option<Duration>,
    /// The same time in seconds of the board's clock, once that clock has been trusted.
    override_ends_by_clock: Option<i64>,
    /// How many seconds the clock is ahead, or `None` if it is not trusted.
    clock_skew_s: Option<i64>,
    /// An "off" is from before the start, and the inputs have been unknown since.
    is_restored_off: bool,
    /// The minimum times count from here.
    switched_at: Duration,

    /// The predicted level, and how often the heater has gone on.
    pub(crate) is_on: bool,
    pub(crate) on_count: u64,
}

impl ThermostatModel {
    pub(crate) fn set_inputs(&mut self, inputs: ThermostatInputs) {
        self.inputs = inputs;
        self.is_restored_off &= inputs.degrees.is_none() && inputs.is_window_open != Some(true);
        self.act();
    }

    pub(crate) fn command(&mut self, is_on: bool) {
        self.switch(is_on);
        // Marking the current demand as handled is what makes the command last: `act` does nothing
        // until the demand changes, or until the end of the override clears `last_demand`.
        self.last_demand = Some(self.update_demand());
        self.override_ends_at = Some(self.now + HOUR);
        self.override_ends_by_clock = self.override_end_by_clock();
        self.is_restored_off = false;
    }

    pub(crate) fn power_off(&mut self) {
        self.is_restored_off =
            self.override_ends_at.is_some() && !self.is_on && self.last_demand == Some(true);
        self.switch(false);
    }

    /// A start restarts the minimum off time. It also restarts the hour of an "off", until a trusted
    /// clock tells how much of it is left.
    pub(crate) fn start(&mut self, clock_skew: Option<isize>) {
        self.last_demand = self.is_restored_off.then_some(true);
        self.override_ends_at = self.is_restored_off.then_some(self.now + HOUR);
        self.switched_at = self.now;
        self.clock_skew_s = None;
        self.observe_clock(clock_skew);
    }

    /// `skew` is how many minutes the clock is ahead, or `None` if it is not trusted.
    pub(crate) fn observe_clock(&mut self, skew: Option<isize>) {
        let Some(skew_s) = skew.map(|minutes| 60 * minutes as i64) else { return };
        let is_first = self.clock_skew_s.replace(skew_s).is_none();

        if is_first && let Some(end_s) = self.override_ends_by_clock {
            let end = secs((end_s - skew_s).max(0) as u64).max(self.now);
            self.override_ends_at = self.override_ends_at.map(|latest| latest.min(end));
        }
        self.override_ends_by_clock = self.override_end_by_clock();
        self.end_override_if_due();
    }

    fn override_end_by_clock(&self) -> Option<i64> {
        Some(self.override_ends_at?.as_secs() as i64 + self.clock_skew_s?)
    }

    fn end_override_if_due(&mut self) {
        if self.override_ends_at == Some(self.now) {
            self.override_ends_at = None;
            self.last_demand = None;
            self.is_restored_off = false;
        }
    }

    /// Lets time pass while the board runs.
    pub(crate) fn run_until(&mut self, end: Duration) {
        loop {
            // `act` may switch the heater now, and returns the time of a switch that has to wait.
            let deadlines = [self.act(), self.override_ends_at];
            match deadlines.into_iter().flatten().min() {
                Some(deadline) if deadline <= end => self.now = deadline,
                _ => break,
            }
            self.end_override_if_due();
        }
        self.now = end;
    }

    /// Acts on a change of the demand. If a minimum time delays that, returns when the time ends.
    fn act(&mut self) -> Option<Duration> {
        let demand = self.update_demand();
        if self.last_demand == Some(demand) || self.is_restored_off {
            return None;
        }

        let allowed_at = self.switched_at + self.minimum_time_before(demand);
        if demand != self.is_on && self.now < allowed_at {
            return Some(allowed_at);
        }
        self.last_demand = Some(demand);
        self.override_ends_at = None;
        self.switch(demand);
        None
    }

    /// Updates `is_cold` from the temperature, and returns whether the thermostat wants heat.
    fn update_demand(&mut self) -> bool {
        let Some(degrees) = self.inputs.degrees else { return false };
        let threshold = if self.is_cold { 21.0 } else { 20.0 };
        self.is_cold = degrees < threshold;
        self.is_cold && self.inputs.is_window_open == Some(false)
    }

    /// Returns how long the heater must have had its level before it may switch to `demand`.
    fn minimum_time_before(&self, demand: bool) -> Duration {
        let is_due_to_temperature =
            self.inputs.degrees.is_some() && self.inputs.is_window_open == Some(false);
        if demand {
            MIN_OFF
        } else if is_due_to_temperature {
            MIN_ON
        } else {
            Duration::ZERO
        }
    }

    fn switch(&mut self, is_on: bool) {
        if is_on != self.is_on {
            self.is_on = is_on;
            self.switched_at = self.now;
            self.on_count += u64::from(is_on);
        }
    }
}
