//! Tests the founder of a cluster: it dies at each step and comes back, or is lost, or comes back
//! with another identity.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use std::{fs, thread};

use test_support::cluster::name;
use test_support::wait::{TIMEOUT, until};

use super::judge::{Book, is_one_cluster};
use super::moves::{move_to, tell_names};
use super::refused::how_it_ended;
use super::site::Site;

/// Kills the founder as soon as `is_there` holds. The others start meanwhile, and then the founder
/// comes back.
fn dies(is_there: impl Fn(&Site, &str) -> bool) {
    let Some(mut site) = Site::build(3) else { return };
    site.start_service();
    let url = site.new_token(3);
    site.serve(0, &["--discovery", &url]);
    while !is_there(&site, &url) {
        thread::sleep(Duration::from_millis(1));
    }
    site.boards[0].kill();
    [1, 2].into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    thread::sleep(Duration::from_millis(500));
    let put = site.client(1, Duration::from_millis(200), |client| client.put(b"early", b""));
    assert!(put.is_err(), "boards that wait for their founder have accepted a write");
    site.boards[0].spawn();
    is_one_cluster(&site, &site.all(), 3, &Book::new());
    assert!(
        [1, 2].iter().all(|place| !site.boards[*place].log().contains("is creating the cluster"))
    );
}

#[test]
fn the_founder_dies_after_it_has_registered() {
    dies(|site, url| site.registered(url) == 1);
}

#[test]
fn the_founder_dies_after_it_has_founded_the_cluster() {
    dies(|site, _| site.boards[0].log().contains("is creating the cluster"));
}

#[test]
fn the_founder_dies_while_it_waits_for_the_others() {
    dies(|site, _| {
        site.status(0).is_some_and(|status| status.leader == status.id && status.leader != 0)
    });
}

/// The founder keeps a file until the cluster is formed. After a power cut this file may still be
/// there. The founder must not form the cluster again, because it would wait for as many boards as
/// there were at first.
#[test]
fn the_founder_dies_after_it_has_admitted_all() {
    let Some(mut site) = Site::build(3) else { return };
    site.start_service();
    let url = site.new_token(3);
    site.all().into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, &Book::new());
    let founds = |place: &usize| site.boards[*place].log().contains("is creating the cluster");
    let founder = site.all().into_iter().find(founds).expect("one has founded it");
    let (other, third) = ((founder + 1) % 3, (founder + 2) % 3);
    let id = site.wait_for_status(third).id;
    let deadline = Instant::now() + TIMEOUT;
    // The command fails at first, because members that have only just connected do not count as
    // healthy, as in etcd.
    while let said = site.command(founder, &["member", "remove", &format!("{id:x}")])
        && said.status != 0
    {
        assert!(Instant::now() < deadline, "{said:?}");
        thread::sleep(Duration::from_millis(100));
    }
    site.boards[founder].kill();
    let (start, secret) = url.split_once('#').expect("a secret");
    let (_, token) = start.rsplit_once('/').expect("a token");
    let kept = site.boards[founder].data_dir().join("tls/formation.toml");
    assert!(!kept.exists(), "the file of a finished formation still exists");
    let text = format!("token = {token:?}\nsecret = {secret:?}\nsize = 3\n");
    fs::write(&kept, text).expect("room");
    site.boards[founder].spawn();
    // Autopilot leaves an even number of voters as it is until one of them is unreachable for a
    // long time.
    is_one_cluster(&site, &[founder, other], 2, &Book::new());
    until("the file of the finished formation is deleted", || !kept.exists());
}

fn is_registered(site: &Site, url: &str, boards: usize) {
    while site.registered(url) < boards {
        thread::sleep(Duration::from_millis(5));
    }
}

/// The founder's old address stays registered with the service, but its host name leads to the new
/// one.
#[test]
fn the_founder_gets_another_address() {
    let Some(mut site) = Site::build(3) else { return };
    tell_names(&site);
    site.start_service();
    let url = site.new_token(3);
    site.serve(0, &["--discovery", &url]);
    site.wait_for_log(0, "is creating the cluster");
    move_to(&mut site, 0, Ipv4Addr::new(10, 77, 0, 101));
    tell_names(&site);
    [1, 2].into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, &Book::new());
}

/// No board can know whether others had joined the lost founder, so none founds a second cluster
/// with this token. Each says what to do.
#[test]
fn the_founder_loses_its_disk() {
    let Some(mut site) = Site::build(3) else { return };
    site.start_service();
    let url = site.new_token(3);
    site.serve(0, &["--discovery", &url]);
    site.wait_for_log(0, "is creating the cluster");
    site.boards[0].kill();
    site.wipe(0);
    site.serve(1, &["--discovery", &url]);
    site.wait_for_log(1, "waiting for board n1");
    site.boards[0].spawn();
    site.wait_for_log(0, "this board's address and a different key");
    site.serve(2, &["--discovery", &url]);
    site.wait_for_log(2, "If its data is lost, run `solder discovery new`");
    for place in site.all() {
        assert!(site.boards[place].exit_status().is_none(), "{}", site.log_tails());
        let founded = site.boards[place].log().matches("is creating the cluster").count();
        assert_eq!(founded, usize::from(place == 0), "{}", site.log_tails());
    }
    let anew = site.new_token(3);
    for place in site.all() {
        site.boards[place].kill();
        site.serve(place, &["--discovery", &anew]);
    }
    is_one_cluster(&site, &site.all(), 3, &Book::new());
}

/// Two boards have joined, and wait for the third, which has registered and never comes. `None` if
/// this machine has no network namespaces.
fn without_the_third(boards: usize) -> Option<(Site, String)> {
    let mut site = Site::build(boards)?;
    site.start_service();
    let url = site.new_token(3);
    site.serve(0, &["--discovery", &url]);
    site.wait_for_log(0, "is creating the cluster");
    site.boards[0].kill();
    for place in [1, 2] {
        site.serve(place, &["--discovery", &url]);
        is_registered(&site, &url, place + 1);
    }
    site.boards[2].kill();
    site.boards[0].spawn();
    site.wait_for_log(1, "admitted by");
    site.wait_for_log(0, "waiting for 1 more of 3 boards");
    let put = site.client(0, Duration::from_millis(200), |client| client.put(b"early", b""));
    assert!(put.is_err(), "two of three boards have accepted a write");
    Some((site, url))
}

#[test]
fn another_board_replaces_an_absent_one() {
    let Some((mut site, url)) = without_the_third(4) else { return };
    site.serve(3, &["--discovery", &url]);
    is_one_cluster(&site, &[0, 1, 3], 3, &Book::new());
    // The third board can still join later.
    site.boards[2].spawn();
    is_one_cluster(&site, &site.all(), 3, &Book::new());
}

#[test]
fn an_invited_board_replaces_an_absent_one() {
    let Some((mut site, _)) = without_the_third(4) else { return };
    // An invitation can also be revoked before the cluster is formed.
    let spoilt = site.invite(0, &[]);
    let said = site.command(0, &["invite", "--revoke", &spoilt]);
    assert_eq!(said.status, 0, "{said:?}");
    let url = site.invite(0, &[]);
    site.serve(3, &["--discovery", &url]);
    is_one_cluster(&site, &[0, 1, 3], 3, &Book::new());
}

#[test]
fn a_user_reduces_the_size_of_the_cluster() {
    let Some((site, _)) = without_the_third(3) else { return };
    // Each of these commands tells the user what the cluster waits for.
    const WAITS: &str = "waiting for 1 more of 3 boards";
    for (command, status) in
        [(&["put", "early", "x"][..], 1), (&["endpoint", "health"], 1), (&["member", "list"], 0)]
    {
        let said = site.command(0, command);
        assert_eq!(said.status, status, "{command:?}: {said:?}");
        let is_told = said.output.contains(WAITS) || said.errors.contains(WAITS);
        assert!(is_told && !said.output.contains("successfully"), "{command:?}: {said:?}");
    }
    let said = site.command(1, &["cluster", "set", "--size", "2"]);
    assert_eq!(said.status, 0, "{said:?}");
    is_one_cluster(&site, &[0, 1], 1, &Book::new());
    let said = site.command(1, &["cluster", "set", "--size", "2"]);
    assert!(said.status != 0 && said.errors.contains("not waiting for boards"), "{said:?}");
}

/// Copies everything on one board's card to another's.
fn copy_card(site: &Site, from: usize, to: usize) {
    let (from, to) = (site.boards[from].data_dir(), site.boards[to].data_dir());
    let copied = std::process::Command::new("cp").arg("-a").args([&from, &to]).status();
    assert!(
        copied.is_ok_and(|status| status.success()),
        "{} was not copied to {}",
        from.display(),
        to.display()
    );
}

/// One board was switched on before its card was copied to the others, so all have the same key.
#[test]
fn a_copied_card_gets_a_key_of_its_own() {
    let Some(mut site) = Site::build(3) else { return };
    site.start_service();
    let url = site.new_token(3);
    site.kill_service();
    site.serve(0, &["--discovery", &url]);
    site.wait_for_log(0, "cannot reach the discovery service");
    site.boards[0].kill();
    [1, 2].into_iter().for_each(|place| copy_card(&site, 0, place));
    site.start_service();
    site.all().into_iter().for_each(|place| site.serve(place, &["--discovery", &url]));
    is_one_cluster(&site, &site.all(), 3, &Book::new());
    for place in site.all() {
        let is_another = site.boards[place].log().contains("was copied from another board");
        assert_eq!(is_another, place > 0, "{}", site.log_tails());
    }
    // If a member's card is put into another board, this board continues as the member. It logs a
    // warning that there may be two now.
    site.boards[2].kill();
    site.wipe(2);
    site.boards[1].kill();
    copy_card(&site, 1, 2);
    site.boards[2].spawn();
    site.wait_for_log(2, "this board has the data of a member that ran on another board");
    site.wait_until_serving(2);
}

/// The same for boards that nothing but their keys tells apart.
#[test]
fn a_copied_key_is_refused() {
    let Some(mut site) = Site::build(2) else { return };
    site.start_service();
    let url = site.new_token(2);
    site.kill_service();
    site.serve(0, &["--discovery", &url]);
    site.wait_for_log(0, "cannot reach the discovery service");
    site.boards[0].kill();
    std::fs::remove_file(site.boards[0].data_dir().join("tls/origin.toml"))
        .expect("it was written");
    copy_card(&site, 0, 1);
    site.start_service();
    site.serve(0, &["--discovery", &url]);
    is_registered(&site, &url, 1);
    site.serve(1, &["--discovery", &url]);
    let line = how_it_ended(&mut site, 1);
    assert!(line.contains("copy of that board's disk") && line.contains(&name(0)), "{line}");
    site.wipe(1);
    site.boards[1].spawn();
    is_one_cluster(&site, &site.all(), 1, &Book::new());
}
