//! Tests the way for a single user: `solder serve` on the first board, `solder invite` there, and
//! the URL on all others.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use test_support::cluster::{name, unsigned};
use test_support::wait::{TIMEOUT, until, until_ok};

use super::judge::{Book, is_one_cluster, voters_of};
use super::losses::is_voter;
use super::site::Site;
use super::together::VOTERS_MAX;

/// Starts the first board alone, and writes a key that must not get lost later.
pub(crate) fn alone(site: &mut Site, flags: &[&str], book: &mut Book) {
    site.serve(0, flags);
    site.wait_until_serving(0);
    let said = site.command(0, &["put", "book/alone", "1"]);
    assert_eq!(said.status, 0, "{said:?}");
    book.insert("book/alone".to_owned(), "1".to_owned());
}

/// The same, and then the board creates an invitation without a restart. Gives the URL.
pub(crate) fn first_board(site: &mut Site, flags: &[&str], book: &mut Book) -> String {
    alone(site, flags, book);
    site.invite(0, &[])
}

/// Commands find the server of their board, whichever address it listens on. A board that serves
/// clients only on its loopback address is asked over the peer connection.
#[test]
fn commands_find_a_board_that_does_not_serve_loopback() {
    let Some(mut site) = Site::build(2) else { return };
    let address = site.net().address(0, 2379);
    site.serve(0, &["--name=kitchen", &format!("--listen-client-urls=http://{address}")]);
    until("a command finds the board", || site.command(0, &["put", "a", "1"]).status == 0);
    let url = site.invite(0, &[]);
    site.serve(1, &["--name=shed", "--discovery", &url]);
    site.wait_until_serving(1);
    let health = site.command(0, &["endpoint", "health", "--cluster"]);
    assert_eq!((health.status, health.output.lines().count()), (0, 2), "{health:?}");
    assert!(health.output.starts_with(&format!("http://{address} is healthy")), "{health:?}");
    assert!(health.output.contains("\nshed is healthy"), "{health:?}");
    site.boards[1].kill();
    let removed = site.command(0, &["member", "remove", "shed"]);
    assert_eq!(removed.status, 0, "{removed:?}");
}

fn boards_come(boards: usize, together: bool) {
    let Some(mut site) = Site::build(boards) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    let host = site.net().address(0, 2380);
    assert!(
        url.starts_with(&format!("https://{host}/join/")),
        "{url} is not how others reach {host}"
    );
    for place in 1..boards {
        site.serve(place, &["--discovery", &url]);
        if !together {
            site.wait_until_serving(place);
        }
    }
    is_one_cluster(&site, &site.all(), voters_of(boards, VOTERS_MAX), &book);
    assert_keys_are_where_they_belong(&site);
    // Every boot uses the same command line. A board with data uses the URL only to find members
    // again, and the first board never had one.
    for board in &mut site.boards {
        board.kill();
        board.spawn();
    }
    is_one_cluster(&site, &site.all(), voters_of(boards, VOTERS_MAX), &book);
    // Any member can invite, voter or learner.
    for place in site.all() {
        let url = site.invite(place, &["--ttl=1h"]);
        let host = site.net().address(place, 2380);
        assert!(
            url.starts_with(&format!("https://{host}")),
            "{url} begins elsewhere than at {host}"
        );
    }
    let why = match boards {
        2 => "learner: with 2 voters",
        3 => "voter: one of 3",
        _ => "learner: the cluster has its maximum of 5 voters",
    };
    let listed = listed_with(&site, boards - 1, why);
    assert!(site.all().iter().all(|place| listed.contains(&name(*place))), "{listed}");
    assert!(!listed.contains("127.0.0.1:2380"), "{listed}");
    // The first board has a date and a reason, too, although no command has made it a voter.
    let is_dated = |line: &str| line.contains("Z, voter: ") || line.contains("Z, learner: ");
    assert!(listed.lines().all(is_dated), "not all say since when: {listed}");
}

/// Only voters have the CA's key, and no file with a key is readable for other users.
fn assert_keys_are_where_they_belong(site: &Site) {
    for place in site.all() {
        let id = site.wait_for_status(place).id;
        let members = site.members_in_time(place);
        let votes = members.iter().any(|member| unsigned(&member["ID"]) == id && is_voter(member));
        let folder = site.boards[place].data_dir().join("tls");
        until("every voter has the CA key", || !votes || folder.join("ca.key").exists());
        for entry in fs::read_dir(&folder).expect("it has keys") {
            let entry = entry.expect("it can be read");
            let mode = entry.metadata().expect("it is there").permissions().mode();
            assert_eq!(mode & 0o077, 0, "other users can access {:?}: mode {mode:o}", entry.path());
            assert!(
                votes || entry.file_name() != "ca.key",
                "{} does not vote, but has the CA key",
                name(place)
            );
        }
    }
}

/// Waits until the list of members contains this reason for a member's role. Autopilot gives
/// reasons only after it has watched for a while.
pub(crate) fn listed_with(site: &Site, place: usize, why: &str) -> String {
    until_ok(TIMEOUT, || {
        let said = site.command(place, &["member", "list"]);
        if said.output.contains(why) {
            Ok(said.output)
        } else {
            Err(format!("{said:?} lacks {why:?}"))
        }
    })
}

#[test]
fn two_boards_join_one_after_the_other() {
    boards_come(2, false);
}

#[test]
fn three_boards_join_at_once() {
    boards_come(3, true);
}

#[test]
fn six_boards_join_at_once() {
    boards_come(6, true);
}
