//! An invitation is valid until it is revoked, used up or expired.
//!
//! An *invitation* is a secret that lets new boards join a cluster. `solder invite` prints it as a
//! URL, which a new board gets with `--discovery`. By default, it lasts 24 hours and admits any
//! number of boards. `--ttl=0` never expires, and `--uses` limits the number of boards.
//! `solder invite --list` shows uses as `1 of 2`.
//!
//! Each board is a real server on a simulated LAN. The number of voters stays odd, so two boards
//! have one voter.

use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{InviteUrl, LanFixture, Voters, assert_golden};

/// Returns the invitation's line in `solder invite --list`.
fn list_entry(lan: &LanFixture, url: &str) -> Option<String> {
    let id = InviteUrl::parse(url).id;
    let list = lan.cli(0).ok("invite --list");
    list.lines().find(|line| line.contains(&id)).map(str::to_owned)
}

#[test]
#[ignore = "needs root"]
fn rejects_revoked_and_expired_invitations() {
    let mut lan = LanFixture::with_boards(2);
    let revoked = lan.start_first_board_and_invite(&[]);

    let revoke = format!("invite --revoke {}", InviteUrl::parse(&revoked).id);
    lan.cli(0).ok(&revoke);
    assert_golden("revoked", &lan.expect_rejection_and_wipe(1, &["--discovery", &revoked]));
    assert_golden("revoked twice", &lan.cli(0).ok(&revoke));

    let expired = lan.invite(0, &["--ttl=1s"]);
    wait::until("the invitation expires", || list_entry(&lan, &expired).is_none());
    assert_golden("expired", &lan.expect_rejection_and_wipe(1, &["--discovery", &expired]));
}

#[test]
#[ignore = "needs root"]
fn a_used_up_invitation_works_only_for_the_board_that_used_it() {
    let mut lan = LanFixture::with_boards(3);
    lan.start_first_board(&[]);
    let url = lan.invite(0, &["--uses=1"]);
    lan.join(1, &url);

    assert_golden("used up", &lan.expect_rejection_and_wipe(2, &["--discovery", &url]));

    // Board 1 restarts with the same URL. It is already a member, so it needs no further use.
    lan.restart(1);
    lan.assert_one_healthy_cluster_of(&[0, 1], Voters(1));
}

/// Such an invitation is meant for an SD card image.
#[test]
#[ignore = "needs root"]
fn an_invitation_that_never_expires_comes_with_a_warning() {
    let mut lan = LanFixture::with_boards(3);
    lan.start_first_board(&[]);

    let output = lan.cli(0).run("invite --ttl=0");
    let url = output.stdout.trim();
    let InviteUrl { secret, .. } = InviteUrl::parse(url);
    assert_golden("stderr", &output.stderr.replace(&secret, "<secret>"));
    assert!(list_entry(&lan, url).is_some());

    lan.join(1, url);
    lan.join(2, url);
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn a_used_invitation_can_still_be_revoked() {
    let mut lan = LanFixture::with_boards(4);
    let for_a_day = lan.start_first_board_and_invite(&[]);
    let forever = lan.invite(0, &["--ttl=0"]);
    lan.join(1, &for_a_day);
    lan.join(2, &forever);
    assert_contains(&list_entry(&lan, &for_a_day).unwrap(), "24 h");
    assert_contains(&list_entry(&lan, &forever).unwrap(), "forever");

    for url in [for_a_day, forever] {
        lan.cli(0).ok(["invite", "--revoke", &InviteUrl::parse(&url).id]);

        assert_eq!(list_entry(&lan, &url), None);
        assert_golden("revoked", &lan.expect_rejection_and_wipe(3, &["--discovery", &url]));
    }
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));
}

#[test]
#[ignore = "needs root"]
fn a_rejected_board_does_not_use_the_invitation() {
    let mut lan = LanFixture::with_boards(4);
    lan.start_first_board_and_invite(&["--name=door", "--voters=1", "--max-learners=1"]);
    let url = lan.invite(0, &["--uses=2"]);
    lan.join(1, &url);
    assert_contains(&list_entry(&lan, &url).unwrap(), "1 of 2");

    // Board 1 takes the only place for a learner, and board 0 has the name `door`.
    for board in [2, 3] {
        let error = lan.expect_rejection_and_wipe(board, &["--discovery", &url]);
        assert_golden("too many learners", &error);
        let error = lan.expect_rejection_and_wipe(board, &["--discovery", &url, "--name=door"]);
        assert_golden("name taken", &error);
    }
    assert_contains(&list_entry(&lan, &url).unwrap(), "1 of 2");

    lan.cli(0).ok("cluster set --max-learners 2");
    lan.join(2, &url);
    assert_contains(&list_entry(&lan, &url).unwrap(), "2 of 2");
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(1));
}
