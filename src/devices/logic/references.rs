//! Finds and renames the devices that a stored rule or limit refers to.

use super::{Automation, DeviceName, KeyPart, Limit, RuleCondition};

/// Returns the devices that the rule or limit in this key reads, each once. A wire's input is part
/// of its key, so it counts even if the value is invalid.
pub fn inputs_of(part: &KeyPart, value: &str) -> Vec<DeviceName> {
    let conditions = match part {
        KeyPart::Limit => Limit::parse(value).map(|limit| limit.conditions),
        _ if part.is_automation() => {
            Automation::parse(part, value).map(|automation| automation.conditions)
        }
        _ => return Vec::new(),
    };

    let mut inputs = Vec::from_iter(part.input().cloned());
    for device in conditions.unwrap_or_default().iter().flat_map(RuleCondition::devices) {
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
            let conditions = renamed(&Limit::parse(value).ok()?.conditions, rename)?;
            Some(Limit { conditions }.to_string())
        }
        _ if part.is_automation() => {
            let automation = Automation::parse(part, value).ok()?;
            let conditions = renamed(&automation.conditions, rename)?;
            Some(Automation { conditions, ..automation }.to_string())
        }
        _ => None,
    }
}

fn renamed(
    conditions: &[RuleCondition],
    rename: &dyn Fn(&DeviceName) -> Option<DeviceName>,
) -> Option<Vec<RuleCondition>> {
    let mut new_conditions = conditions.to_vec();
    for device in new_conditions.iter_mut().flat_map(RuleCondition::devices_mut) {
        if let Some(new_name) = rename(device) {
            *device = new_name;
        }
    }

    if new_conditions == conditions { None } else { Some(new_conditions) }
}
