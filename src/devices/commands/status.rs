//! The line about devices in `solder status`.

use serde::Deserialize as _;
use solder_api::status::ReceivedStatus;
use solder_cli::status_totals;
use solder_client::rpc::conditions;

use crate::api::{DeviceProblem, DevicesStatus};

pub(super) fn lines(
    ReceivedStatus { status, json }: &ReceivedStatus,
) -> serde_json::Result<Vec<String>> {
    let part = DevicesStatus::deserialize(json)?;
    let devices = part.problems(status);
    let count = |problem| devices.iter().filter(|(_, found)| found.contains(&problem)).count();
    let with_code = |code| status.conditions.iter().filter(|found| found.is(code)).count();

    let states = [
        (with_code(conditions::SWITCH_ALERT), "with an alert"),
        (with_code(conditions::SWITCH_DISARMED), "disarmed"),
        (devices.iter().filter(|(device, _)| device.is_silenced()).count(), "silenced"),
        (with_code(conditions::THERMOSTAT_OVERRIDDEN), "kept on"),
        (count(DeviceProblem::Failed), "failed"),
        (count(DeviceProblem::KeptOff), "kept off"),
        (count(DeviceProblem::Throttled), "throttled"),
        (count(DeviceProblem::AwaitsValue), "waiting for a value"),
        (count(DeviceProblem::BoardOffline), "on offline boards"),
        (count(DeviceProblem::OutOfDate), "unknown"),
    ];
    Ok(Vec::from_iter(status_totals(devices.len(), "device", &states)))
}
