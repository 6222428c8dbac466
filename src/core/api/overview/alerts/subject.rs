//! Tells whether the state of an alert's subject (a board, device, service or task) is unknown.
//!
//! A problem disappears from the status when it is resolved, but also when the board that reports
//! it goes offline. Only the first case may end its alert. A subject that was removed from the
//! cluster is not unknown, so its alerts end.

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    Code, DEVICES_NOT_RUNNING, SERVICE_DOWN, SERVICES_NOT_RUNNING, SINGLETON_DOWN, STARTING,
    SWITCH_ALERT, SWITCH_DISARMED, TASK_FAILED,
};
use solder_device_logic::DeviceName;

use super::open::prevents_election;
use super::switch::{SwitchLevels, has_off_override};
use crate::status::{BoardState, BoardStatus, ClusterStatus, DeviceStatus, board_named};

/// Returns whether `status` cannot show if `alert` is resolved.
pub(super) fn is_unknown(alert: &Condition, status: &ClusterStatus) -> bool {
    // These alerts are about blocked writes or a cluster alarm, which every board sees itself.
    if prevents_election(alert) {
        return false;
    }

    let boards = &status.boards;
    // `member` is set if the alert is about a board, and holds that board's ID.
    if !alert.member.is_empty() {
        return boards.iter().any(|board| board.id == alert.member && is_silent(board));
    }

    // The other subjects are `SERVICE on BOARD`, `UNIT`, `on HOST`, `BOARD/DEVICE` and `cluster`.
    let subject = &alert.subject;
    if alert.is(SERVICE_DOWN) {
        // Both an instance's ID and a board's name may contain the separator.
        subject.match_indices(" on ").any(|(start, separator)| {
            are_services_unknown(status, &subject[start + separator.len()..])
        })
    } else if alert.is(SINGLETON_DOWN) {
        status.singletons.is_none()
    } else if alert.is(TASK_FAILED) {
        let host = subject.strip_prefix("on ").unwrap_or(subject);
        board_named(boards, host).is_some_and(is_silent)
    } else if alert.is(SWITCH_ALERT) {
        subject.split_once('/').is_some_and(|(board, name)| may_switch_be_on(status, board, name))
    } else if alert.is(SWITCH_DISARMED) && is_held_off(alert, status) {
        // After a restart, the rest of a long timer looks like a short timer.
        true
    } else {
        subject.split_once('/').is_some_and(|(board, name)| is_device_unknown(status, board, name))
    }
}

/// Returns whether a command keeps the subject of `alert` off.
pub(super) fn is_held_off(alert: &Condition, status: &ClusterStatus) -> bool {
    status.device_state(&alert.subject).is_some_and(has_off_override)
}

fn are_services_unknown(status: &ClusterStatus, board: &str) -> bool {
    status.services.is_none() || cannot_report(status, board, SERVICES_NOT_RUNNING)
}

fn is_device_unknown(status: &ClusterStatus, board: &str, name: &str) -> bool {
    let Some(devices) = &status.devices else { return true };

    let device = devices.iter().find(|device| device.board == board && device.name == name);
    let is_out_of_date =
        device.is_some_and(|device| device.contact_problem(&status.boards).is_some());
    // A sensor that had failed before a restart has not shown yet that it works.
    let awaits_value = device.and_then(|it| it.state.as_ref()).is_some_and(|it| it.awaits_value);
    is_out_of_date || awaits_value || cannot_report(status, board, DEVICES_NOT_RUNNING)
}

/// Returns false only if the cause of an alert switch has ended, or it is no alert switch any more.
fn may_switch_be_on(status: &ClusterStatus, board: &str, name: &str) -> bool {
    if is_device_unknown(status, board, name) {
        return true;
    }

    let devices = status.devices.as_deref().unwrap_or_default();
    let is_same = |device: &DeviceStatus| device.board == board && device.name == name;
    let exists = devices.iter().any(|device| is_same(device) && device.state.is_some());
    let has_board = board_named(&status.boards, board).is_some();

    // A rename looks like a removal, so the alert waits for each switch that could be the same.
    let may_be_same = |device: &&DeviceStatus| match (exists, has_board) {
        (true, _) => is_same(device),
        (false, true) => device.board == board,
        (false, false) => device.name == name,
    };

    let levels = SwitchLevels::of(devices);
    devices.iter().filter(|device| device.is_alert_switch()).filter(may_be_same).any(|device| {
        let DeviceStatus { board, name, .. } = device;
        is_device_unknown(status, board, name)
            || !levels.is_all_clear(&DeviceName::new(board, name))
    })
}

/// Returns whether a board is silent, or has the condition `not_running` for one of its subsystems.
fn cannot_report(status: &ClusterStatus, name: &str, not_running: Code) -> bool {
    let board = board_named(&status.boards, name);
    board.is_some_and(|board| is_silent(board) || board.has_condition(not_running))
}

/// A board is silent while it is offline, has not responded to a new leader yet, or is starting.
fn is_silent(board: &BoardStatus) -> bool {
    matches!(board.state, BoardState::Offline | BoardState::Unknown)
        || board.has_condition(STARTING)
}

#[cfg(test)]
mod tests {
    use solder_client::rpc::conditions::{DISK_SLOW, OUTPUT_BLOCKED};

    use super::BoardState::{Good, Offline, Unknown};
    use super::*;

    /// Returns whether the board `shed`, its device, its service and its task are unknown.
    fn unknown_subjects(status: &ClusterStatus) -> [bool; 4] {
        let alerts = [
            (DISK_SLOW, "shed", "a1"),
            (OUTPUT_BLOCKED, "shed/pump", ""),
            (SERVICE_DOWN, "web on shed", ""),
            (TASK_FAILED, "on shed", ""),
        ];
        alerts.map(|(code, subject, member)| {
            let mut alert = code.with("", "");
            alert.subject = subject.to_owned();
            alert.member = member.to_owned();
            is_unknown(&alert, status)
        })
    }

    fn shed(id: &str, state: BoardState) -> BoardStatus {
        BoardStatus { id: id.into(), name: "shed".into(), state, ..BoardStatus::default() }
    }

    fn status(boards: &[BoardStatus]) -> ClusterStatus {
        ClusterStatus {
            boards: boards.to_vec(),
            devices: Some(Vec::new()),
            services: Some(Vec::new()),
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn subjects_are_unknown_until_their_board_is_back_or_removed() {
        assert_eq!(unknown_subjects(&status(&[shed("a1", Offline)])), [true; 4]);
        assert_eq!(unknown_subjects(&status(&[shed("a1", Unknown)])), [true; 4]);
        assert_eq!(unknown_subjects(&status(&[shed("a1", Good)])), [false; 4]);
        assert_eq!(unknown_subjects(&status(&[])), [false; 4]);
    }

    #[test]
    fn a_board_that_has_joined_again_reports_for_its_name() {
        let status = status(&[shed("a1", Offline), shed("b2", Good)]);
        assert_eq!(unknown_subjects(&status), [true, false, false, false]);
    }

    #[test]
    fn unreadable_lists_and_stale_devices_are_unknown() {
        let mut status = ClusterStatus { boards: vec![shed("a1", Good)], ..Default::default() };
        assert_eq!(unknown_subjects(&status), [false, true, true, false]);

        let pump = r#"[{ "board": "shed", "name": "pump", "device": { "health": "away" } }]"#;
        status.devices = serde_json::from_str(pump).unwrap();
        status.services = Some(Vec::new());
        assert_eq!(unknown_subjects(&status), [false, true, false, false]);
    }

    #[test]
    fn an_alert_switch_must_be_off_and_online_also_after_a_rename() {
        for subject in ["shed/leak", "shed/old-name", "old-name/leak"] {
            let stays_open = |level, board_state| {
                let device = serde_json::json!({"kind": "output", "alert": true, "state": level});
                let leak = serde_json::json!([{"board": "shed", "name": "leak", "device": device}]);
                let mut status = status(&[shed("a1", board_state)]);
                status.devices = serde_json::from_value(leak).unwrap();
                is_unknown(&SWITCH_ALERT.with("", "").about(subject.to_owned()), &status)
            };

            assert!(stays_open("on", Good), "{subject}");
            assert!(stays_open("unknown", Good), "{subject}");
            assert!(stays_open("off", Offline), "{subject}");
            assert!(!stays_open("off", Good), "{subject}");
        }
    }
}
