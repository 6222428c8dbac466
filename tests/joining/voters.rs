//! Tests how many boards vote, and when a board becomes a voter.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use test_support::cluster::{Status, unsigned};
use test_support::server::scaled;
use test_support::skip;
use test_support::wait::{TIMEOUT, until};

use super::invited::{first_board, listed_with};
use super::judge::{Book, is_one_cluster};
use super::losses::is_voter;
use super::site::Site;

/// How long a board has to be a learner before it becomes a voter.
const STEADY: Duration = Duration::from_secs(5);

/// The size of the test's values. A learner that keeps up may lack the last `UNDER_WAY` of them,
/// which are still being sent.
const LARGE: usize = 100_000;
const UNDER_WAY: i64 = 11;

fn voters(site: &Site, at: usize) -> Vec<Value> {
    site.members(at).into_iter().filter(is_voter).collect()
}

/// Checks again and again that no member's list has more than `most` voters.
fn stays(site: &Site, most: usize, time: Duration) {
    let until = Instant::now() + time;
    while Instant::now() < until {
        for place in site.all() {
            let voters = voters(site, place);
            assert!(voters.len() <= most, "{} of {most} vote: {voters:?}", voters.len());
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// With `--voters=3`, three of five boards vote, even after the time when all could have become
/// voters. The setting can be changed while the cluster serves.
#[test]
fn the_number_of_voters_is_limited() {
    let Some(mut site) = Site::build(5) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=3"], &mut book);
    (1..5).for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, &book);
    stays(&site, 3, scaled(STEADY) + Duration::from_secs(2));
    for (asked, vote) in [("4", 3), ("5", 5), ("2", 1)] {
        let said = site.command(0, &["cluster", "set", "--voters", asked]);
        assert_eq!(said.status, 0, "{said:?}");
        is_one_cluster(&site, &site.all(), vote, &book);
    }
}

/// Boards that found a cluster become voters at once, because no client uses it yet. A board that
/// joins later must first be present for a while: otherwise, each board that joins and leaves again
/// could cost the cluster its majority.
#[test]
fn a_later_board_becomes_a_voter_after_a_while() {
    let Some(mut site) = Site::build(5) else { return };
    site.start_service();
    let url = site.new_token(3);
    (0..3).for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &[0, 1, 2], 3, &Book::new());
    listed_with(&site, 0, "voter: one of 3");
    let began = Instant::now();
    [3, 4].into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 5, &Book::new());
    let took = began.elapsed();
    assert!(took >= scaled(STEADY), "they vote {took:?} after they were switched on");
}

/// A learner that has not caught up does not become a voter, however long it has been present, and
/// even if it has served before. A majority would have to wait for it.
#[test]
fn a_learner_that_lags_behind_does_not_become_a_voter() {
    let Some(mut site) = Site::build(3) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=1"], &mut book);
    [1, 2].into_iter().for_each(|place| site.join(place, &url));
    [1, 2].into_iter().for_each(|place| site.boards[place].kill());
    let mut revision = 0;
    for number in 0..30 {
        let value: Vec<u8> = (0..LARGE).map(|_| fastrand::u8(..)).collect();
        let key = format!("large/{number}");
        let put = site.client(0, TIMEOUT, |client| client.put(key.as_bytes(), &value));
        revision = put.expect("it serves");
    }
    if !site.net().limit_bandwidth(0, "4mbit") {
        skip::unsupported("the kernel has no tbf queueing discipline");
        return;
    }
    let said = site.command(0, &["cluster", "set", "--voters", "3"]);
    assert_eq!(said.status, 0, "{said:?}");
    [1, 2].into_iter().for_each(|place| site.boards[place].spawn());
    let began = Instant::now();
    loop {
        // The list of voters must be read before the revisions, because revisions only grow.
        let voting: Vec<u64> =
            voters(&site, 0).iter().map(|member| unsigned(&member["ID"])).collect();
        let there: Vec<Status> =
            site.all().into_iter().filter_map(|place| site.status(place)).collect();
        let (with_most, behind): (Vec<Status>, Vec<Status>) =
            there.into_iter().partition(|status| status.revision >= revision - UNDER_WAY);
        let is_early = behind.iter().any(|status| voting.contains(&status.id));
        assert!(
            !is_early,
            "{voting:x?} vote, {behind:?} are behind {revision}\n{}",
            site.log_tails()
        );
        if with_most.len() == 3 {
            break;
        }
        assert!(began.elapsed() < TIMEOUT, "they never catch up\n{}", site.log_tails());
        thread::sleep(Duration::from_millis(50));
    }
    let took = began.elapsed();
    assert!(
        took > scaled(STEADY),
        "{took:?} is too short to prove anything: the network was too fast"
    );
    site.net().heal_all();
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// Two boards that cannot reach each other do not vote together, and a third board can be the
/// partner of either.
#[test]
fn boards_that_cannot_reach_each_other_are_not_both_promoted() {
    let Some(mut site) = Site::build(6) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    [1, 2].into_iter().for_each(|place| site.join(place, &url));
    is_one_cluster(&site, &[0, 1, 2], 3, &book);
    site.net().cut_both(3, 4);
    [3, 4].into_iter().for_each(|place| site.join(place, &url));
    listed_with(
        &site,
        0,
        "learner: learners are promoted in pairs, and the two must reach each other",
    );
    is_one_cluster(&site, &[0, 1, 2, 3, 4], 3, &book);
    site.join(5, &url);
    is_one_cluster(&site, &site.all(), 5, &book);
    assert_eq!(learners(&site, &[3, 4]), 1, "{}", site.log_tails());
}

#[test]
fn a_voter_that_cannot_reach_another_voter_is_replaced() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=3", "--replace-after=5s"], &mut book);
    [1, 2].into_iter().for_each(|place| site.join(place, &url));
    is_one_cluster(&site, &[0, 1, 2], 3, &book);
    site.net().cut_both(1, 2);
    listed_with(
        &site,
        0,
        "voter: one of 3, until a learner that reaches every voter can replace it",
    );
    site.join(3, &url);
    until("the new board votes", || learners(&site, &[3]) == 0);
    is_one_cluster(&site, &site.all(), 3, &book);
    assert_eq!(learners(&site, &[1, 2]), 1, "{}", site.log_tails());
}

/// How many of these boards are learners.
fn learners(site: &Site, places: &[usize]) -> usize {
    places.iter().filter(|place| site.wait_for_status(**place).is_learner).count()
}
