use serde_json::{Value, json};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{self, BOARD_OFFLINE, DISK_FULL, NO_LEADER};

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

/// Voters `a`, `b` and so on, of which `a` leads. `unsynced` and each of `broken_links` list their
/// names. The last voter has `condition`.
fn checked(
    count: usize,
    unsynced: &str,
    broken_links: &[&str],
    condition: Option<Condition>,
) -> ClusterStatus {
    let names = |names: &str| Vec::from_iter(names.chars());
    let mut boards = Vec::new();
    for name in ('a'..).take(count) {
        let role = if name == 'a' { "leader" } else { "voter" };
        boards.push(json!({ "id": name, "name": name, "role": role, "state": "good" }));
    }
    if let Some(condition) = condition {
        let board = &mut boards[count - 1];
        board["isStale"] = condition.makes_stale().into();
        board["state"] = if condition.is(BOARD_OFFLINE) { "away" } else { "good" }.into();
        board["conditions"] = json!([condition]);
    }

    let broken_links = Vec::from_iter(broken_links.iter().copied().map(names));
    let check = json!({ "unsynced": names(unsynced), "brokenLinks": broken_links });
    summarize(json!({ "boards": boards, "cluster": { "hasLeader": true, "voterCheck": check } }))
}

#[test]
fn only_voters_that_sync_and_reach_each_other_count_towards_the_tolerance() {
    let cases: [(usize, &str, &[&str], &str, bool); _] = [
        (1, "", &[], "no other board has a copy of its data. Add one with `solder invite`", true),
        (1, "a", &[], "no other board has a copy of its data. Add one with `solder invite`", false),
        (2, "", &[], "writes stop if a or b fails. Add a third board", true),
        (2, "b", &[], "writes stop if a or b fails. Add a third board", false),
        (2, "", &["ab"], "writes stop if a or b fails. Add a third board", false),
        (3, "", &[], "Healthy: 3 boards, tolerates 1 failure", true),
        (3, "c", &[], "writes stop if a or b fails", false),
        (3, "a", &[], "writes stop if b or c fails", false),
        (3, "bc", &[], "failover is not confirmed", false),
        (
            3,
            "",
            &["bc"],
            "Degraded: b cannot reach c. 3 boards, no failover: writes stop if a fails",
            false,
        ),
        (3, "", &["ac"], "writes stop if b fails", false),
        (4, "", &["cd"], "writes stop if a fails", false),
        (5, "", &["de"], "tolerates 1 failure", true),
        (5, "e", &[], "tolerates 1 failure", false),
        (5, "e", &["cd"], "writes stop if a fails", false),
        // Without the leader, each voter of the ring b-d-c-e can win.
        (5, "", &["bc", "de"], "tolerates 1 failure", true),
        // Only b reaches a quorum then, and its log may be the shortest.
        (5, "", &["cd", "ce", "de"], "writes stop if a fails", false),
        (9, "", &[], "tolerates 4 failures", true),
    ];

    for (count, unsynced, broken_links, ending, is_ready) in cases {
        let status = checked(count, unsynced, broken_links, None);
        let case = format!("{count}, {unsynced:?}, {broken_links:?}: {}", status.headline);

        assert!(status.headline.ends_with(ending), "{case}");
        assert_eq!(status.is_healthy, unsynced.is_empty() && broken_links.is_empty(), "{case}");
        let received = ReceivedStatus::parse(&status.to_json()).unwrap();
        assert_eq!(received.status.obstacle_to_stopping().is_none(), is_ready, "{case}");
        assert_eq!(received.json["quorum"]["spare"], received.status.failover().spare, "{case}");
    }
}

/// The codes with which three voters cannot lose one more.
const PREVENT_FAILOVER: &str = "
    no-quorum no-leader leader-unreachable forming cluster-replaced disk-full disk-hung map-full
    storage-damaged data-conflict board-stalled board-offline board-unresponsive
    storage-rolled-back catching-up";

/// The codes that prevent failover unless a check has found all links between the voters intact.
const DOUBT_LINKS: &str = "peers-disconnected duplicate-peer-url";

/// The codes with which a quorum would remain, but stopping a board would still do harm.
const DELAY_STOPPING: &str = "starting sending-store alarm-corrupt";

/// The codes with which a voter still syncs and talks. `server-down` has no status.
const HARMLESS: &str = "
    server-down cluster-split alarm-nospace devices-not-running services-not-running
    services-missing services-skipped catalog-too-large mqtt-not-running device-failed
    limit-broken service-down singleton-down task-failed old-board-online
    force-new-cluster-set disk-nearly-full quota-nearly-full quota-exceeded storage-repaired
    card-failing disk-slow card-wear storage-unsafe writes-lost backup-failed backup-overdue
    other-data-dir timeouts-too-short wifi-power-saving address-missing discovery-ignored
    other-cluster-nearby not-replaced http-open https-no-certificate https-not-listening
    no-profile output-abandoned capacity-exceeded clock-not-set automation-broken rule-suspect
    limit-unknown output-blocked switch-alert switch-disarmed thermostat-overridden alert-failed
    config-invalid config-suspect reload-failed under-voltage services-file-damaged
    local-name-taken status-incomplete key-invalid no-failover timeouts-below-profile
    lazytime-off device-throttled rules-not-combined output-overridden outputs-kept
    restart-needed service-drained local-names-limited key-ignored mirror-silent";

#[test]
fn every_condition_has_a_known_effect_on_stopping_a_board() {
    for &(code, severity) in conditions::ALL {
        let lists = [PREVENT_FAILOVER, DOUBT_LINKS, DELAY_STOPPING, HARMLESS];
        let is_in = lists.map(|list| list.split_whitespace().any(|listed| listed == code));
        assert_eq!(is_in.iter().filter(|is_in| **is_in).count(), 1, "add {code} to one list");
        let [prevents_failover, doubts_links, delays_stopping, _] = is_in;

        let condition = serde_json::from_value(json!({ "code": code, "severity": severity }));
        let mut status = checked(3, "", &[], Some(condition.unwrap()));
        assert_eq!(status.headline.contains("tolerates"), !prevents_failover, "{code}");
        assert_eq!(
            status.obstacle_to_stopping().is_some(),
            prevents_failover || delays_stopping,
            "{code}"
        );

        status.cluster.voter_check = None;
        assert_eq!(status.failover().spare == 0, prevents_failover || doubts_links, "{code}");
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
fn states_and_roles_keep_their_names() {
    let states = [BoardState::Good, BoardState::Warning, BoardState::Offline, BoardState::Unknown];
    assert_eq!(json!(states), json!(["good", "warning", "away", "awaited"]));

    let roles = [BoardRole::Leader, BoardRole::Voter, BoardRole::Learner];
    assert_eq!(json!(roles), json!(["leader", "voter", "learner"]));
}

#[test]
fn a_report_keeps_its_json_form() {
    let encoded = json!({
        "id": "a1", "version": "1.2.3", "arch": "arm",
        "disk": "1 MB", "written": null, "card": null,
        "diskFreeBytes": 1, "diskSizeBytes": 2, "dbUsedBytes": 3, "dbQuotaBytes": 4,
        "conditions": [DISK_FULL.with("full", "")],
    });

    let report = BoardReport::from_json(&encoded);

    assert_eq!(json!(report), encoded);
}

#[test]
fn a_malformed_report_keeps_its_valid_fields() {
    let malformed = json!({ "version": 7, "arch": "arm", "conditions": 1 });

    let report = BoardReport::from_json(&malformed);

    assert_eq!(report.details.version, None);
    assert_eq!(report.details.arch.as_deref(), Some("arm"));
    assert_eq!(report.conditions, []);
    assert!(BoardReport::from_json(&json!("no object")).id.is_empty());
}

#[test]
fn rejects_a_status_without_conditions() {
    assert!(ReceivedStatus::parse(r#"{"cluster":{"hasLeader":false}}"#).is_err());
}
