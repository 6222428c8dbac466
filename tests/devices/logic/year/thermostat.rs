//! The model of a heater with a thermostat, as the manual describes it.
//!
//! The heater switches on below 20 degrees and off at 21 degrees, but only after a minimum time in
//! its current state. It switches off immediately if the window opens, or if an input becomes
//! unknown. A command overrides the thermostat for an hour, or until the thermostat wants another
//! level.
//!
//! The `year` tests run real device controllers for a simulated year, and compare the heater with
//! this model. The *demand* is whether the thermostat wants the heater on.

use std::time::Duration;

use crate::time::{HOUR, millis};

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
    /// The minimum times count from here.
    switched_at: Duration,

    /// The predicted level, and how often the heater has gone on.
    pub(crate) is_on: bool,
    pub(crate) on_count: u64,
}

impl ThermostatModel {
    pub(crate) fn set_inputs(&mut self, inputs: ThermostatInputs) {
        self.inputs = inputs;
        self.act();
    }

    pub(crate) fn command(&mut self, is_on: bool) {
        self.switch(is_on);
        // Marking the current demand as handled is what makes the command last: `act` does nothing
        // until the demand changes, or until the end of the override clears `last_demand`.
        self.last_demand = Some(self.update_demand());
        self.override_ends_at = Some(self.now + HOUR);
    }

    pub(crate) fn power_off(&mut self) {
        self.switch(false);
    }

    /// A start ends any override, and restarts the minimum off time.
    pub(crate) fn start(&mut self) {
        self.last_demand = None;
        self.override_ends_at = None;
        self.switched_at = self.now;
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
            if self.override_ends_at == Some(self.now) {
                self.override_ends_at = None;
                self.last_demand = None;
            }
        }
        self.now = end;
    }

    /// Acts on a change of the demand. If a minimum time delays that, returns when the time ends.
    fn act(&mut self) -> Option<Duration> {
        let demand = self.update_demand();
        if self.last_demand == Some(demand) {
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
