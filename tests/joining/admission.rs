//! Tests admission when several boards ask at the same moment, and which members can admit boards
//! after others are lost.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::Signal;
use test_support::cluster::name;
use test_support::wait::{TIMEOUT, until};

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::losses::is_voter;
use super::refused::how_it_ended;
use super::site::Site;

/// Waits for each of these boards, and gives those that serve, and the last log lines of those that
/// have ended.
fn what_became(site: &mut Site, who: &[usize]) -> (Vec<usize>, Vec<String>) {
    let (mut serve, mut words) = (Vec::new(), Vec::new());
    for place in who {
        until(&format!("{} serves or exits", name(*place)), || {
            site.boards[*place].exit_status().is_some() || site.can_read(*place)
        });
        if site.boards[*place].is_running() {
            serve.push(*place);
        } else {
            words.push(site.boards[*place].log().lines().last().unwrap_or_default().to_owned());
        }
    }
    (serve, words)
}

/// How long the boards ask before any of them can be admitted.
const CROWDED: Duration = Duration::from_millis(700);

/// The boards 3 to 8 are copies of one image. All of them ask while the cluster cannot commit
/// anything, and are admitted together.
#[test]
fn boards_that_ask_at_once_get_different_names() {
    let host = |place| if place < 3 { name(place) } else { "same".to_owned() };
    let Some(mut site) = Site::with_hosts(9, host) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=3"], &mut book);
    (1..3).for_each(|place| site.join(place, &url));
    is_one_cluster(&site, &[0, 1, 2], 3, &book);
    // Boards ask each of the three members.
    let urls = [0, 1, 2].map(|place| site.invite(place, &[]));
    let leader = site.leader_among(&[0, 1, 2]);
    let others: Vec<usize> = (0..3).filter(|place| *place != leader).collect();
    others.iter().for_each(|place| site.boards[*place].signal(Signal::STOP));
    for place in 3..7 {
        site.serve(place, &["--discovery", &urls[place % 3]]);
    }
    for place in 7..9 {
        site.serve(place, &["--discovery", &urls[place % 3], "--name=chosen"]);
    }
    thread::sleep(CROWDED);
    others.iter().for_each(|place| site.boards[*place].signal(Signal::CONT));
    (3..7).for_each(|place| site.wait_until_serving(place));
    let (chosen, refused) = what_became(&mut site, &[7, 8]);
    assert_eq!(chosen.len(), 1, "{refused:?}\n{}", site.log_tails());
    assert!(refused[0].contains("\"chosen\" already"), "{refused:?}");
    is_one_cluster(&site, &[0, 1, 2, 3, 4, 5, 6, chosen[0]], 3, &book);
    let members = site.members_in_time(0);
    let names: BTreeSet<&str> =
        members.iter().filter_map(|member| member["name"].as_str()).collect();
    assert!(members.len() == 8 && names.len() == 8, "{members:?}");
    assert!(["same", "chosen"].iter().all(|name| names.contains(name)), "{names:?}");
}

/// Three boards have copies of one image, and network cards with the same address. They found a
/// cluster together, and none of them is taken for another one that has lost its data.
#[test]
fn identical_boards_found_a_cluster_together() {
    let Some(mut site) = Site::with_hosts(3, |_| "same".to_owned()) else { return };
    site.all()
        .iter()
        .for_each(|place| site.net().add_interface_with_mac(*place, "00:11:22:33:44:55"));
    site.start_service();
    let url = site.new_token(3);
    site.all().iter().for_each(|place| site.serve(*place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, &Book::new());
    let members = site.members_in_time(0);
    let names: BTreeSet<&str> =
        members.iter().filter_map(|member| member["name"].as_str()).collect();
    assert!(members.len() == 3 && names.len() == 3, "{members:?}");
}

/// A board that is refused because the limit is reached does not use up the invitation.
#[test]
fn learners_beyond_the_limit_are_refused() {
    let Some(mut site) = Site::build(5) else { return };
    let mut book = Book::new();
    first_board(&mut site, &["--voters=1", "--max-learners=2"], &mut book);
    let url = site.invite(0, &["--uses=4"]);
    site.boards[0].signal(Signal::STOP);
    (1..5).for_each(|place| site.serve(place, &["--discovery", &url]));
    thread::sleep(CROWDED);
    site.boards[0].signal(Signal::CONT);
    let (mut serve, refused) = what_became(&mut site, &[1, 2, 3, 4]);
    assert_eq!((serve.len(), refused.len()), (2, 2), "{refused:?}\n{}", site.log_tails());
    assert!(refused.iter().all(|line| line.contains("--max-learners limit")), "{refused:?}");
    let said = site.command(0, &["invite", "--list"]);
    assert!(said.output.contains("2 of 4"), "{said:?}");
    serve.insert(0, 0);
    is_one_cluster(&site, &serve, 1, &book);
}

/// A member receives the CA's key before it becomes a voter. So boards can still join if the first
/// board is lost just after others have become voters.
#[test]
fn voters_have_the_ca_key_from_the_start() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=3"], &mut book);
    (1..3).for_each(|place| site.serve(place, &["--discovery", &url]));
    let place_of = |member: &serde_json::Value| {
        (0..4).find(|place| member["name"] == name(*place).as_str()).expect("it has a name")
    };
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let voters: Vec<usize> =
            site.members(0).iter().filter(|one| is_voter(one)).map(place_of).collect();
        for place in &voters {
            let key = site.boards[*place].data_dir().join("tls/ca.key");
            assert!(
                key.exists(),
                "{} votes, but has no CA key to admit boards\n{}",
                name(*place),
                site.log_tails()
            );
        }
        // The first board shows a change before the others have it.
        let knows =
            |place: usize| site.members(place).iter().filter(|one| is_voter(one)).count() == 3;
        if voters.len() == 3 && (1..3).all(knows) {
            break;
        }
        assert!(Instant::now() < deadline, "{voters:?} vote\n{}", site.log_tails());
    }
    site.boards[0].kill();
    site.wait_until_serving(1);
    let url = site.invite(1, &[]);
    site.join(3, &url);
    let told = ["n2", "n3"].map(|name| name.to_owned());
    let members = site.members_in_time(3);
    assert!(
        told.iter().all(|name| members.iter().any(|one| one["name"] == name.as_str())),
        "{members:?}"
    );
}

/// In a cluster of two boards, only the first is a voter and has the CA's key. If it is lost, the
/// other founds a new cluster with a new CA.
#[test]
fn a_forced_new_cluster_without_the_ca_key_gets_a_new_ca() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let old = first_board(&mut site, &[], &mut book);
    site.join(1, &old);
    is_one_cluster(&site, &[0, 1], 1, &book);
    // A member without a key is refused, because any board could claim its id.
    let said = site.command(0, &["member", "add", "x", "--peer-urls=https://10.77.0.9:2380"]);
    assert!(said.status != 0 && said.errors.contains("solder invite"), "{said:?}");
    assert_eq!(site.members_in_time(0).len(), 2);
    let was = site.wait_for_status(1).cluster;
    site.boards[0].kill();
    // A learner can apply entries before it has written them. A clean stop saves them.
    site.stop(1);
    site.serve(1, &["--force-new-cluster"]);
    site.wait_until_serving(1);
    site.wait_for_log(1, "creating a new CA");
    assert_ne!(site.wait_for_status(1).cluster, was);
    let url = site.invite(1, &[]);
    site.join(2, &url);
    // A URL that the old cluster has printed is of no use in the new one.
    let elsewhere = old.replace(
        &site.net().address(0, 2380).to_string(),
        &site.net().address(1, 2380).to_string(),
    );
    site.serve(3, &["--discovery", &elsewhere]);
    let line = how_it_ended(&mut site, 3);
    assert!(line.contains("does not belong to the URL's cluster"), "{line}");
    site.wipe(3);
    is_one_cluster(&site, &[1, 2], 1, &book);
    // A restart makes no difference.
    site.boards[1].kill();
    site.serve(1, &[]);
    site.join(3, &url);
    is_one_cluster(&site, &[1, 2, 3], 3, &book);
    // The old cluster's invitations are unknown in the new one, even if the CA is the same.
    for place in [1, 2, 3] {
        site.boards[place].kill();
    }
    site.serve(2, &["--force-new-cluster"]);
    site.wait_until_serving(2);
    let again = url.replace(
        &site.net().address(1, 2380).to_string(),
        &site.net().address(2, 2380).to_string(),
    );
    site.wipe(0);
    site.serve(0, &["--discovery", &again]);
    let line = how_it_ended(&mut site, 0);
    assert!(line.contains("has no valid token"), "{line}");
    site.wipe(0);
    let url = site.invite(2, &[]);
    site.join(0, &url);
    is_one_cluster(&site, &[0, 2], 1, &book);
    // A member without the CA's key, in a cluster where no voter has it, cannot invite.
    site.boards[2].kill();
    fs::remove_file(site.boards[2].data_dir().join("tls/ca.key")).expect("it votes");
    site.serve(2, &[]);
    site.wait_until_serving(2);
    for place in [0, 2] {
        let said = site.command(place, &["invite"]);
        assert!(
            said.status != 0 && said.errors.contains("no reachable voter has the CA key"),
            "{said:?}"
        );
        assert_eq!(said.errors.lines().count(), 1, "{said:?}");
    }
}
