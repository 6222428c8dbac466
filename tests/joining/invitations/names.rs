//! Member names are unique. A board is named after its host unless it has `--name`.
//!
//! `LanFixture` runs real servers (boards) on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board
//! 1 is `n2`, and so on. `start_and_invite` starts board 0 as a new cluster, and returns a reusable
//! invite URL. `join` starts a board with a URL and waits until it serves reads. `start_rejected`
//! expects a board to exit, returns its error, and wipes its data. Here, all four have the host
//! name `raspberrypi`, and their MAC addresses end in 0001 to 0004.
//!
//! `assert_one_cluster` waits until the boards are one healthy cluster with equal data, of which
//! `Voters(n)` vote. The others are learners, which only replicate. By default, the leader keeps
//! the number of voters odd and at most five. `assert_wording` compares a message with the labelled
//! section of this file's `.golden` file.

use crate::joining::fixture::{LanFixture, Voters, assert_wording};

/// All boards were flashed with the same image.
#[test]
fn equal_host_names_get_suffixes_but_equal_explicit_names_are_rejected() {
    let Some(mut lan) = LanFixture::with_host_names(&["raspberrypi"; 4]) else { return };
    let url = lan.start_and_invite(&["--name=door"]);

    assert_wording("name taken", &lan.start_rejected(1, &["--discovery", &url, "--name=door"]));

    for board in 1..4 {
        lan.join(board, &url);
    }
    lan.assert_one_cluster(Voters(3));
    // Board 1 joined first, so it keeps the plain host name. A suffix is the end of the board's MAC
    // address.
    let expected = ["door", "raspberrypi", "raspberrypi-0003", "raspberrypi-0004"];
    assert_eq!(lan.member_names(0), expected);

    // The member's name now differs from the host name. The user did not pass --name, so the board
    // must not warn that it ignores the flag.
    lan.restart(3);
    assert!(!lan.log(3).contains("--name"));
}
