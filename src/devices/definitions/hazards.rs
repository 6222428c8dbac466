//! Finds the ways in which a new definition can run a load that the old one kept off.

use solder_cli::prompt;
use solder_cli_base::CliResult;
use solder_device_runtime::DeviceConfig;
use toml::{Table, Value};

use super::device_flags::DeviceFlags;
use super::error::DefineError;
use crate::settings::RULE_KEYS;

/// Besides an output's [`RULE_KEYS`], these settings protect a load, or keep a wrong reading from
/// switching it.
const OTHER_SAFETY_KEYS: [&str; 6] = ["drive", "min", "max", "max-age", "availability", "where"];

/// `Display` completes a sentence that begins with the cause, such as "--replace".
#[derive(derive_more::Display)]
pub(crate) enum Hazard {
    #[display("inverts the output, because it adds `active-low`. Off becomes a high voltage")]
    AddsActiveLow,
    #[display("inverts the output, because it drops `active-low`. Off becomes a low voltage")]
    DropsActiveLow,
    #[display("turns the output into an input, so nothing holds its line off")]
    BecomesInput,
    #[display("drops the safety setting `{key} = {value}`")]
    DropsSetting { key: String, value: Value },
}

pub(crate) fn is_safety_setting(key: &str) -> bool {
    // Without `initial`, an output starts off.
    (RULE_KEYS.contains(&key) && key != "initial") || OTHER_SAFETY_KEYS.contains(&key)
}

/// `old` is `None` if the old definition is invalid. Its table still shows what its author meant.
pub(crate) fn inversion(
    old_table: &Table,
    old: Option<&DeviceConfig>,
    new: &DeviceConfig,
) -> Option<Hazard> {
    let drives_voltage =
        |device: &DeviceConfig| device.is_output() && device.has_exclusive_hardware();
    if old_table.is_empty() || !drives_voltage(new) || !old.is_none_or(drives_voltage) {
        return None;
    }

    let was_active_low = old_table.get("active-low") == Some(&Value::from(true));
    match (was_active_low, new.is_active_low) {
        (false, true) => Some(Hazard::AddsActiveLow),
        (true, false) => Some(Hazard::DropsActiveLow),
        _ => None,
    }
}

pub(crate) fn of_replacement(
    old_table: &Table,
    old: Option<&DeviceConfig>,
    flags: &DeviceFlags,
    new: &DeviceConfig,
) -> Vec<Hazard> {
    let mut hazards = Vec::from_iter(inversion(old_table, old, new));

    let was_output = old.is_some_and(|old| old.is_output() && old.has_line());
    if was_output && new.has_line() && !new.is_output() && !flags.contains("direction") {
        hazards.push(Hazard::BecomesInput);
    }

    for (key, value) in old_table {
        if is_safety_setting(key) && !flags.contains(key) {
            hazards.push(Hazard::DropsSetting { key: key.clone(), value: value.clone() });
        }
    }
    hazards
}

/// Prints the hazards. On a terminal, fails unless the user accepts them.
pub(crate) fn confirm_replacement(name: &str, hazards: &[Hazard]) -> CliResult {
    for hazard in hazards {
        errln!("Warning: --replace {hazard}.");
    }

    if !hazards.is_empty() && prompt::confirm(&format!("Replace {name} anyway?")) == Some(false) {
        return Err(DefineError::ReplacementDeclined.coded());
    }
    Ok(())
}
