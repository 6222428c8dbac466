//! Member names are unique. A board is named after its host unless it has `--name`.
//!
//! Each board is a real server on a simulated LAN. Their MAC addresses end in 0001 to 0004.

use crate::cluster::joining::fixture::{LanFixture, Voters, assert_golden};

/// All boards were flashed with the same image.
#[test]
#[ignore = "needs root"]
fn equal_host_names_get_suffixes_but_equal_explicit_names_are_rejected() {
    let mut lan = LanFixture::with_host_names(&["raspberrypi"; 4]);
    let url = lan.start_first_board_and_invite(&["--name=door"]);

    let error = lan.expect_rejection_and_wipe(1, &["--discovery", &url, "--name=door"]);
    assert_golden("name taken", &error);

    for board in 1..4 {
        lan.join(board, &url);
    }
    lan.assert_one_healthy_cluster(Voters(3));
    // Board 1 joined first, so it keeps the plain host name. A suffix is the end of the board's MAC
    // address.
    let expected = ["door", "raspberrypi", "raspberrypi-0003", "raspberrypi-0004"];
    assert_eq!(lan.member_names(0), expected);

    // The member's name now differs from the host name. The user did not pass --name, so the board
    // must not warn that it ignores the flag.
    lan.restart(3);
    assert!(!lan.log(3).contains("--name"));
}
