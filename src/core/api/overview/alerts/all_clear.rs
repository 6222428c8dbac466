//! Words the message that resolves an alert. It says what is true now, and never repeats the
//! problem's own text, which a reader would take for another alarm.

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    BACKUP_FAILED, BACKUP_OVERDUE, BOARD_OFFLINE, BOARD_UNRESPONSIVE, CLOCK_NOT_SET, Code,
    DEVICE_FAILED, DISK_FULL, DISK_NEARLY_FULL, MQTT_NOT_RUNNING, OUTPUT_BLOCKED, SWITCH_ALERT,
    SWITCH_DISARMED, THERMOSTAT_OVERRIDDEN,
};
use solder_device_logic::{DeviceName, DeviceState, Gate, Priority};

use crate::status::{ClusterStatus, with_readings};

/// The other conditions are named by their code.
const ALL_CLEARS: [(Code, &str); 11] = [
    (BOARD_OFFLINE, "the board is back online"),
    (BOARD_UNRESPONSIVE, "the board responds again"),
    (DISK_FULL, "the disk has free space again"),
    (DISK_NEARLY_FULL, "the disk has free space again"),
    (BACKUP_FAILED, "the problem with backups has ended"),
    (BACKUP_OVERDUE, "the problem with backups has ended"),
    (CLOCK_NOT_SET, "no time window is waiting for the clock any more"),
    (MQTT_NOT_RUNNING, "the MQTT broker is reachable again"),
    (DEVICE_FAILED, "the device works again"),
    (OUTPUT_BLOCKED, "its safety settings have released the output"),
    (THERMOSTAT_OVERRIDDEN, "the command that kept it on has ended"),
];

/// Returns `alert` with the details of its end, which needs no fix.
pub(super) fn all_clear(mut alert: Condition, status: &ClusterStatus) -> Condition {
    alert.details = describe_end(&alert, status);
    alert.fix.clear();
    alert
}

fn describe_end(alert: &Condition, status: &ClusterStatus) -> String {
    if alert.blocks_writes() {
        return "the cluster accepts writes again".to_owned();
    }
    if !alert.member.is_empty() && status.boards.iter().all(|board| board.id != alert.member) {
        return "the board was removed from the cluster".to_owned();
    }

    // A problem also ends when a worse one replaces it, as when a nearly full disk fills up.
    let ended = format!("the problem {} has ended", alert.code);
    let mut others = status.conditions.iter().filter(|other| other.subject == alert.subject);
    if let Some(other) = others.find(|other| other.needs_attention()) {
        return format!("{ended}, but {} still needs attention", other.code);
    }

    let device_codes =
        [DEVICE_FAILED, OUTPUT_BLOCKED, SWITCH_ALERT, SWITCH_DISARMED, THERMOSTAT_OVERRIDDEN];
    match status.device_state(&alert.subject) {
        None if device_codes.iter().any(|code| alert.is(*code)) => {
            "the device was removed or renamed".to_owned()
        }
        Some(switch) if alert.is(SWITCH_ALERT) => describe_alarm_end(switch, status),
        Some(_) if alert.is(SWITCH_DISARMED) => "no command disarms the alarm any more".to_owned(),
        _ => {
            let known = ALL_CLEARS.iter().find(|(code, _)| alert.is(*code));
            known.map_or(ended, |(_, text)| (*text).to_owned())
        }
    }
}

fn describe_alarm_end(switch: &DeviceState, status: &ClusterStatus) -> String {
    let label = switch.label.as_ref().map(|label| label.name.as_str()).filter(|it| !it.is_empty());
    let name = label.unwrap_or("the alarm");

    let is_limited = switch.control.as_ref().is_some_and(|it| it.decided_by == Priority::Limit);
    let text = if is_limited {
        format!("{name} was disarmed by its limit")
    } else {
        format!("{name} is off again")
    };

    let gates: Vec<Gate> = switch.active_rules().flat_map(|(_, rule)| rule.gates).collect();
    with_readings(text, &gates, |device: &DeviceName| status.device_state(&device.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use solder_client::rpc::conditions::{NO_QUORUM, UNDER_VOLTAGE};

    use super::*;

    fn about_shed(code: Code, member: &str) -> Condition {
        let mut alert = code.with("the old text", "the old fix").about("shed".into());
        alert.member = member.into();
        alert
    }

    fn status(conditions: &[Condition]) -> ClusterStatus {
        let status = json!({"boards": [{"id": "a1", "name": "shed"}], "conditions": conditions});
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn says_what_is_true_now() {
        for (alert, expected) in [
            (NO_QUORUM.with("no quorum", "start a board"), "the cluster accepts writes again"),
            (about_shed(BOARD_OFFLINE, "a1"), "the board is back online"),
            (about_shed(BOARD_OFFLINE, "b2"), "the board was removed from the cluster"),
            (about_shed(UNDER_VOLTAGE, "a1"), "the problem under-voltage has ended"),
            (about_shed(DEVICE_FAILED, ""), "the device was removed or renamed"),
        ] {
            let resolved = all_clear(alert, &status(&[]));
            assert_eq!((resolved.details.as_str(), resolved.fix.as_str()), (expected, ""));
        }
    }

    #[test]
    fn names_the_problem_that_has_replaced_the_alert() {
        let status = status(&[about_shed(DISK_FULL, "a1")]);

        assert_eq!(
            all_clear(about_shed(DISK_NEARLY_FULL, "a1"), &status).details,
            "the problem disk-nearly-full has ended, but disk-full still needs attention"
        );
    }
}
