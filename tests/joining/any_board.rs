//! Commands about the whole cluster work on every board, although the boards serve only local
//! clients and no access token exists.

use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::wait::{TIMEOUT, until, until_ok};

use super::site::Site;

/// In natural order, which differs from the order of their bytes. The last two are learners.
const NAMES: [&str; 5] = ["n1", "n2", "n3", "n10", "n11"];
const LEARNERS: [usize; 2] = [3, 4];

/// Builds a healthy cluster of three voters and two learners, with an invitation.
fn cluster() -> Option<Site> {
    let mut site = Site::with_hosts(NAMES.len(), |board| NAMES[board].to_owned())?;
    site.serve(0, &[]);
    site.wait_until_serving(0);
    // A new cluster rejects settings until it has raised its feature level.
    until("the number of voters is set", || {
        site.command(0, &["cluster", "set", "--voters=3"]).status == 0
    });

    let url = site.invite(0, &[]);
    for board in 1..3 {
        site.join(board, &url);
    }
    until("three boards vote", || {
        boards(&site, 0).iter().filter(|board| board["role"] != "learner").count() == 3
    });

    for board in LEARNERS {
        site.join(board, &url);
    }
    Some(site)
}

/// Runs a command with `-w json`. Returns its exit status and its output.
#[track_caller]
fn run_json(site: &Site, board: usize, command: &str) -> (i32, Value) {
    let arguments: Vec<&str> = command.split(' ').chain(["-w", "json"]).collect();
    let ended = site.command(board, &arguments);
    let output = serde_json::from_str(&ended.output);
    (ended.status, output.unwrap_or_else(|_| panic!("{command} on {board}: {ended:?}")))
}

/// Repeats a command until it succeeds, because a busy machine can cause an election.
#[track_caller]
fn succeed(site: &Site, board: usize, command: &str) -> Value {
    until_ok(TIMEOUT, || match run_json(site, board, command) {
        (0, output) => Ok(output),
        (_, output) => Err(format!("{command} on {board}: {output}")),
    })
}

fn boards(site: &Site, board: usize) -> Vec<Value> {
    run_json(site, board, "status").1["boards"].as_array().expect("boards").clone()
}

/// Collects one field from every item of a list.
fn column(list: &Value, pointer: &str) -> Vec<Value> {
    let items = list.as_array().expect("a list").iter();
    items.map(|item| item.pointer(pointer).cloned().unwrap_or_default()).collect()
}

fn leader(site: &Site, asked: usize) -> Option<usize> {
    let leader = boards(site, asked).into_iter().find(|board| board["role"] == "leader")?;
    NAMES.iter().position(|name| leader["name"] == *name)
}

#[test]
fn every_board_reports_on_all_boards() {
    let Some(site) = cluster() else { return };

    for asked in 0..NAMES.len() {
        let status = until_ok(TIMEOUT, || {
            let status = run_json(&site, asked, "status").1;
            let versions = column(&status["boards"], "/version");
            let is_complete = versions.len() == NAMES.len() && !versions.contains(&Value::Null);
            if is_complete { Ok(status) } else { Err(status) }
        });
        for (index, name) in NAMES.into_iter().enumerate() {
            let all = status["boards"].as_array().expect("boards");
            let board = all.iter().find(|board| board["name"] == name).expect(name);
            assert_eq!(board["version"], env!("CARGO_PKG_VERSION"));
            assert_eq!(board["arch"], std::env::consts::ARCH);
            assert_eq!(board["addresses"][0], site.net().address(index, 0).ip().to_string());
            assert!(board["diskFreeBytes"].as_u64() > Some(0), "{board}");
        }

        let health = succeed(&site, asked, "endpoint health --cluster");
        assert_eq!(column(&health, "/health"), [true; 5]);

        let members = succeed(&site, asked, "member list");
        assert_eq!(column(&members["members"], "/name"), NAMES);
        let ids = column(&members["members"], "/ID");

        let statuses = succeed(&site, asked, "endpoint status --cluster");
        assert_eq!(column(&statuses, "/Status/header/member_id"), ids);
        let hashes = succeed(&site, asked, "endpoint hashkv --cluster");
        assert_eq!(column(&hashes, "/HashKV/header/member_id"), ids);
    }

    let defragmented = succeed(&site, LEARNERS[0], "defrag --cluster");
    assert_eq!(column(&defragmented, "/error"), vec![Value::Null; 5]);

    let perf = succeed(&site, LEARNERS[0], "check perf");
    assert_eq!(column(&perf["boards"], "/name"), NAMES);
    assert!(column(&perf["boards"], "/rss_kb").iter().all(Value::is_number), "{perf}");
}

#[test]
fn a_board_that_is_down_or_frozen_is_named() {
    let Some(mut site) = cluster() else { return };
    site.kill(LEARNERS[1]);
    site.signal(2, Signal::STOP);

    for asked in [0, 1, LEARNERS[0]] {
        until_ok(TIMEOUT, || {
            let (status, health) = run_json(&site, asked, "endpoint health --cluster");
            let is_expected = status == 1
                && column(&health, "/health") == [false, false, true, true, true]
                && column(&health, "/endpoint")[..2] == ["n3", "n11"];
            if is_expected { Ok(()) } else { Err(health) }
        });

        for command in ["endpoint status --cluster", "defrag --cluster"] {
            let ended = site.command(asked, &command.split(' ').collect::<Vec<_>>());
            let names_both = ended.errors.contains("n3") && ended.errors.contains("n11");
            assert!(ended.status == 1 && names_both, "{ended:?}");
        }
    }

    let status = until_ok(TIMEOUT, || {
        let status = run_json(&site, LEARNERS[0], "status").1;
        let states = column(&status["boards"], "/state");
        if states[..2] == ["away", "away"] { Ok(status) } else { Err(status) }
    });
    assert_eq!(status["isHealthy"], false);
    assert_eq!(column(&status["boards"], "/name")[..2], ["n3", "n11"]);

    let offline = &status["boards"][1];
    assert!(offline["addresses"][0].is_string(), "{offline}");
    assert_eq!(offline.get("diskFreeBytes"), Some(&Value::Null));
}

#[test]
fn a_follower_and_a_learner_can_move_the_leader() {
    let Some(site) = cluster() else { return };

    for from_learner in [false, true] {
        let old = until_ok(TIMEOUT, || leader(&site, 0).ok_or("no leader"));
        let new = (old + 1) % 3;
        let asked = if from_learner { LEARNERS[0] } else { (old + 2) % 3 };

        let moved = site.command(asked, &["move-leader", NAMES[new]]);

        assert_eq!(moved.status, 0, "{moved:?}");
        assert_eq!(leader(&site, asked), Some(new));
    }

    // The leader gets the request directly, and a learner relays it.
    for asked in [until_ok(TIMEOUT, || leader(&site, 0).ok_or("no leader")), LEARNERS[0]] {
        let refused = site.command(asked, &["move-leader", NAMES[LEARNERS[1]]]);
        assert_eq!(refused.status, 1, "{refused:?}");
        for text in ["etcdserver: bad leader transferee", "is a learner", "n1, n2, n3\n"] {
            assert!(refused.errors.contains(text), "{refused:?}");
        }
    }

    // etcd's call still works only on the leader.
    let url = "http://127.0.0.1:2379/v3/maintenance/transfer-leadership";
    let response = site.curl(LEARNERS[0], &["-d", r#"{"targetID":"1"}"#, url]).output;
    let response: Value = serde_json::from_str(&response).expect("JSON");
    assert_eq!(response["message"], json!("etcdserver: not leader"));
}
