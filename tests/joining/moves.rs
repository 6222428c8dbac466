//! Tests boards that get other addresses.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use test_support::cluster::{name, unsigned};
use test_support::skip::print_uncaptured;
use test_support::wait::{TIMEOUT, until, until_ok};

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::losses::id_of;
use super::seeds;
use super::site::Site;

/// A cluster of boards that can resolve each other's host names, with a URL that contains these
/// names.
fn by_names(boards: usize, book: &mut Book) -> Option<Site> {
    let mut site = Site::build(boards)?;
    tell_names(&site);
    let url = first_board(&mut site, &[], book);
    let names: Vec<String> =
        site.all().into_iter().map(|place| format!("{}:2380", name(place))).collect();
    let (_, rest) = url.split_once("/join/").expect("an invitation");
    let url = format!("https://{}/join/{rest}", names.join(","));
    site.boards[0].kill();
    site.all().into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, book);
    Some(site)
}

pub(crate) fn tell_names(site: &Site) {
    let mut hosts = String::new();
    for place in site.all() {
        writeln!(hosts, "{} {}", site.net().address(place, 0).ip(), name(place))
            .expect("a String takes it");
    }
    site.all().into_iter().for_each(|place| site.net().set_hosts_file(place, &hosts));
}

pub(crate) fn move_to(site: &mut Site, place: usize, address: Ipv4Addr) {
    site.net_mut().change_address(place, address);
    site.net().add_default_route(place);
}

/// Waits until the cluster accepts writes again, and every member knows the addresses of all.
pub(crate) fn settle(site: &Site, book: &Book, what: &str) {
    let began = Instant::now();
    let mut places = site.all().into_iter().cycle();
    until_ok(TIMEOUT, || {
        let place = places.next().expect("there are boards");
        site.client(place, Duration::from_millis(500), |client| client.put(b"moved", b""))
    });
    let written = began.elapsed();
    is_one_cluster(site, &site.all(), 3, book);
    print_uncaptured(&format!(
        "{what}: written after {written:?}, all is known after {:?}",
        began.elapsed()
    ));
}

/// A learner that has moved must connect to the others itself, because no member can find it at its
/// new address.
#[test]
fn members_move_one_after_the_other() {
    let mut book = Book::new();
    let Some(mut site) = by_names(4, &mut book) else { return };
    let leader = site.leader_among(&site.all());
    let is_learner = |place: &usize| {
        let status = site.wait_for_status(*place);
        let members = site.members_in_time(leader);
        let own = members
            .iter()
            .find(|member| unsigned(&member["ID"]) == status.id)
            .expect("it is a member");
        own["isLearner"] == serde_json::Value::Bool(true)
    };
    let (learners, voters): (Vec<usize>, Vec<usize>) =
        site.all_but(leader).into_iter().partition(is_learner);
    let moves = [
        (learners[0], 101, "a learner moves"),
        (voters[0], 102, "a voter moves"),
        (leader, 103, "the leader moves"),
    ];
    for (place, address, what) in moves {
        move_to(&mut site, place, Ipv4Addr::new(10, 77, 0, address));
        tell_names(&site);
        settle(&site, &book, what);
    }
    // After a restart, the members find each other at their current addresses.
    for board in &mut site.boards {
        board.kill();
        board.spawn();
    }
    settle(&site, &book, "all restarted");
}

/// All boards get new addresses, as from a new router. They find each other by name.
#[test]
fn all_members_move_at_once() {
    let mut book = Book::new();
    let Some(mut site) = by_names(3, &mut book) else { return };
    for place in site.all() {
        let last = u8::try_from(50 - place).expect("few boards");
        move_to(&mut site, place, Ipv4Addr::new(10, 78, 0, last));
    }
    tell_names(&site);
    settle(&site, &book, "all move at once");
}

/// The same while the boards are switched off.
#[test]
fn all_members_move_while_they_are_off() {
    let mut book = Book::new();
    let Some(mut site) = by_names(3, &mut book) else { return };
    site.boards.iter_mut().for_each(|board| board.kill());
    for place in site.all() {
        let last = u8::try_from(60 - place).expect("few boards");
        move_to(&mut site, place, Ipv4Addr::new(10, 79, 0, last));
    }
    tell_names(&site);
    site.boards.iter_mut().for_each(|board| board.spawn());
    settle(&site, &book, "all move while they are off");
}

/// The router was replaced, and `resolv.conf` names the old one. A look-up takes ten seconds.
#[test]
fn all_members_move_and_their_name_server_is_gone() {
    let mut book = Book::new();
    let Some(mut site) = by_names(3, &mut book) else { return };
    site.boards.iter_mut().for_each(|board| board.kill());
    for place in site.all() {
        let last = u8::try_from(70 - place).expect("few boards");
        move_to(&mut site, place, Ipv4Addr::new(10, 80, 0, last));
    }
    tell_names(&site);
    site.all().into_iter().for_each(|place| site.net().break_name_server(place));
    site.boards.iter_mut().for_each(|board| board.spawn());
    settle(&site, &book, "all move, and their name server is gone");
}

/// Some or all of the boards move several times, while they run or while they are off.
#[test]
fn random_members_move() {
    for seed in seeds("random_members_move", 1) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut book = Book::new();
        let Some(mut site) = by_names(4, &mut book) else { return };
        let mut network = 77;
        for step in 0..3 {
            let mut who = site.all();
            rng.shuffle(&mut who);
            who.truncate(rng.usize(1..=4));
            let off = rng.u8(..4) == 0;
            if off {
                who.iter().for_each(|place| site.boards[*place].kill());
            }
            // Another network would be out of reach for the boards that stay, so only all boards
            // together move to one.
            network += u8::from(who.len() == 4);
            for place in &who {
                let last = u8::try_from(20 + 10 * step + place).expect("few boards");
                move_to(&mut site, *place, Ipv4Addr::new(10, network, 0, last));
            }
            tell_names(&site);
            if off {
                who.iter().for_each(|place| site.boards[*place].spawn());
            }
            settle(
                &site,
                &book,
                &format!("{who:?} move{}", if off { " while they are off" } else { "" }),
            );
        }
    }
}

/// A URL that an operator has set for a member stays until the member moves.
#[test]
fn a_peer_url_set_by_an_operator_stays_until_the_member_moves() {
    let mut book = Book::new();
    let Some(mut site) = by_names(3, &mut book) else { return };
    let (id, url) = (id_of(&site, 1), format!("https://{}:2380", name(1)));
    let said = site.command(0, &["member", "update", &format!("{id:x}"), "--peer-urls", &url]);
    assert_eq!(said.status, 0, "{said:?}");
    let known = |site: &Site| -> Vec<String> {
        let members = site.members(1);
        let own = members.iter().find(|member| unsigned(&member["ID"]) == id);
        own.map_or_else(Vec::new, |own| {
            vec![own["peerURLs"][0].as_str().unwrap_or_default().to_owned()]
        })
    };
    let wait_for_url = |site: &Site, what: &str| {
        until(&format!("the peer URL is {what}"), || known(site) == [what]);
    };
    wait_for_url(&site, &url);
    // A board checks its own addresses every three seconds.
    let stays = Instant::now() + Duration::from_secs(8);
    while Instant::now() < stays {
        let known = known(&site);
        assert!(known.is_empty() || known == [url.as_str()], "{known:?}\n{}", site.log_tails());
        thread::sleep(Duration::from_millis(100));
    }
    move_to(&mut site, 1, Ipv4Addr::new(10, 77, 0, 101));
    tell_names(&site);
    settle(&site, &book, "one that was called by its name moves");
}
