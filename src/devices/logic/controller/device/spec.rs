//! The definition of a device, as the config gives it.

use super::counter::CounterSpec;
use super::number::NumberSpec;
use super::sensor::SensorSpec;
use super::topic::TopicSpec;
use crate::{Bias, OutputRules};

/// What the controller needs to know about a device.
#[derive(Clone, Debug, PartialEq)]
pub struct DeviceSpec {
    pub line: String,
    pub role: Role,
    pub dimming: Dimming,
    /// See `ListedDevice::class`.
    pub class: String,
    /// See `ListedDevice::alert`.
    pub alert: bool,
    /// The driver inverts the level.
    pub active_low: bool,
    /// An input or a number gets its values from this MQTT topic.
    pub topic: Option<TopicSpec>,
}

impl DeviceSpec {
    pub fn new(line: &str, role: Role, dimming: Dimming) -> DeviceSpec {
        DeviceSpec {
            line: line.to_owned(),
            role,
            dimming,
            class: String::new(),
            alert: false,
            active_low: false,
            topic: None,
        }
    }

    pub(crate) fn unit(&self) -> &str {
        match &self.role {
            Role::Sensor(SensorSpec { unit, .. })
            | Role::Counter(CounterSpec { unit, .. })
            | Role::Number(NumberSpec { unit, .. }) => unit,
            _ => "",
        }
    }

    pub(crate) fn is_virtual(&self) -> bool {
        self.line == "virtual"
    }
}

/// What the controller does with a device.
#[derive(Clone, Debug, PartialEq)]
pub enum Role {
    Input(Bias),
    Output(OutputRules),
    /// An output that a program switches.
    Program(OutputRules),
    Sensor(SensorSpec),
    /// An input whose pulses are counted.
    Counter(CounterSpec),
    Number(NumberSpec),
    /// A name that a client has used, although there is no such device. Its report holds the error.
    Missing,
}

impl Role {
    /// Compares two roles without their settings. Both kinds of outputs count as the same.
    pub(crate) fn is_same_kind(&self, other: &Role) -> bool {
        match (self, other) {
            (Role::Output(_) | Role::Program(_), Role::Output(_) | Role::Program(_)) => true,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

/// The levels that an output accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dimming {
    Unsupported,
    /// Percentages are passed on, but user interfaces show no slider.
    Unknown,
    Supported,
}
