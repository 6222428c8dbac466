//! `--replace NAME` makes a new board take over the name and the GPIO devices of an offline member.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on.

use std::thread;
use std::time::Duration;

use test_support::assert_contains;

use crate::cluster::joining::fixture::{LanFixture, REPLACE_OFFLINE_VOTERS_AFTER_5S, Voters, log};

const SIMULATED_GPIO: &str = "--gpio=simulated";
const LOG_REPLACING: &str = "to replace n2";

#[test]
#[ignore = "needs root"]
fn a_new_board_takes_over_the_name_and_devices_of_an_offline_board() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&[
        "--voters=3",
        REPLACE_OFFLINE_VOTERS_AFTER_5S,
        SIMULATED_GPIO,
    ]);
    for board in [1, 2] {
        lan.spawn_with(board, &["--discovery", &url, SIMULATED_GPIO]);
    }
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));
    lan.cli(0).ok("gpio set n2/GPIO17 on");
    lan.cli(0).ok("gpio set n1/GPIO5 input");
    // Each press of the input on n1 toggles the output on n2.
    lan.cli(0).ok("gpio wire n1/GPIO5 n2/GPIO17 --toggle");

    // Board 3 replaces n2, and crashes halfway through: `restart` kills it.
    lan.kill(1);
    lan.spawn_with(3, &["--discovery", &url, SIMULATED_GPIO, "--replace=n2"]);
    lan.wait_for_log(3, LOG_REPLACING);
    lan.restart(3);

    lan.assert_one_healthy_cluster_of(&[0, 2, 3], Voters(3));
    assert_eq!(lan.member_names(0), ["n1", "n2", "n3"]);
    // The new n2 does not inherit the old n2's "on", but it obeys the stored wire.
    lan.wait_for_device_key("n2/GPIO17", "off");
    lan.cli(0).ok("gpio press n1/GPIO5");
    lan.wait_for_device_key("n2/GPIO17", "on");

    // The old board cannot return.
    lan.spawn(1);
    assert_contains(&lan.wait_for_exit_error(1), log::REMOVED);

    // The flag has no effect on later starts.
    let id = lan.id(3);
    lan.restart(3);
    assert_eq!(lan.id(3), id);
    assert_eq!(lan.member_names(3), lan.member_names(0));
    lan.wait_for_device_key("n2/GPIO17", "on");
    lan.assert_one_healthy_cluster_of(&[0, 2, 3], Voters(3));
}

#[test]
#[ignore = "needs root"]
fn does_not_replace_a_running_or_unknown_member() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&["--voters=3", REPLACE_OFFLINE_VOTERS_AFTER_5S]);
    lan.join(1, &url);

    for (board, flag, severity, details) in [
        (2, "--replace=n2", "warning", "n2 is not replaced: n2 is running"),
        (3, "--replace=attic", "info", "no member was called attic"),
    ] {
        lan.spawn_with(board, &["--discovery", &url, flag]);
        let condition = lan.server(board).wait_for_condition("not-replaced");
        assert_contains(condition["details"].as_str().unwrap(), details);
        assert_eq!(condition["severity"], severity);
        lan.wait_until_serving(board);
    }

    // Both boards have joined as additional members.
    lan.assert_one_healthy_cluster(Voters(3));
    // The sorted names are `attic`, `n1`, `n2`, and `n2` with a suffix, because that name was
    // taken.
    let names = lan.member_names(0);
    assert!(names[0] == "attic" && names[3].starts_with("n2-"), "{names:?}");
    // Board 2 warns that it did not get the name that it asked for.
    let status = lan.cli(2).run("endpoint status");
    assert_contains(&(status.stdout + &status.stderr), "--name=n2");

    // The decision is final: n2 is not replaced when it goes offline for more than 5 s later.
    lan.kill(1);
    lan.restart(2);
    thread::sleep(Duration::from_secs(7));
    assert_eq!(lan.member_names(0), names);
}
