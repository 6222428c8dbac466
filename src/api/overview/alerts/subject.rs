//! Tells whether the state of an alert's subject (a board, device, service or task) is unknown.
//!
//! A problem disappears from the overview when it is resolved, but also when the board that reports
//! it goes offline. Only the first case may end its alert. A subject that was removed from the
//! cluster is not unknown, so its alerts end.

use serde_json::Value;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    Code, DEVICES_NOT_RUNNING, SERVICE_DOWN, SERVICES_NOT_RUNNING, SINGLETON_DOWN, STARTING,
    TASK_FAILED,
};

use super::tracker::is_reported_by_all;
use crate::overview::summary::{board_named, conditions_of, is_offline, items};

/// Returns whether `overview`, the JSON of `/page/overview`, cannot show if `alert` is resolved.
pub(super) fn is_unknown(alert: &Condition, overview: &Value) -> bool {
    // These alerts are about blocked writes or a cluster alarm, which every board sees itself.
    if is_reported_by_all(alert) {
        return false;
    }

    let boards = items(&overview["boards"]);
    // `member` is set if the alert is about a board, and holds that board's ID.
    if !alert.member.is_empty() {
        return boards.iter().any(|board| board["id"] == *alert.member && is_silent(board));
    }

    // The other subjects are `SERVICE on BOARD`, `UNIT`, `on HOST`, `BOARD/DEVICE` and `cluster`.
    let subject = &alert.subject;
    if alert.is(SERVICE_DOWN) {
        // Both an instance's ID and a board's name may contain the separator.
        subject.match_indices(" on ").any(|(start, separator)| {
            are_services_unknown(overview, &subject[start + separator.len()..])
        })
    } else if alert.is(SINGLETON_DOWN) {
        overview["singletons"].is_null()
    } else if alert.is(TASK_FAILED) {
        let host = subject.strip_prefix("on ").unwrap_or(subject);
        board_named(boards, host).is_some_and(is_silent)
    } else {
        subject
            .split_once('/')
            .is_some_and(|(board, name)| is_device_unknown(overview, board, name))
    }
}

fn are_services_unknown(overview: &Value, board: &str) -> bool {
    overview["services"].is_null() || cannot_report(overview, board, SERVICES_NOT_RUNNING)
}

fn is_device_unknown(overview: &Value, board: &str, name: &str) -> bool {
    let Some(devices) = overview["devices"].as_array() else { return true };

    let item = devices.iter().find(|item| item["board"] == board && item["name"] == name);
    let is_out_of_date = item.is_some_and(|item| item["device"]["health"] == "away");
    is_out_of_date || cannot_report(overview, board, DEVICES_NOT_RUNNING)
}

/// Returns whether a board is silent, or has the condition `not_running` for one of its subsystems.
fn cannot_report(overview: &Value, name: &str, not_running: Code) -> bool {
    let board = board_named(items(&overview["boards"]), name);
    board.is_some_and(|board| is_silent(board) || has_condition(board, not_running))
}

/// A board is silent while it is offline, has not responded to a new leader yet, or is starting.
fn is_silent(board: &Value) -> bool {
    is_offline(board) || board["state"] == "awaited" || has_condition(board, STARTING)
}

fn has_condition(board: &Value, code: Code) -> bool {
    conditions_of(board).iter().any(|condition| condition.is(code))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use solder_client::rpc::conditions::{DISK_SLOW, OUTPUT_BLOCKED};

    use super::*;

    /// Returns whether the board `shed`, its device, its service and its task are unknown.
    fn unknown_subjects(overview: &Value) -> [bool; 4] {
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
            is_unknown(&alert, overview)
        })
    }

    fn shed(id: &str, state: &str) -> Value {
        json!({ "id": id, "name": "shed", "state": state })
    }

    fn overview(boards: &[Value]) -> Value {
        json!({ "boards": boards, "devices": [], "services": [] })
    }

    #[test]
    fn subjects_are_unknown_until_their_board_is_back_or_removed() {
        assert_eq!(unknown_subjects(&overview(&[shed("a1", "away")])), [true; 4]);
        assert_eq!(unknown_subjects(&overview(&[shed("a1", "awaited")])), [true; 4]);
        assert_eq!(unknown_subjects(&overview(&[shed("a1", "good")])), [false; 4]);
        assert_eq!(unknown_subjects(&overview(&[])), [false; 4]);
    }

    #[test]
    fn a_board_that_has_joined_again_reports_for_its_name() {
        let overview = overview(&[shed("a1", "away"), shed("b2", "good")]);
        assert_eq!(unknown_subjects(&overview), [true, false, false, false]);
    }

    #[test]
    fn unreadable_lists_and_stale_devices_are_unknown() {
        let mut overview = json!({ "boards": [shed("a1", "good")] });
        assert_eq!(unknown_subjects(&overview), [false, true, true, false]);

        let pump = json!({ "board": "shed", "name": "pump", "device": { "health": "away" } });
        overview["devices"] = json!([pump]);
        overview["services"] = json!([]);
        assert_eq!(unknown_subjects(&overview), [false, true, false, false]);
    }
}
