//! Finds and renames the devices that a stored rule or limit refers to.

use super::{Automation, DeviceName, Gate, KeyPart, Limit};

/// Returns the devices that the rule or limit in this key reads, each once. A wire's input is part
/// of its key, so it counts even if the value is invalid.
pub fn inputs_of(part: &KeyPart, value: &str) -> Vec<DeviceName> {
    let gates = match part {
        KeyPart::Limit => Limit::parse(value).map(|limit| limit.gates),
        _ if part.is_automation() => {
            Automation::parse(part, value).map(|automation| automation.gates)
        }
        _ => return Vec::new(),
    };

    let mut inputs = Vec::from_iter(part.input().cloned());
    for device in gates.unwrap_or_default().iter().flat_map(Gate::devices) {
        if !inputs.contains(device) {
            inputs.push(device.clone());
        }
    }
    inputs
}

/// Returns the value of a rule or limit with new device names in its conditions. Returns `None` if
/// no name changes, or if the value is invalid.
pub fn rename_in_conditions(
    part: &KeyPart,
    value: &str,
    rename: &dyn Fn(&DeviceName) -> Option<DeviceName>,
) -> Option<String> {
    match part {
        KeyPart::Limit => {
            let gates = renamed(&Limit::parse(value).ok()?.gates, rename)?;
            Some(Limit { gates }.to_string())
        }
        _ if part.is_automation() => {
            let automation = Automation::parse(part, value).ok()?;
            let gates = renamed(&automation.gates, rename)?;
            Some(Automation { gates, ..automation }.to_string())
        }
        _ => None,
    }
}

fn renamed(
    gates: &[Gate],
    rename: &dyn Fn(&DeviceName) -> Option<DeviceName>,
) -> Option<Vec<Gate>> {
    let mut new_gates = gates.to_vec();
    for device in new_gates.iter_mut().flat_map(Gate::devices_mut) {
        if let Some(new_name) = rename(device) {
            *device = new_name;
        }
    }

    if new_gates == gates { None } else { Some(new_gates) }
}
