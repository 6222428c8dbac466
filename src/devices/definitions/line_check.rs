//! Checks the line of a device before its definition is written.

use solder_cli_base::{CliError, CliResult};
use solder_device_runtime::{
    DeviceConfig, DeviceSettings, HardwareError, HardwareKind, HardwareProblem, check_hardware,
    parse_line_name,
};

use super::error::DefineError;

/// Rejects a line that does not exist, or that another device has. In a config file these are only
/// warnings, so that the server still starts. The server reports all other hardware problems.
pub(crate) fn check_line(name: &str, settings: &DeviceSettings) -> CliResult {
    let Some(device) = settings.devices.get(name) else { return Ok(()) };
    let taken_by = |other: &str| {
        DefineError::LineTaken { line: device.line.clone(), other: other.into() }.coded()
    };

    for (other_name, other) in &settings.devices {
        if other_name != name && have_same_hardware(device, other) {
            return Err(taken_by(other_name));
        }
    }

    for problem in check_hardware(settings) {
        return Err(match problem {
            HardwareProblem::SharedLine { first, second, .. } if first == name => taken_by(&second),
            HardwareProblem::SharedLine { first, second, .. } if second == name => taken_by(&first),
            HardwareProblem::LinesUnavailable { error: HardwareError::NoChips, .. }
                if device.has_line() =>
            {
                DefineError::NoChips.coded()
            }
            HardwareProblem::Device { name: failed, error }
                if failed == name && is_unknown_line(&error) =>
            {
                explain_unknown_line(&device.line, error)
            }
            _ => continue,
        });
    }
    Ok(())
}

fn explain_unknown_line(line: &str, error: HardwareError) -> CliError {
    let Ok(number) = line.parse() else { return error.into() };
    let pin_line = parse_line_name(&format!("pin{number}")).ok();
    DefineError::BareLineNumber { number, pin_line }.coded()
}

fn is_unknown_line(error: &HardwareError) -> bool {
    matches!(error, HardwareError::LineName(_) | HardwareError::NoSuchSimulatedLine { .. })
}

fn have_same_hardware(left: &DeviceConfig, right: &DeviceConfig) -> bool {
    match (&left.kind, &right.kind) {
        (HardwareKind::Pwm(left), HardwareKind::Pwm(right)) if left.target == right.target => true,
        _ => left.has_exclusive_hardware() && left.line == right.line,
    }
}
