//! An alert stays open while the state of its subject is unknown.

use serde_json::json;
use solder_api::overview::alerts::is_unknown;
use solder_api::status::BoardState::{Good, Offline, Unknown};
use solder_api::status::{BoardState, BoardStatus, ClusterStatus};
use solder_client::rpc::conditions::{
    DISK_SLOW, OUTPUT_BLOCKED, SERVICE_DOWN, SWITCH_ALERT, TASK_FAILED,
};

use super::status_from;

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
    status_from(&json!({"boards": boards, "devices": [], "services": []}))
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
    let boards = [shed("a1", Good)];
    let status = status_from(&json!({"boards": boards}));
    assert_eq!(unknown_subjects(&status), [false, true, true, false]);

    let pump = json!({"board": "shed", "name": "pump", "device": {"health": "away"}});
    let status = status_from(&json!({"boards": boards, "devices": [pump], "services": []}));
    assert_eq!(unknown_subjects(&status), [false, true, false, false]);
}

#[test]
fn an_instance_whose_id_has_a_slash_is_no_device() {
    let status = status_from(&json!({"boards": [shed("a1", Good)], "services": []}));
    let alert = SERVICE_DOWN.with("", "").about("web (a/b) on shed".to_owned());

    assert!(!is_unknown(&alert, &status));
}

#[test]
fn an_alert_switch_must_be_off_and_online_also_after_a_rename() {
    for subject in ["shed/leak", "shed/old-name", "old-name/leak"] {
        let stays_open = |level, board_state| {
            let device = json!({"kind": "output", "alert": true, "state": level});
            let leak = json!([{"board": "shed", "name": "leak", "device": device}]);
            let status =
                status_from(&json!({"boards": [shed("a1", board_state)], "devices": leak}));
            is_unknown(&SWITCH_ALERT.with("", "").about(subject.to_owned()), &status)
        };

        assert!(stays_open("on", Good), "{subject}");
        assert!(stays_open("unknown", Good), "{subject}");
        assert!(stays_open("off", Offline), "{subject}");
        assert!(!stays_open("off", Good), "{subject}");
    }
}
