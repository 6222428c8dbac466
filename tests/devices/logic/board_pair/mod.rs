//! Step-by-step scenarios on two boards, `hall` and `shed`. They cover settings and time spans that
//! the random simulations do not generate. All of them use the fixture [`BoardPair`].
//!
//! The fixture runs the real device controllers, which decide when outputs switch, with fake
//! hardware and virtual time. This file defines the kinds of devices that tests add to a board.

mod alarms;
mod crossed_commands;
mod fixture;
mod hardware;
mod inputs;
mod installations;
mod interlocks;
mod limits;
mod missed_rules;
mod named_rules;
mod numbers;
mod old_values;
mod older_forms;
mod overrides;
mod safety;
mod schedules;
mod stale_store;
mod starts;
mod thermostat;
mod timed_off;
mod upgrade;
mod virtual_switches;
mod wires;

use std::time::Duration;

use solder_device_logic::controller::{Role, SensorSpec};
use solder_device_logic::{Bias, Failsafe, Level, OutputRules};

pub(crate) use self::fixture::{BoardPair, HALL, SHED};
pub(crate) use self::hardware::DRIVER_ERROR;
use crate::time::secs;

/// A plain on/off input, such as a button.
pub(crate) const INPUT: Role = Role::Input(Bias::AsIs);

/// An output without safety settings.
pub(crate) fn plain_output() -> Role {
    Role::Output(OutputRules::default())
}

/// A sensor that is read at this interval. It publishes every change, and fails at the first error.
pub(crate) fn sensor(interval: Duration) -> Role {
    Role::Sensor(sensor_spec(interval))
}

fn sensor_spec(interval: Duration) -> SensorSpec {
    SensorSpec {
        unit: String::new(),
        interval,
        time_limit: secs(10),
        min_change: 0.0,
        retries: 0,
        is_program: false,
    }
}

/// The settings of an output that goes to `level` once its board has had no quorum for `delay`.
pub(crate) fn failsafe(level: Level, delay: Duration) -> OutputRules {
    OutputRules { failsafe: Some(Failsafe { level, after: Some(delay) }), ..OutputRules::default() }
}
