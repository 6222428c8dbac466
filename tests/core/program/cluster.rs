//! `solder-core` is a complete store.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use test_support::Server;
use test_support::wait::until_ok;

use crate::replay::{Role, assert_no_failures, load_cases};
use crate::{core_cli, core_server, start_founder, start_invited};

/// The autopilot promotes learners only after they have been stable for a while.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(120);

fn wait_for_three_voters(board: &Server) {
    until_ok(PROMOTION_TIMEOUT, || {
        let list = core_cli(board).json("member list");
        let members = list["members"].as_array().unwrap();
        let voters = members.iter().filter(|member| member["isLearner"] != true).count();
        if voters == 3 { Ok(()) } else { Err(list.to_string()) }
    });
}

fn leader_of(boards: &[Server]) -> usize {
    let is_leader = |board: &Server| {
        let status = board.client().call("/v3/maintenance/status", &json!({}));
        status.is_ok_and(|status| status["leader"] == status["header"]["member_id"])
    };
    until_ok(PROMOTION_TIMEOUT, || boards.iter().position(is_leader).ok_or("no leader"))
}

fn member_with_role(boards: &[Server], role: Role) -> (SocketAddr, Role) {
    let offset = usize::from(role == Role::Follower);
    (boards[(leader_of(boards) + offset) % boards.len()].address(), role)
}

#[test]
#[ignore = "slow"]
fn three_boards_join_by_url_behave_like_etcd_and_survive_their_leader() {
    let first = start_founder(core_server());
    let second = start_invited(core_server(), "second", &first);
    let third = start_invited(core_server(), "third", &first);
    wait_for_three_voters(&first);
    let mut boards = vec![first, second, third];

    let mut cases = load_cases();
    cases.retain(|case| case.can_run_in_cluster() && !case.needs_empty_store && case.is_selected());
    let mut failures = Vec::new();
    for (case, role) in cases.iter().zip([Role::Leader, Role::Follower].into_iter().cycle()) {
        failures.extend(case.run_in_cluster(|| member_with_role(&boards, role)));
    }
    assert_no_failures(&failures);

    core_cli(&boards[0]).ok("put before 1");
    boards.remove(leader_of(&boards)).kill();

    core_cli(&boards[0]).retry("put after 2");
    assert_eq!(core_cli(&boards[1]).ok("get before --print-value-only"), "1\n");
    assert_eq!(core_cli(&boards[1]).ok("get after --print-value-only"), "2\n");
}

/// These are the cases that the test above cannot run.
#[test]
#[ignore = "slow"]
fn a_new_board_behaves_like_etcd() {
    let mut failures = Vec::new();
    for case in load_cases() {
        if case.is_selected() && (case.needs_empty_store || !case.can_run_in_cluster()) {
            let server = core_server().args("--bcrypt-cost=4").started();
            failures.extend(case.run(server.address()));
        }
    }
    assert_no_failures(&failures);
}

#[test]
fn restores_its_own_backup_with_the_users() {
    let server = core_server().args("--bcrypt-cost=4").started();
    let cli = core_cli(&server).current_dir(server.dir());
    for command in
        ["put greeting hello", "user add root:secret", "user grant-role root root", "auth enable"]
    {
        cli.ok(command);
    }
    cli.ok("--user root:secret backup store.snap");

    let restored = core_server();
    let data_dir = restored.data_dir();
    cli.ok(["snapshot", "restore", "store.snap", "--data-dir", data_dir.to_str().unwrap()]);
    let restored = restored.started();

    core_cli(&restored).fails("get greeting");
    let value = core_cli(&restored).ok("--user root:secret get greeting --print-value-only");
    assert_eq!(value, "hello\n");
}
