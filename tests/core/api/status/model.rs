//! The problems of devices, and the released JSON of a whole status.

use serde_json::{Value, from_value, json};
use solder_api::status::{BoardState, ClusterStatus, ReceivedStatus};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{LIMIT_UNKNOWN, OUTPUT_BLOCKED};
use solder_devices::api::DeviceProblem::{BoardOffline, Failed, KeptOff, OutOfDate, Throttled};
use solder_devices::api::{DeviceProblem, DevicesStatus};

use super::status_from;

fn codes_and_subjects(conditions: &[Condition]) -> Vec<String> {
    conditions.iter().map(|found| format!("{} {}", found.code, found.subject)).collect()
}

fn problems(status: &ClusterStatus, json: Value) -> Vec<Vec<DeviceProblem>> {
    let devices: DevicesStatus = from_value(json).unwrap();
    devices.problems(status).into_iter().map(|(_, problems)| problems).collect()
}

fn encode(status: &ClusterStatus) -> Value {
    status.to_json().parse().unwrap()
}

#[test]
fn lists_each_problem_of_a_device_once_and_the_worst_first() {
    let blocked =
        [LIMIT_UNKNOWN, OUTPUT_BLOCKED].map(|code| code.with("", "").about("a/pump".into()));
    let unknown = LIMIT_UNKNOWN.with("", "").about("b/heater".into());

    let json = json!({
        "boards": [{ "name": "a", "state": "good" }, { "name": "b", "state": "away" }],
        "devices": [
            { "board": "a", "name": "lamp", "device": {} },
            { "board": "a", "name": "removed", "device": null },
            { "board": "a", "name": "door", "device": { "throttled": true } },
            { "board": "a", "name": "fan", "device": { "health": "away", "throttled": true } },
            { "board": "a", "name": "pump", "device": { "health": "failed" },
              "conditions": blocked },
            { "board": "b", "name": "heater", "device": {}, "conditions": [unknown] },
        ],
    });
    let mut status = status_from(&json);
    status.summarize();

    let expected: [&[DeviceProblem]; 5] =
        [&[], &[Throttled], &[OutOfDate], &[Failed, KeptOff], &[BoardOffline]];
    assert_eq!(problems(&status, json), expected);
}

const RELEASED_STATUS: &str = r#"{
    "summary": "Needs attention", "isHealthy": false, "isPartial": true,
    "conditions": [{
        "code": "board-offline", "severity": "warning", "subject": "shed", "member": "b2",
        "details": "offline", "fix": "check its power"
    }],
    "cluster": { "asked": "hall", "conditions": [], "demo": null, "hasLeader": true },
    "boards": [{
        "id": "b2", "name": "shed", "role": "learner", "why": null, "since": null, "state": "away",
        "isStale": false, "isHere": false, "conditions": [],
        "addresses": [], "peerURLs": [], "clientURLs": [], "unreached": "refused", "unknown": null,
        "version": null, "arch": null, "disk": null, "written": null, "card": null,
        "diskFreeBytes": null, "diskSizeBytes": null, "dbUsedBytes": null, "dbQuotaBytes": null
    }, {
        "id": "a1", "name": "hall", "role": "leader", "why": "first", "since": "2026-01-01",
        "state": "good", "isStale": true, "isHere": true, "conditions": [],
        "peerURLs": ["https://hall:2380"], "clientURLs": ["http://hall:2379"],
        "addresses": ["hall"], "unreached": null, "unknown": "status not received yet",
        "version": "0.3.0", "arch": "arm", "disk": "1 MB", "written": "2 MB", "card": "9 years",
        "diskFreeBytes": 1, "diskSizeBytes": 2, "dbUsedBytes": 3, "dbQuotaBytes": 4
    }],
    "devices": [
        { "board": "hall", "name": "fan", "device": null, "conditions": [] },
        { "board": "hall", "name": "lamp", "conditions": [],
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
    assert_eq!(encode(&status_from(&received.json)), RELEASED_STATUS.parse::<Value>().unwrap());

    let empty = encode(&status_from(&json!({})));
    for part in ["devices", "services", "drains", "singletons", "troubles"] {
        assert_eq!(empty.get(part), Some(&Value::Null), "{part}");
    }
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
    assert_eq!(problems(&status, json), [[OutOfDate], [Failed]]);
}
