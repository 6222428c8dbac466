//! `solder recover` turns one board of a cluster without a quorum into a new cluster. The other
//! boards then rejoin with `solder join --fresh`.
//!
//! Each board is a real server under a simulated systemd. A cluster keeps its number of voters odd,
//! so the second of two boards is a *learner*, which has all data but does not vote. A *condition*
//! is a problem that `solder status` reports.

use std::fs;

use test_support::{Service, assert_contains, golden, wait};

use super::{
    invite, start_board, start_board_with_config, start_cluster, value_of, wait_for_condition,
    wait_for_healthy_status,
};
use crate::cli::inspect::{current_revision, line_containing};
use crate::cluster::helpers::copy_dir;

/// Runs `solder recover --yes`, which must succeed. Returns the notes on its standard error.
#[track_caller]
fn recover(board: &Service) -> String {
    recover_with_flags(board, "")
}

#[track_caller]
fn recover_with_flags(board: &Service, flags: &str) -> String {
    let output = board.cli().run(format!("recover --yes {flags}"));
    assert!(output.is_success() && output.stdout.starts_with("recovered"), "{output:?}");
    output.stderr
}

/// Runs a command that must fail, and returns its error without the notes before it.
#[track_caller]
fn error_of(board: &Service, command: &str) -> String {
    let stderr = board.cli().fails(command);
    let error_start = stderr.find("Error: ").unwrap();
    stderr[error_start..].to_owned()
}

/// Checks that the status warns that only `kitchen` votes, and suggests a third board.
fn assert_warns_about_single_voter(board: &Service) {
    wait_for_condition(board, "no-failover");
    // `no-failover` is only informational, so the status is still healthy.
    let status = wait_for_healthy_status(board);

    // One line of the status ends with "boards, no failover: writes stop if kitchen fails. Add a
    // third board". Another line has the fix: any always-on machine can be the third voter.
    let (_, risk) = line_containing(&status, "kitchen fails").split_once("boards, ").unwrap();
    golden::assert_message("risk", risk);
    golden::assert_message("advice", line_containing(&status, "always-on"));
}

/// Checks that a board without a quorum is unchanged after an unconfirmed or failed recovery.
fn assert_unsuccessful_recovery_changes_nothing(board: &Service) {
    // Without `--yes`, the command asks the user to power off the other boards and confirm.
    golden::assert_message("not confirmed", &error_of(board, "recover"));

    // The service fails to start with the recovered data, so the command must put the old data
    // back.
    board.fail_next_start();
    golden::assert_message("failed start", &error_of(board, "recover --yes"));

    assert!(board.data_backups().is_empty());
    wait_for_condition(board, "no-quorum");
}

#[test]
#[ignore = "slow"]
fn the_learner_of_two_boards_continues_and_the_voter_rejoins() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    assert_warns_about_single_voter(&hall);
    // Kitchen is still running, so the command refuses: the cluster has a quorum.
    golden::assert_message("with a quorum", &error_of(&hall, "recover --yes"));

    hall.cli().ok("put k v");
    // A `set` key is a command for an output. These outputs do not exist, so both stay pending.
    hall.cli().ok("put devices/kitchen/pump/set on");
    hall.cli().ok("put devices/kitchen/fan/set off");
    let old_revision = current_revision(&hall.cli());

    kitchen.systemctl("stop");
    wait_for_condition(&hall, "no-quorum");
    assert_unsuccessful_recovery_changes_nothing(&hall);

    let notes = recover(&hall);

    assert_contains(&notes, hall.data_backups()[0].to_str().unwrap());
    assert_contains(&notes, "solder invite");
    assert_contains(&notes, "join --from-backup");
    // Hall has the only copy of the data, so the status must not suggest discarding it.
    assert!(!wait_for_healthy_status(&hall).contains("--fresh"));

    // The keys survive, except for a pending command that would switch an output on.
    assert_eq!(value_of(&hall, "k"), "v");
    assert_eq!(hall.cli().ok("get --prefix devices/"), "devices/kitchen/fan/set\noff\n");

    // The revision jumps ahead of any write that only kitchen has, and the history is compacted.
    assert!(current_revision(&hall.cli()) > old_revision + 1_000_000);
    assert_eq!(hall.cli().error_code(format!("get k --rev={old_revision}")), "out-of-range");

    assert_old_voter_rejoins_only_with_fresh(&kitchen, &hall);
}

fn assert_old_voter_rejoins_only_with_fresh(kitchen: &Service, hall: &Service) {
    // The old voter is a quorum on its own, so there are two clusters when it restarts.
    kitchen.systemctl("restart");
    wait_for_condition(kitchen, "cluster-split");
    wait_for_condition(hall, "cluster-split");

    let url = invite(hall);
    assert_contains(&kitchen.cli().fails(["join", &url]), "--fresh");
    kitchen.cli().ok(["join", "--fresh", &url]);
    assert_eq!(current_revision(&kitchen.cli()), current_revision(&hall.cli()));
    wait_for_healthy_status(hall);
    wait_for_healthy_status(kitchen);
}

#[test]
#[ignore = "slow"]
fn the_only_voter_is_recovered_if_it_has_all_writes_in_a_conflict() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    kitchen.systemctl("stop");
    copy_dir(&kitchen.path("data"), &kitchen.path("image"));
    kitchen.systemctl("restart");
    hall.cli().retry("put heartbeat lost --ttl 1h");

    hall.systemctl("stop");
    kitchen.systemctl("stop");
    fs::remove_dir_all(kitchen.path("data")).unwrap();
    fs::rename(kitchen.path("image"), kitchen.path("data")).unwrap();
    kitchen.systemctl("restart");
    for _ in 0..10 {
        kitchen.cli().retry("put k kept");
    }

    hall.systemctl("restart");
    for board in [&kitchen, &hall] {
        wait::until("the status names kitchen", || {
            board.cli().run("status -w json").stdout.contains("`sudo solder recover` on kitchen")
        });
    }

    hall.systemctl("stop");
    recover(&kitchen);
    hall.cli().ok(["join", "--fresh", &invite(&kitchen)]);

    assert_eq!(value_of(&hall, "k"), "kept");
    wait_for_healthy_status(&kitchen);
}

#[test]
#[ignore = "slow"]
fn a_board_of_the_old_cluster_reports_that_it_was_replaced() {
    let [a, b, c] = start_cluster(["a", "b", "c"]);
    b.systemctl("stop");
    c.systemctl("stop");
    wait_for_condition(&a, "no-quorum");
    recover(&a);

    // Alone, b has no quorum. It must not become a second recovered cluster.
    b.systemctl("restart");
    wait_for_condition(&b, "cluster-replaced");
    wait_for_condition(&a, "old-board-online");
    // The error says that a has replaced this cluster, and that b must join a.
    golden::assert_message("second recovery", &error_of(&b, "recover --yes"));
    assert_contains(&b.cli().fails(["join", &invite(&a)]), "sudo solder join --fresh");

    // With c, the old cluster has a quorum again.
    c.systemctl("restart");
    for board in [&a, &b, &c] {
        wait_for_condition(board, "cluster-split");
    }
}

#[test]
#[ignore = "slow"]
fn rejects_recovery_if_a_reachable_board_has_newer_data() {
    let [a, b, c, d, e] = start_cluster(["a", "b", "c", "d", "e"]);
    b.systemctl("stop");
    a.cli().ok("put k newer");
    for board in [&c, &d, &e] {
        board.systemctl("stop");
    }
    wait_for_condition(&a, "no-quorum");

    // The command refuses because a has newer data, and says to recover there.
    golden::assert_message("on b", &error_of(&b, "recover --yes"));

    // Two of five boards are still no quorum, so b cannot catch up.
    b.systemctl("restart");
    wait_for_condition(&b, "no-quorum");
    let notes = recover(&a);
    // The notes have a line for each other board. The line for b says that b is running, has no
    // newer data, and must join again.
    golden::assert_message("on a", line_containing(&notes, " b: "));
    assert_eq!(value_of(&a, "k"), "newer");
}

#[test]
#[ignore = "slow"]
fn drops_the_services_of_lost_boards_and_warns_about_revocations() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    let lease = hall.cli().ok("lease grant 600");
    let lease = lease.split_whitespace().nth(1).unwrap();
    for machine in ["kitchen", "nas"] {
        hall.cli().ok(format!("put services/web/{machine} 127.0.0.1:80 --lease {lease}"));
    }
    kitchen.systemctl("stop");
    wait_for_condition(&hall, "no-quorum");

    let result = hall.cli().json("recover --yes");

    assert_eq!(result["revocations_may_be_missing"], true);
    assert_eq!(hall.cli().ok("get --prefix services/ --keys-only").trim(), "services/web/nas");
}

#[test]
fn only_the_chosen_access_tokens_survive() {
    let [kitchen, hall] = start_cluster(["kitchen", "hall"]);
    hall.cli().ok("access new laptop");
    hall.cli().ok("access new stolen");
    kitchen.systemctl("stop");
    wait_for_condition(&hall, "no-quorum");

    let starts = hall.start_count();
    assert_contains(&error_of(&hall, "recover --yes --accesses=labtop"), "unknown access token");
    assert_eq!(hall.start_count(), starts);

    // `--accesses` names the access tokens that stay valid. The recovered cluster also gets a new
    // certificate authority (CA).
    let notes = recover_with_flags(&hall, "--accesses=laptop");

    golden::assert_message("kept token", line_containing(&notes, "valid: laptop"));
    golden::assert_message("new CA", line_containing(&notes, "new CA"));
    let tokens = hall.cli().ok("access list");
    assert_contains(&tokens, "laptop");
    assert!(!tokens.contains("stolen"), "{tokens}");
}

/// A command that cannot connect suggests `solder serve` on a machine without the systemd service.
/// If the service exists but has failed, that would start a second server. So the error must point
/// to the log of the service instead.
#[test]
fn commands_report_a_failed_service_instead_of_suggesting_serve() {
    let service = Service::start();
    service.fail_next_start();
    service.systemctl("restart");
    wait_for_condition(&service, "server-down");

    for command in ["status", "get k", "service add web", "endpoint health"] {
        let stderr = service.cli().run(command).stderr;
        golden::assert_message(command, &stderr);
        assert!(!stderr.contains("solder serve"), "{stderr}");
    }
}

/// The keys and files that a board writes for its own devices do not count as data to protect.
#[test]
#[ignore = "slow"]
fn a_replacement_board_with_devices_joins_without_fresh() {
    let kitchen = start_board("kitchen");
    let lamp = "gpio = 'simulated'\n[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n";
    let hall = start_board_with_config("hall", lamp);
    // Wait until the board has published its lamp. Then restart it, so that the join also sees
    // whatever a stop and a second start write.
    hall.cli().retry("gpio get hall/lamp");
    hall.systemctl("restart");
    hall.wait_until_ready();

    hall.cli().ok(["join", &invite(&kitchen)]);

    assert!(hall.data_backups().is_empty());
}
