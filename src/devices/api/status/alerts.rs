//! Decides when the alert about a device ends, and words that end.

use solder_api::status::{BoardStatus, board_named};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    CLOCK_NOT_SET, Code, DEVICE_FAILED, DEVICES_NOT_RUNNING, MQTT_NOT_RUNNING, OUTPUT_BLOCKED,
    SWITCH_ALERT, SWITCH_DISARMED, THERMOSTAT_OVERRIDDEN,
};
use solder_device_logic::{DeviceName, DeviceState, Priority, RuleCondition};

use super::switch_levels::{SwitchLevels, has_off_override};
use super::{DeviceStatus, DevicesStatus, with_readings};

/// The other conditions are named by their code.
const ALL_CLEARS: [(Code, &str); 5] = [
    (CLOCK_NOT_SET, "no time window is waiting for the clock any more"),
    (MQTT_NOT_RUNNING, "the MQTT broker is reachable again"),
    (DEVICE_FAILED, "the device works again"),
    (OUTPUT_BLOCKED, "its safety settings have released the output"),
    (THERMOSTAT_OVERRIDDEN, "the command that kept it on has ended"),
];

/// Returns `None` unless the subject has the form `BOARD/DEVICE`.
pub(super) fn is_unknown(
    alert: &Condition,
    status: &DevicesStatus,
    boards: &[BoardStatus],
) -> Option<bool> {
    let (board, name) = alert.subject.split_once('/')?;

    Some(if alert.is(SWITCH_ALERT) {
        may_switch_be_on(status, boards, board, name)
    } else if alert.is(SWITCH_DISARMED) && is_held_off(alert, status) {
        // After a restart, the rest of a long timer looks like a short timer.
        true
    } else {
        is_device_unknown(status, boards, board, name)
    })
}

pub(super) fn is_held_off(alert: &Condition, status: &DevicesStatus) -> bool {
    status.device_state(&alert.subject).is_some_and(has_off_override)
}

fn is_device_unknown(
    status: &DevicesStatus,
    boards: &[BoardStatus],
    board: &str,
    name: &str,
) -> bool {
    let Some(devices) = &status.devices else { return true };

    let device = devices.iter().find(|device| device.board == board && device.name == name);
    let is_out_of_date = device.is_some_and(|device| device.contact_problem(boards).is_some());
    // A sensor that had failed before a restart has not shown yet that it works.
    let awaits_value = device.and_then(|it| it.state.as_ref()).is_some_and(|it| it.awaits_value);
    let cannot_report = |board: &BoardStatus| board.cannot_report(DEVICES_NOT_RUNNING);
    is_out_of_date || awaits_value || board_named(boards, board).is_some_and(cannot_report)
}

/// Returns false only if the cause of an alert switch has ended, or it is no alert switch any more.
fn may_switch_be_on(
    status: &DevicesStatus,
    boards: &[BoardStatus],
    board: &str,
    name: &str,
) -> bool {
    if is_device_unknown(status, boards, board, name) {
        return true;
    }

    let devices = status.devices.as_deref().unwrap_or_default();
    let is_same = |device: &DeviceStatus| device.board == board && device.name == name;
    let exists = devices.iter().any(|device| is_same(device) && device.state.is_some());
    let has_board = board_named(boards, board).is_some();

    // A rename looks like a removal, so the alert waits for each switch that could be the same.
    let may_be_same = |device: &&DeviceStatus| match (exists, has_board) {
        (true, _) => is_same(device),
        (false, true) => device.board == board,
        (false, false) => device.name == name,
    };

    let levels = SwitchLevels::of(devices);
    devices.iter().filter(|device| device.is_alert_switch()).filter(may_be_same).any(|device| {
        let DeviceStatus { board, name, .. } = device;
        is_device_unknown(status, boards, board, name)
            || !levels.is_all_clear(&DeviceName::new(board, name))
    })
}

pub(super) fn describe_end(alert: &Condition, status: &DevicesStatus) -> Option<String> {
    let device_codes =
        [DEVICE_FAILED, OUTPUT_BLOCKED, SWITCH_ALERT, SWITCH_DISARMED, THERMOSTAT_OVERRIDDEN];

    let text = match status.device_state(&alert.subject) {
        None if device_codes.iter().any(|code| alert.is(*code)) => {
            "the device was removed or renamed"
        }
        Some(switch) if alert.is(SWITCH_ALERT) => return Some(describe_alarm_end(switch, status)),
        Some(_) if alert.is(SWITCH_DISARMED) => "no command disarms the alarm any more",
        _ => ALL_CLEARS.iter().find(|(code, _)| alert.is(*code))?.1,
    };
    Some(text.to_owned())
}

fn describe_alarm_end(switch: &DeviceState, status: &DevicesStatus) -> String {
    let label = switch.label.as_ref().map(|label| label.name.as_str()).filter(|it| !it.is_empty());
    let name = label.unwrap_or("the alarm");

    let is_limited = switch.control.as_ref().is_some_and(|it| it.decided_by == Priority::Limit);
    let text = if is_limited {
        format!("{name} was disarmed by its limit")
    } else {
        format!("{name} is off again")
    };

    let conditions: Vec<RuleCondition> =
        switch.active_rules().flat_map(|(_, rule)| rule.conditions).collect();
    with_readings(text, &conditions, |device: &DeviceName| status.device_state(&device.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alert_of_a_missing_device_ends_with_its_removal() {
        let alert = DEVICE_FAILED.with("the old text", "").about("shed/pump".into());

        let text = describe_end(&alert, &DevicesStatus::default());

        assert_eq!(text.unwrap(), "the device was removed or renamed");
    }
}
