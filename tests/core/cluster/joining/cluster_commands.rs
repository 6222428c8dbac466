//! Commands about the whole cluster work on every board, although each board serves only local
//! clients. The local board relays them over its peer connections.
//!
//! Each board is a real server on a simulated LAN. `cli(board)` runs commands on that board.

use serde_json::Value;
use test_support::assert_contains;
use test_support::cli::Output;
use test_support::http::Request;
use test_support::wait::{self, TIMEOUT};

use super::fixture::{LanFixture, assert_golden};

/// In natural order, which differs from byte order. The first three boards are voters.
const NAMES: [&str; 5] = ["n1", "n2", "n3", "n10", "n11"];
const LEARNER: usize = 3;
const OTHER_LEARNER: usize = 4;

fn start_cluster() -> LanFixture {
    let mut lan = LanFixture::with_host_names(&NAMES);
    lan.start_with(0, &[]);
    // A new cluster rejects settings until it has raised its feature level. The feature level says
    // which Raft commands all members support.
    lan.cli(0).retry("cluster set --voters=3");

    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    lan.join(2, &url);
    wait::until("three boards vote", || lan.voter_ids(0).len() == 3);

    lan.join(LEARNER, &url);
    lan.join(OTHER_LEARNER, &url);
    lan
}

fn run_json(lan: &LanFixture, board: usize, command: &str) -> Output {
    lan.cli(board).run(format!("{command} -w json"))
}

/// Repeats a command until it succeeds, because a busy machine can cause an election.
#[track_caller]
fn retry_json(lan: &LanFixture, board: usize, command: &str) -> Value {
    serde_json::from_str(&lan.cli(board).retry(format!("{command} -w json"))).unwrap()
}

/// Returns the report of `solder status`, healthy or not. On a busy machine, it can time out.
fn read_status(lan: &LanFixture, board: usize) -> Value {
    wait::until_ok(TIMEOUT, || serde_json::from_str(&run_json(lan, board, "status").stdout))
}

/// Collects one field from every item of a JSON array.
fn column(list: &Value, pointer: &str) -> Vec<Value> {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item.pointer(pointer).cloned().unwrap_or_default()).collect()
}

/// Returns the leader according to `solder status` on a board.
fn reported_leader(lan: &LanFixture, board: usize) -> Option<usize> {
    let status = read_status(lan, board);
    let leader = status["boards"].as_array().unwrap().iter().find(|row| row["role"] == "leader")?;
    NAMES.iter().position(|name| leader["name"] == *name)
}

fn wait_for_leader(lan: &LanFixture) -> usize {
    wait::until_ok(TIMEOUT, || reported_leader(lan, 0).ok_or("no leader"))
}

#[test]
#[ignore = "needs root"]
fn every_board_reports_on_all_boards() {
    let lan = start_cluster();

    for board in lan.all() {
        assert_status_describes_all_boards(&lan, board);

        let health = retry_json(&lan, board, "endpoint health --cluster");
        assert_eq!(column(&health, "/health"), [true; 5]);

        let list = retry_json(&lan, board, "member list");
        // The list is sorted in natural order, and the `--cluster` commands use the same order.
        assert_eq!(column(&list["members"], "/name"), NAMES);
        let ids = column(&list["members"], "/ID");

        let statuses = retry_json(&lan, board, "endpoint status --cluster");
        assert_eq!(column(&statuses, "/Status/header/member_id"), ids);
        let hashes = retry_json(&lan, board, "endpoint hashkv --cluster");
        assert_eq!(column(&hashes, "/HashKV/header/member_id"), ids);
    }

    let defrag = retry_json(&lan, LEARNER, "defrag --cluster");
    assert_eq!(column(&defrag, "/error"), vec![Value::Null; 5]);

    let perf = retry_json(&lan, LEARNER, "check perf");
    assert_eq!(column(&perf["boards"], "/name"), NAMES);
    assert!(column(&perf["boards"], "/rss_kb").iter().all(Value::is_number), "{perf}");
}

fn assert_status_describes_all_boards(lan: &LanFixture, queried: usize) {
    let status = wait::until_ok(TIMEOUT, || {
        let status = read_status(lan, queried);
        let versions = column(&status["boards"], "/version");
        let is_complete = versions.len() == NAMES.len() && !versions.contains(&Value::Null);
        if is_complete { Ok(status) } else { Err(status) }
    });

    let rows = status["boards"].as_array().unwrap();
    for (board, name) in NAMES.into_iter().enumerate() {
        let row = rows.iter().find(|row| row["name"] == name).unwrap();
        assert_eq!(row["version"], env!("CARGO_PKG_VERSION"));
        assert_eq!(row["arch"], std::env::consts::ARCH);
        assert_eq!(row["addresses"][0], lan.ip(board).to_string());
        // Only the board itself knows its free space, so the request has reached it.
        assert!(row["diskFreeBytes"].as_u64() > Some(0), "{row}");
    }
}

/// In the JSON status, the state `away` means offline.
#[test]
#[ignore = "needs root"]
fn reports_list_a_frozen_and_a_stopped_board_first() {
    const FAILED: [&str; 2] = ["n3", "n11"];
    let mut lan = start_cluster();
    lan.kill(OTHER_LEARNER);
    lan.pause(2);

    for board in [0, 1, LEARNER] {
        wait::until_ok(TIMEOUT, || {
            let output = run_json(&lan, board, "endpoint health --cluster");
            let health = output.json();
            let is_expected = output.code == Some(1)
                && column(&health, "/health") == [false, false, true, true, true]
                && column(&health, "/endpoint")[..2] == FAILED;
            if is_expected { Ok(()) } else { Err(output) }
        });

        for command in ["endpoint status --cluster", "defrag --cluster"] {
            let output = lan.cli(board).run(command);
            assert_eq!(output.code, Some(1), "{output:?}");
            for name in FAILED {
                assert_contains(&output.stderr, name);
            }
        }
    }

    let status = wait::until_ok(TIMEOUT, || {
        let status = read_status(&lan, LEARNER);
        let states = column(&status["boards"], "/state");
        if states[..2] == ["away", "away"] { Ok(status) } else { Err(status) }
    });
    assert_eq!(status["isHealthy"], false);
    assert_eq!(column(&status["boards"], "/name")[..2], FAILED);

    // The member list has an offline board's address, but only the board knows its free space.
    let stopped = &status["boards"][1];
    assert!(stopped["addresses"][0].is_string(), "{stopped}");
    assert_eq!(stopped.get("diskFreeBytes"), Some(&Value::Null));
}

#[test]
#[ignore = "needs root"]
fn a_follower_and_a_learner_can_move_the_leader() {
    let lan = start_cluster();

    let leader = wait_for_leader(&lan);
    let target = next_voter(leader);
    let other_follower = next_voter(target);
    assert_moves_leader(&lan, other_follower, target);
    assert_moves_leader(&lan, LEARNER, next_voter(wait_for_leader(&lan)));

    // A learner cannot become the leader, whether the request is direct or relayed.
    for board in [wait_for_leader(&lan), LEARNER] {
        let error = lan.cli(board).fails(["move-leader", NAMES[OTHER_LEARNER]]);
        // A relayed error begins with the leader's name.
        let reason = error.find("etcdserver:").map_or(error.as_str(), |start| &error[start..]);
        assert_golden("to a learner", reason);
    }

    // etcd's own call still works only on the leader.
    let request = Request::post("/v3/maintenance/transfer-leadership", br#"{"targetID":"1"}"#);
    let response: Value =
        serde_json::from_slice(&lan.http(LEARNER, &request).unwrap().body).unwrap();
    assert_eq!(response["message"], "etcdserver: not leader");
}

fn next_voter(voter: usize) -> usize {
    (voter + 1) % 3
}

#[track_caller]
fn assert_moves_leader(lan: &LanFixture, command_board: usize, target: usize) {
    lan.cli(command_board).ok(["move-leader", NAMES[target]]);
    assert_eq!(reported_leader(lan, command_board), Some(target));
}
