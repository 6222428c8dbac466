//! `solder join` on a board that is already a member.

use test_support::{Server, Service, assert_contains};

use super::{invite, restore_backup, save_backup, start_board, start_cluster, wait_for_condition};
use crate::cli::inspect::{find_condition, status};

#[track_caller]
fn assert_does_nothing(board: &Service, url: &str, flags: &str) {
    let state = || (board.start_count(), board.read("solder.toml"), board.data_backups());
    let before = state();

    let result = board.cli().json(format!("join '{url}' {flags}"));

    assert_eq!(result["joined"], true);
    assert_eq!(result["changed"], false);
    assert_eq!(state(), before);
}

#[track_caller]
fn assert_is_rejected_without_restart(board: &Service, url: &str) {
    let start_count = board.start_count();
    assert_contains(&board.cli().fails(["join", url]), "sudo solder join --fresh");
    assert_eq!(board.start_count(), start_count);
}

#[test]
#[ignore = "slow"]
fn a_member_is_left_alone_until_its_cluster_is_restored() {
    let [hall, shed] = start_cluster(["hall", "shed"]);
    let revoked = invite(&hall);
    hall.cli().ok(["invite", "remove", &revoked]);

    for url in [&revoked, &invite(&shed)] {
        for flags in ["", "--fresh"] {
            assert_does_nothing(&hall, url, flags);
            assert_does_nothing(&shed, url, flags);
        }
        assert_does_nothing(&shed, url, "--replace shed");
    }

    // The restored cluster has the same CA.
    restore_backup(&hall, &save_backup(&hall, "backup.db"));
    let url = invite(&hall);
    assert_is_rejected_without_restart(&shed, &url);
    assert_eq!(shed.cli().json(["join", "--fresh", &url])["changed"], true);

    // The check needs neither a login nor a quorum.
    for command in ["user add root:secret", "user grant-role root root", "auth enable"] {
        shed.cli().ok(command);
    }
    assert_does_nothing(&shed, &url, "--fresh");
    hall.systemctl("stop");
    assert_does_nothing(&shed, &url, "--fresh");
}

#[test]
#[ignore = "slow"]
fn an_invited_board_recognizes_the_discovery_url_of_its_cluster() {
    let mut discovery = Server::new().started();
    let new_url = || discovery.cli().ok("discovery new --size 1").trim().to_owned();
    let (own_url, other_url) = (new_url(), new_url());
    let (hall, shed) = (start_board("hall"), start_board("shed"));
    let config = shed.read("solder.toml");
    hall.cli().ok(["join", &own_url]);
    shed.cli().ok(["join", &invite(&hall)]);

    assert_does_nothing(&hall, &own_url, "");
    assert_does_nothing(&shed, &own_url, "");
    assert_is_rejected_without_restart(&shed, &other_url);
    discovery.kill();
    assert_does_nothing(&shed, &own_url, "--fresh");

    let restart_with = |url: &str| {
        shed.write("solder.toml", &format!("{config}discovery = '{url}'\n"));
        shed.systemctl("restart");
        shed.wait_until_ready();
    };
    restart_with(&other_url);
    wait_for_condition(&shed, "discovery-ignored");

    // Like a voter, the board now has the CA key.
    shed.write("data/tls/ca.key", &hall.read("data/tls/ca.key"));
    restart_with(&own_url);
    assert!(find_condition(&status(&shed.cli()), "discovery-ignored").is_none());
}
