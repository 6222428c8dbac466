//! Limits and unique names hold even if many boards request admission at the same moment.
//!
//! An *invitation* is a secret that lets new boards join a cluster. `solder invite` prints it as a
//! URL, which a new board gets with `--discovery`. `--uses` limits how many boards it admits. A
//! board's default name is its host name, which gets a suffix if it is taken. A taken `--name` is
//! an error.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. The number of voters stays odd, so two boards have one voter.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use test_support::cluster::name;
use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{LanFixture, Voters, assert_golden};

/// Two of the tests pause the cluster for this long, so that join requests pile up. If a board is
/// slower, the test still passes, but causes less contention.
const PILE_UP_TIME: Duration = Duration::from_millis(700);

#[derive(Debug, Default)]
struct Outcome {
    admitted: Vec<usize>,
    /// The last log line of each board that has exited.
    errors: Vec<String>,
}

/// Waits until each board serves or has exited.
fn wait_for_outcome(lan: &mut LanFixture, boards: impl Iterator<Item = usize>) -> Outcome {
    let mut outcome = Outcome::default();
    for board in boards {
        wait::until(&format!("{} serves or exits", name(board)), || {
            lan.server_mut(board).exit_status().is_some() || lan.can_read(board)
        });
        if lan.server(board).is_running() {
            outcome.admitted.push(board);
        } else {
            outcome.errors.push(lan.log(board).lines().last().unwrap().to_owned());
        }
    }
    outcome
}

#[test]
#[ignore = "needs root"]
fn simultaneous_boards_get_different_names() {
    const DEFAULT_NAME_BOARDS: Range<usize> = 3..7;
    const EXPLICIT_NAME_BOARDS: Range<usize> = 7..9;
    let host_names = [["n1", "n2", "n3"].as_slice(), &["same"; 6]].concat();
    let mut lan = LanFixture::with_host_names(&host_names);
    let url = lan.start_first_board_and_invite(&["--voters=3"]);
    lan.join(1, &url);
    lan.join(2, &url);
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));
    let urls = [0, 1, 2].map(|voter| lan.invite(voter, &[]));

    // Six boards contact all three voters while the cluster cannot commit anything. Four use their
    // host name, and two insist on the same explicit name.
    let leader = lan.leader();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for follower in followers {
        lan.pause(follower);
    }
    for board in DEFAULT_NAME_BOARDS {
        lan.spawn_with(board, &["--discovery", &urls[board % 3]]);
    }
    for board in EXPLICIT_NAME_BOARDS {
        lan.spawn_with(board, &["--discovery", &urls[board % 3], "--name=chosen"]);
    }
    thread::sleep(PILE_UP_TIME);
    for follower in followers {
        lan.resume(follower);
    }

    for board in DEFAULT_NAME_BOARDS {
        lan.wait_until_serving(board);
    }
    let outcome = wait_for_outcome(&mut lan, EXPLICIT_NAME_BOARDS);
    assert_eq!(outcome.admitted.len(), 1, "{outcome:?}");
    assert_golden("name taken", &outcome.errors[0]);

    // This also checks that all names differ.
    lan.assert_one_healthy_cluster_of(&[0, 1, 2, 3, 4, 5, 6, outcome.admitted[0]], Voters(3));
    let names = lan.member_names(0);
    assert!(names.contains(&"same".into()) && names.contains(&"chosen".into()), "{names:?}");
}

#[test]
#[ignore = "needs root"]
fn simultaneous_boards_do_not_exceed_the_learner_limit() {
    let mut lan = LanFixture::with_boards(5);
    lan.start_first_board_and_invite(&["--voters=1", "--max-learners=2"]);
    let url = lan.invite(0, &["--uses=4"]);

    lan.pause(0);
    lan.spawn_joining(1..5, &url);
    thread::sleep(PILE_UP_TIME);
    lan.resume(0);

    let outcome = wait_for_outcome(&mut lan, 1..5);
    assert_eq!(outcome.admitted.len(), 2, "{outcome:?}");
    for error in &outcome.errors {
        assert_contains(error, "--max-learners");
    }
    // The rejected boards have not used the invitation.
    assert_contains(&lan.cli(0).ok("invite --list"), "2 of 4");
    lan.assert_one_healthy_cluster_of(&[0, outcome.admitted[0], outcome.admitted[1]], Voters(1));
}

#[test]
#[ignore = "needs root"]
fn an_invitation_with_two_uses_admits_two_of_five_boards() {
    let mut lan = LanFixture::with_boards(6);
    lan.start_first_board_and_invite(&[]);
    let url = lan.invite(0, &["--uses=2"]);

    lan.spawn_joining(1..6, &url);

    let outcome = wait_for_outcome(&mut lan, 1..6);
    assert_eq!(outcome.admitted.len(), 2, "{outcome:?}");
    for error in &outcome.errors {
        assert_golden("used up", error);
    }
    lan.assert_one_healthy_cluster_of(&[0, outcome.admitted[0], outcome.admitted[1]], Voters(3));
}
