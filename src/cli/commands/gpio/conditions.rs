//! The `--while` conditions of rules and limits. The type of one condition is `Gate`.

use clap::Args;
use solder_device_logic::{Comparison, DeviceName, Gate, Overview};

use super::lookup;
use crate::CliResult;

#[derive(Args)]
#[group(id = "conditions", multiple = false, conflicts_with_all = ["pause", "resume"])]
pub(super) struct ConditionArgs {
    /// Apply the rule only while a condition is true, for example 'attic/window off', 'bath/floor
    /// below 28 until 30' or 'sunset to 23:00'. Repeat the flag for more conditions. Without it, an
    /// existing rule keeps its conditions.
    #[arg(long = "while", value_name = "CONDITION", value_parser = Gate::parse)]
    gates: Vec<Gate>,
    /// Remove all conditions from the rule.
    #[arg(long)]
    no_while: bool,
}

impl ConditionArgs {
    pub(super) fn is_given(&self) -> bool {
        self.no_while || !self.gates.is_empty()
    }

    /// Returns a rule's conditions after an edit. Without a flag, the rule keeps those in `stored`.
    pub(super) fn apply(&self, stored: Vec<Gate>, overview: &Overview) -> CliResult<Vec<Gate>> {
        if self.is_given() {
            resolve(&self.gates, |name| lookup(name, overview))
        } else {
            Ok(stored)
        }
    }
}

/// Replaces the device names as they were typed with the real names, and drops duplicates.
pub(super) fn resolve(
    typed: &[Gate],
    find_device: impl Fn(&str) -> CliResult<DeviceName>,
) -> CliResult<Vec<Gate>> {
    let mut gates = Vec::new();
    for mut gate in typed.iter().cloned() {
        for device in gate.devices_mut() {
            *device = find_device(&device.to_string())?;
        }
        if !gates.contains(&gate) {
            gates.push(gate);
        }
    }
    Ok(gates)
}

/// Warns about the conditions that an edit has dropped, and about new ones without hysteresis,
/// which become true and false at the same sensor value.
pub(super) fn warn_about_changes(old: &[Gate], new: &[Gate]) {
    for dropped in old.iter().filter(|gate| !new.contains(gate)) {
        errln!("Warning: the condition '{dropped}' no longer applies.");
    }

    for added in new.iter().filter(|gate| !old.contains(gate)) {
        if let Some((start, end)) = added.comparison().and_then(Comparison::fixed_bounds)
            && start.total_cmp(&end).is_eq()
        {
            errln!(
                "Note: '{added}' can switch the output with every reading near {start}. Add \
                 'until' and a second value to avoid that."
            );
        }
    }
}
