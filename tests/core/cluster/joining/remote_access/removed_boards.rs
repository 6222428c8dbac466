//! Removing a board revokes the access token with which it reaches the other boards over HTTPS.
//! `member remove --stolen` also revokes the other secrets on its SD card.
//!
//! A token's URL has the form `https://HOSTS/access/NAME#SECRET.FINGERPRINT`, where the fingerprint
//! identifies the CA of the boards' HTTPS certificates.
//!
//! `start_cluster` starts three boards, `n1` to `n3`, on a simulated LAN, and returns the URL of
//! the token `laptop`. `LAPTOP` is a fourth machine, which runs no server.

use serde_json::json;
use test_support::{cluster, wait};

use super::{
    LAPTOP, assert_revoked, https_origin, login, run_for_stderr, start_cluster, try_login,
};
use crate::cluster::joining::fixture::{LanFixture, assert_golden};

/// Returns a token's URL with this board as its only host.
fn url_for_board(lan: &LanFixture, board: usize, access_url: &str) -> String {
    let (_, token) = access_url.trim().split_once("/access/").unwrap();
    format!("{}/access/{token}", https_origin(lan, board))
}

fn fingerprint(access_url: &str) -> &str {
    access_url.trim().rsplit_once('.').unwrap().1
}

/// Returns the URL of a board's own token, once the board has one.
fn own_access_url(lan: &LanFixture, board: usize) -> Option<String> {
    let response = lan.client(board).call("/v3/cluster/access/own", &json!({})).ok()?;
    response["url"].as_str().filter(|url| !url.is_empty()).map(str::to_owned)
}

#[test]
#[ignore = "needs root and curl"]
fn a_board_reaches_the_others_with_its_own_token_until_it_is_removed() {
    let (mut lan, _) = start_cluster();

    let statuses = lan.cli(1).wait_for("endpoint status --cluster", |out| out.lines().count() >= 3);
    assert!(statuses.lines().all(|line| line.starts_with("https://10.77.0.")), "{statuses}");
    // The boards' own tokens are not listed.
    assert_golden("access list", &lan.cli(1).ok("access list"));

    // The token survives a restart. The board loads its certificate in the background.
    lan.restart(2);
    lan.curl(LAPTOP).retry(format!("{}/livez", https_origin(&lan, 2)));
    assert_eq!(lan.cli(2).ok("endpoint health --cluster").lines().count(), 3);

    // Board 2 started last, so it is not the leader.
    assert_removal_revokes_own_token(&lan, 2);
    assert_stolen_flag_revokes_invitations(&lan, 1);
}

/// The laptop watches board 0 with the token of a board, which is then removed.
fn assert_removal_revokes_own_token(lan: &LanFixture, board: usize) {
    login(lan, &url_for_board(lan, 0, &own_access_url(lan, board).unwrap()));
    lan.cli(0).ok("put before 1");
    let command =
        format!("watch before --rev 1 --dial-timeout 1min --endpoints {}", https_origin(lan, 0));
    let watch = lan.cli(LAPTOP).spawn(command);
    watch.wait_for_stdout(|events| events.contains("before"));

    lan.cli(0).ok(format!("member remove {:x}", lan.id(board)));

    assert_revoked(&watch.wait());
}

/// A stolen board's config file has the invite URL with which it joined.
fn assert_stolen_flag_revokes_invitations(lan: &LanFixture, board: usize) {
    let id = lan.id(board);
    assert_ne!(lan.cli(0).ok("invite --list"), "");

    // A plain removal keeps the invitations.
    let notes = run_for_stderr(lan, 0, &format!("member remove {}", cluster::name(board)));
    assert_golden("remove", &notes);
    assert_ne!(lan.cli(0).ok("invite --list"), "");

    // `--stolen` still works after the removal, but needs the ID instead of the name.
    let notes = run_for_stderr(lan, 0, &format!("member remove {id:x} --stolen"));
    assert_golden("remove --stolen", &notes);
    assert_eq!(lan.cli(0).ok("invite --list"), "");
}

/// A voter's SD card has the CA key, so a thief could impersonate any board.
#[test]
#[ignore = "needs root"]
fn removing_a_stolen_voter_replaces_the_https_ca() {
    let (mut lan, url) = start_cluster();
    login(&lan, &url);
    let uses_new_ca = |lan: &LanFixture, board: usize| {
        own_access_url(lan, board).is_some_and(|own| fingerprint(&own) != fingerprint(&url))
    };

    assert_golden("remove --stolen", &run_for_stderr(&lan, 0, "member remove n3 --stolen"));

    // Both remaining boards get the new CA's key, so either of them may fail.
    for board in [0, 1] {
        wait::until("the board has the new CA and its key", || {
            uses_new_ca(&lan, board) && lan.tls_dir(board).join("https-ca.key").exists()
        });
    }

    // The old login still works, because it has pinned the boards' own keys. It also knows the
    // removed board, whose exit would cut a request short.
    lan.server_mut(2).wait_for_exit();
    lan.cli(LAPTOP).ok("put a 1");

    let new_url = lan.cli(1).ok("access new phone");
    assert_ne!(fingerprint(&new_url), fingerprint(&url));
    for board in [0, 1] {
        wait::until("the board has a certificate of the new CA", || {
            try_login(&lan, &url_for_board(&lan, board, &new_url)).is_success()
        });
    }

    // A board that joins later also uses the new CA.
    lan.kill(2);
    lan.wipe(2);
    let invite_url = lan.invite(0, &[]);
    lan.join(2, &invite_url);
    wait::until("the new board uses the new CA", || uses_new_ca(&lan, 2));
}

#[test]
#[ignore = "needs root"]
fn the_https_ca_is_replaced_while_a_board_is_offline() {
    let mut lan = LanFixture::with_boards(4);
    let invite_url = lan.start_first_board_and_invite(&["--voters=1"]);
    lan.join(1, &invite_url);
    lan.join(2, &invite_url);
    let old_url = lan.cli(0).ok("access new laptop");
    lan.kill(1);
    lan.kill(2);

    lan.cli(0).ok("member remove n3 --stolen");
    let new_url = lan.cli(0).ok("access new phone");

    assert_ne!(fingerprint(&new_url), fingerprint(&old_url));
    login(&lan, &url_for_board(&lan, 0, &new_url));

    lan.restart(1);
    wait::until("the board that was offline has a certificate of the new CA", || {
        try_login(&lan, &url_for_board(&lan, 1, &new_url)).is_success()
    });
}
