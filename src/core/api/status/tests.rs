use serde_json::{Value, json};
use solder_client::rpc::conditions::{BOARD_OFFLINE, DISK_FULL, NO_LEADER};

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

#[test]
fn only_current_voters_count_towards_the_tolerance() {
    for (boards, expected) in [
        ("vl", "Healthy: 2 boards, no failover: writes stop if b0 fails. Add a third board"),
        ("vv", "Healthy: 2 boards, no failover: writes stop if b0 or b1 fails. Add a third board"),
        ("vvvll", "Healthy: 5 boards, tolerates 1 failure"),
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
        ("vvvvv", "Healthy: 5 boards, tolerates 2 failures"),
        ("vvvvs", "Needs attention: disk full (b4). 5 boards, tolerates 1 failure"),
        (
            "vvvvvvsss",
            "Needs attention: disk full (b6), disk full (b7) and 1 more. 9 boards, tolerates 1 failure",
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
        "Needs attention: task failed (on b0). 3 boards, tolerates 1 failure"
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
