//! Member names are unique. A board is named after its host unless it has `--name`.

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
    // A suffix is the end of the board's MAC address.
    let expected = ["door", "raspberrypi", "raspberrypi-0003", "raspberrypi-0004"];
    assert_eq!(lan.member_names(0), expected);

    // The member's name now differs from the host name. The user did not pass --name, so the board
    // must not warn that it ignores the flag.
    lan.restart(3);
    assert!(!lan.log(3).contains("--name"));
}
