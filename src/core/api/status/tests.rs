use serde_json::{Value, json};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    BOARD_OFFLINE, DISK_FULL, LIMIT_IGNORED, LIMIT_UNKNOWN, NO_LEADER, OUTPUT_BLOCKED,
};

use super::DeviceProblem::{BoardOffline, Failed, KeptOff, LimitIgnored, OutOfDate, Throttled};
use super::*;

/// Each letter is a board: `v` a current voter, `o` an offline voter, `s` a stale voter, `l` a
/// learner.
fn summarized(kinds: &str) -> ClusterStatus {
    let mut boards = Vec::new();
    for (index, kind) in kinds.chars().enumerate() {
        let name = format!("b{index}");
        let condition = match kind {
            'o' => Some(BOARD_OFFLINE.with("offline", "")),
            's' => Some(DISK_FULL.with("the disk is full", "")),
            _ => None,
        };
        boards.push(json!({
            "name": name,
            "role": if kind == 'l' { "learner" } else { "voter" },
            "state": if kind == 'o' { "away" } else { "good" },
            "isStale": kind == 's',
            "conditions": Vec::from_iter(condition.map(|it| it.about(name.clone()))),
        }));
    }
    summarize(json!({ "boards": boards }))
}

fn summarize(parts: Value) -> ClusterStatus {
    let mut status: ClusterStatus = serde_json::from_value(parts).unwrap();
    status.summarize();
    status
}

fn codes_and_subjects(conditions: &[Condition]) -> Vec<String> {
    conditions.iter().map(|found| format!("{} {}", found.code, found.subject)).collect()
}

fn problems(status: &ClusterStatus) -> Vec<Vec<DeviceProblem>> {
    status.device_problems().into_iter().map(|(_, problems)| problems).collect()
}

#[test]
fn only_current_voters_count_towards_the_tolerance() {
    for (boards, expected) in [
        ("vl", "Healthy: 2 boards, no failover: writes stop if b0 fails. Add a third board"),
        ("vv", "Healthy: 2 boards, no failover: writes stop if b0 or b1 fails. Add a third board"),
        ("vvvll", "Healthy: 5 boards, one may fail"),
        (
            "vov",
            "Needs attention: board offline (b1). 3 boards, no failover: writes stop if b0 or b2 \
             fails",
        ),
        (
            "vvs",
            "Needs attention: disk full (b2). 3 boards, no failover: writes stop if b0 or b1 fails",
        ),
        ("vos", "3 boards: only 1 of 3 voters can store changes. Writes are blocked"),
        ("s", "Needs attention: 1 board, which cannot store changes"),
        ("sl", "2 boards: the only voter cannot store changes. Writes are blocked"),
        ("ss", "2 boards: no voter can store changes. Writes are blocked"),
        ("voo", "No quorum: 1 of 3 boards online. Writes are blocked"),
        ("vool", "No quorum: 1 of 3 voters online. Writes are blocked"),
        ("vvvvv", "Healthy: 5 boards, 2 may fail"),
        ("vvvvs", "Needs attention: disk full (b4). 5 boards, writes continue if one fails"),
        (
            "vvvvvvsss",
            "Needs attention: disk full (b6), disk full (b7) and 1 more. 9 boards, writes continue if one fails",
        ),
    ] {
        assert_eq!(summarized(boards).headline, expected);
    }
}

#[test]
fn a_problem_outside_the_boards_makes_the_cluster_unhealthy() {
    let mut status = summarized("vvv");
    assert!(status.is_healthy);

    status.task_failures = Some(vec![TaskFailure { host: "b0".into(), ..TaskFailure::default() }]);
    status.summarize();

    assert!(!status.is_healthy);
    assert_eq!(
        status.headline,
        "Needs attention: task failed (on b0). 3 boards, writes continue if one fails"
    );
}

#[test]
fn sorts_boards_by_state_and_then_naturally() {
    let status = summarized("vvvlllllllllo");

    let names: Vec<_> = status.boards.iter().map(|board| board.name.as_str()).collect();
    assert_eq!(names.join(" "), "b12 b0 b1 b2 b3 b4 b5 b6 b7 b8 b9 b10 b11");
}

#[test]
fn reports_blocked_writes_while_all_boards_still_count_as_online() {
    let status = summarize(json!({
        "cluster": { "conditions": [NO_LEADER.with("no leader", "")] },
        "boards": [{}, {}, {}],
    }));

    assert_eq!(status.headline, "3 boards: writes are blocked");
}

#[test]
fn lists_each_problem_of_a_device_once_and_the_worst_first() {
    let blocked =
        [LIMIT_UNKNOWN, OUTPUT_BLOCKED].map(|code| code.with("", "").about("a/pump".into()));
    let ignored = LIMIT_IGNORED.with("", "").about("b/heater".into());

    let status = summarize(json!({
        "boards": [{ "name": "a", "state": "good" }, { "name": "b", "state": "away" }],
        "devices": [
            { "board": "a", "name": "lamp", "device": {} },
            { "board": "a", "name": "removed", "device": null },
            { "board": "a", "name": "door", "device": { "throttled": true } },
            { "board": "a", "name": "fan", "device": { "health": "away", "throttled": true } },
            { "board": "a", "name": "pump", "device": { "health": "failed" },
              "conditions": blocked },
            { "board": "b", "name": "heater", "device": {}, "conditions": [ignored] },
        ],
    }));

    let expected: [&[DeviceProblem]; 5] =
        [&[], &[Throttled], &[OutOfDate], &[Failed, KeptOff], &[BoardOffline, LimitIgnored]];
    assert_eq!(problems(&status), expected);
}

const RELEASED_STATUS: &str = r#"{
    "summary": "Needs attention", "isHealthy": false, "isPartial": true,
    "conditions": [{
        "code": "board-offline", "severity": "warning", "subject": "shed", "member": "b2",
        "details": "offline", "fix": "check its power"
    }],
    "cluster": { "asked": "hall", "conditions": [], "demo": null, "hasLeader": true, "notes": [] },
    "boards": [{
        "id": "b2", "name": "shed", "role": "learner", "why": null, "since": null, "state": "away",
        "isStale": false, "isHere": false, "conditions": [], "notes": [],
        "addresses": [], "peerURLs": [], "clientURLs": [], "unreached": "refused", "unknown": null,
        "version": null, "arch": null, "disk": null, "written": null, "card": null,
        "diskFreeBytes": null, "diskSizeBytes": null, "dbUsedBytes": null, "dbQuotaBytes": null
    }, {
        "id": "a1", "name": "hall", "role": "leader", "why": "first", "since": "2026-01-01",
        "state": "good", "isStale": true, "isHere": true, "conditions": [], "notes": ["slow"],
        "peerURLs": ["https://hall:2380"], "clientURLs": ["http://hall:2379"],
        "addresses": ["hall"], "unreached": null, "unknown": "status not received yet",
        "version": "0.3.0", "arch": "arm", "disk": "1 MB", "written": "2 MB", "card": "9 years",
        "diskFreeBytes": 1, "diskSizeBytes": 2, "dbUsedBytes": 3, "dbQuotaBytes": 4
    }],
    "devices": [
        { "board": "hall", "name": "fan", "device": null, "broken": "removed", "conditions": [] },
        { "board": "hall", "name": "lamp", "broken": null, "conditions": [],
          "device": { "kind": "output", "line": "GPIO5", "state": "on", "health": "healthy" } }
    ],
    "services": [{ "service": "web", "board": "hall", "id": "web-2", "instance": {
        "name": "Web", "place": "hall:80", "tags": ["a"], "healthy": true, "error": "", "since": "",
        "isWeb": true, "drained": null, "singleton": false
    } }],
    "drains": [{ "board": "shed", "id": null, "reason": "repair" }],
    "singletons": [{ "unit": "a.service", "holder": null, "is_running": false, "boards": {} }],
    "troubles": [{ "host": "hall", "task": "render", "why": "the template is invalid" }]
}"#;

#[test]
fn encodes_a_status_as_released() {
    let received = ReceivedStatus::parse(RELEASED_STATUS).unwrap();
    assert_eq!(json!(received.status), RELEASED_STATUS.parse::<Value>().unwrap());

    let empty = json!(ClusterStatus::default());
    for part in ["devices", "services", "drains", "singletons", "troubles"] {
        assert_eq!(empty.get(part), Some(&Value::Null), "{part}");
    }
}

#[test]
fn encodes_states_and_roles_as_released() {
    let states = [BoardState::Good, BoardState::Warning, BoardState::Offline, BoardState::Unknown];
    assert_eq!(json!(states), json!(["good", "warning", "away", "awaited"]));

    let roles = [BoardRole::Leader, BoardRole::Voter, BoardRole::Learner];
    assert_eq!(json!(roles), json!(["leader", "voter", "learner"]));
}

#[test]
fn encodes_a_report_as_released() {
    let released = json!({
        "id": "a1", "version": "0.3.0", "arch": "arm",
        "disk": "1 MB", "written": null, "card": null,
        "diskFreeBytes": 1, "diskSizeBytes": 2, "dbUsedBytes": 3, "dbQuotaBytes": 4,
        "conditions": [DISK_FULL.with("full", "")], "notes": ["full"], "cluster": [],
    });

    let report = BoardReport::from_json(&released);

    assert_eq!(json!(report), released);
}

#[test]
fn a_malformed_report_keeps_its_valid_fields() {
    let malformed = json!({ "version": 7, "arch": "arm", "conditions": 1, "notes": ["slow"] });

    let report = BoardReport::from_json(&malformed);

    assert_eq!(report.details.version, None);
    assert_eq!(report.details.arch.as_deref(), Some("arm"));
    assert_eq!(report.notes, ["slow"]);
    assert!(BoardReport::from_json(&json!("no object")).id.is_empty());
}

#[test]
fn rejects_a_status_without_conditions() {
    assert!(ReceivedStatus::parse(r#"{"cluster":{"notes":["no leader"]}}"#).is_err());
}

#[test]
fn tolerates_the_status_of_a_newer_server() {
    let response = json!({
        "conditions": [
            { "code": "flooded", "severity": "fatal", "subject": "a", "depth": 3 },
            { "code": "device-failed", "severity": "error", "subject": "a/fan" },
        ],
        "boards": [{ "name": "a", "role": "witness", "state": "asleep", "uptime": 5 }],
        "devices": [
            { "board": "a", "name": "door", "device": { "kind": "camera", "health": "away" } },
            { "board": "a", "name": "fan", "device": { "health": "overheated" } },
        ],
        "backups": [],
    });

    let ReceivedStatus { status, json } = ReceivedStatus::parse(&response.to_string()).unwrap();

    assert_eq!(json, response);
    assert_eq!(status.boards[0].role.as_str(), "witness");
    assert!(status.boards[0].state == BoardState::Unknown);
    assert_eq!(codes_and_subjects(&status.conditions), ["flooded a", "device-failed a/fan"]);
    assert_eq!(problems(&status), [[OutOfDate], [Failed]]);
}
