//! Describes the devices that rules read, as in `pantry/freezer is -5 °C`.

use std::borrow::Borrow;

use solder_device_logic::{DeviceName, DeviceState, Health, RuleCondition, UNKNOWN};

/// An alert has to fit into a push message.
const READINGS_MAX: usize = 4;

/// Appends the readings of the devices in `conditions` to a text. It leaves out the devices for
/// which `state_of` returns `None`.
pub(crate) fn with_readings<S: Borrow<DeviceState>>(
    text: String,
    conditions: &[RuleCondition],
    state_of: impl Fn(&DeviceName) -> Option<S>,
) -> String {
    let mut readings = Vec::new();
    for device in conditions.iter().flat_map(RuleCondition::devices) {
        let Some(state) = state_of(device) else { continue };

        let reading = describe_reading(device, state.borrow());
        if !readings.contains(&reading) {
            readings.push(reading);
        }
        if readings.len() == READINGS_MAX {
            break;
        }
    }

    if readings.is_empty() { text } else { format!("{text}: {}", readings.join(", ")) }
}

fn describe_reading(device: &DeviceName, state: &DeviceState) -> String {
    let current = if state.health == Health::Healthy { &state.state } else { UNKNOWN };
    format!("{device} is {}", state.with_unit(&state.rounded(current)))
}
