//! Tests that boards renew their keys: while clients write, killed at each step, and while others
//! are away.

use std::fs;
use std::path::Path;
use std::time::Duration;

use test_support::cluster::name;
use test_support::skip::print_uncaptured;
use test_support::wait::until;

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::site::Site;
use super::writer::{FOR_ALL, meanwhile};

const DIE_AT: &str = "SOLDER_TEST_DIE_AT";

/// Far less than a client waits for an answer. That no election interrupts the writes is checked by
/// the leader, which stays.
const PAUSE_MAX: Duration = Duration::from_secs(3);

fn three(flags: &[&str], book: &mut Book) -> Option<Site> {
    let mut site = Site::build(3)?;
    let url = first_board(&mut site, flags, book);
    for place in [1, 2] {
        let all = [&["--discovery", &url], flags].concat();
        site.serve(place, &all);
    }
    is_one_cluster(&site, &site.all(), 3, book);
    Some(site)
}

/// The file with the board's current key.
fn key(site: &Site, place: usize) -> Vec<u8> {
    fs::read(site.boards[place].data_dir().join("tls/member.key")).expect("a board has a key")
}

/// Renews the board's key, and gives the output of the command.
fn renew(site: &Site, place: usize) -> String {
    let before = key(site, place);
    let said = site.command(place, &["member", "renew-key"]);
    assert_eq!(said.status, 0, "{said:?}\n{}", site.log_tails());
    assert_ne!(key(site, place), before, "the key was not renewed");
    said.output.trim().to_owned()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("room");
    for file in fs::read_dir(from).expect("a folder") {
        let file = file.expect("a file");
        fs::copy(file.path(), to.join(file.file_name())).expect("room");
    }
}

fn restart(site: &mut Site, place: usize) {
    site.boards[place].kill();
    site.boards[place].spawn();
    site.wait_until_serving(place);
}

#[test]
fn keys_are_renewed_while_clients_write() {
    let mut book = Book::new();
    let Some(mut site) = three(&[FOR_ALL], &mut book) else { return };
    let stolen = site.boards[1].data_dir().with_file_name("stolen");
    copy(&site.boards[1].data_dir().join("tls"), &stolen);
    let all = site.all();
    let (written, pause) = meanwhile(&mut site, &all, |site| {
        // Each board renews its key once, including the leader, and then the leader renews it once
        // more.
        let leader = site.leader_among(&site.all());
        for place in [0, 1, 2, leader] {
            let status = site.wait_for_status(place);
            let said = renew(site, place);
            let (id, told) = (format!("{:x}", status.id), "has a new key: SHA-256 ");
            assert!(said.contains(&id) && said.contains(told), "{said}");
            let digits = said.rsplit(' ').next().unwrap_or_default();
            assert_eq!(digits.len(), 64, "{said}");
            site.wait_for_log(place, &format!("old key revoked: new SHA-256 {digits}"));
        }
        assert_eq!(site.leader_among(&site.all()), leader, "the renewal has changed the leader");
    });
    print_uncaptured(&format!("{} writes, none for {pause:?}", written.len()));
    assert!(
        pause.is_within(PAUSE_MAX),
        "no write was accepted for {pause:?}\n{}",
        site.log_tails()
    );
    book.extend(written);
    is_one_cluster(&site, &site.all(), 3, &book);
    for place in site.all() {
        restart(&mut site, place);
    }
    is_one_cluster(&site, &site.all(), 3, &book);
    // No member accepts a stolen old key, not even from the board that it belonged to.
    site.boards[1].kill();
    let tls = site.boards[1].data_dir().join("tls");
    let good = tls.with_file_name("good");
    fs::rename(&tls, &good).expect("room");
    copy(&stolen, &tls);
    site.boards[1].spawn();
    let refused = "neither that member's key";
    site.wait_for_log(1, refused);
    assert!(!site.can_read(1));
    site.boards[1].kill();
    fs::remove_dir_all(&tls).expect("it is there");
    fs::rename(&good, &tls).expect("room");
    site.boards[1].spawn();
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// The board dies at this step of its renewal. After a restart, it must continue without help.
fn dies_at(site: &mut Site, place: usize, step: &str, is_renewed: bool) {
    site.boards[place].set_env(DIE_AT, step);
    restart(site, place);
    let before = key(site, place);
    let said = site.command(place, &["member", "renew-key"]);
    assert_ne!(said.status, 0, "{step}: {said:?}");
    until(&format!("{} exits at {step}", name(place)), || {
        site.boards[place].exit_status().is_some()
    });
    site.boards[place].set_env(DIE_AT, "");
    site.boards[place].spawn();
    site.wait_until_serving(place);
    assert_eq!(key(site, place) != before, is_renewed, "{step}");
    let tls = site.boards[place].data_dir().join("tls");
    assert!(!tls.join("next.key").exists() && !tls.join("next.crt").exists(), "{step}");
}

#[test]
fn a_renewal_survives_a_crash_at_each_step() {
    let mut book = Book::new();
    let Some(mut site) = three(&[], &mut book) else { return };
    // The log also has the renewals of earlier steps.
    let renewals = |site: &Site, place: usize| site.log(place).matches("old key revoked").count();
    for (number, step) in ["made", "certified", "half", "kept", "told"].into_iter().enumerate() {
        let others = site.all_but(site.leader_among(&site.all()));
        // Any board may be the one that dies. At the steps in the middle, the leader is one of
        // them, too.
        let who = match step {
            "half" | "kept" => vec![site.leader_among(&site.all()), others[0]],
            _ => vec![others[number % 2]],
        };
        for place in who {
            let is_renewed = !matches!(step, "made" | "certified");
            let before = renewals(&site, place);
            dies_at(&mut site, place, &format!("renewal: {step}"), is_renewed);
            if is_renewed {
                // The board completes the renewal without help. All others must know its new key
                // even after a restart, when they have only their stored list of members.
                until("the board completes the renewal", || renewals(&site, place) > before);
                site.all_but(place).into_iter().for_each(|other| restart(&mut site, other));
            }
            is_one_cluster(&site, &site.all(), 3, &book);
            renew(&site, place);
        }
    }
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// A board that was away has an outdated key of the leader in its list. Only the leader can send it
/// the newer list.
#[test]
fn a_board_that_was_away_learns_the_newest_keys() {
    let mut book = Book::new();
    let Some(mut site) = three(&[], &mut book) else { return };
    let leader = site.leader_among(&site.all());
    let others = site.all_but(leader);
    let (away, other) = (others[0], others[1]);
    site.boards[away].kill();
    renew(&site, leader);
    renew(&site, leader);
    renew(&site, other);
    assert_eq!(site.leader_among(&[leader, other]), leader);
    site.boards[away].spawn();
    site.wait_until_serving(away);
    assert_eq!(site.leader_among(&site.all()), leader, "the renewal has changed the leader");
    is_one_cluster(&site, &site.all(), 3, &book);
    // A board may also renew its key while it cannot tell any other board about it.
    site.boards[other].set_env(DIE_AT, "renewal: kept");
    restart(&mut site, other);
    let said = site.command(other, &["member", "renew-key"]);
    assert_ne!(said.status, 0, "{said:?}");
    site.boards[other].kill();
    site.boards[other].set_env(DIE_AT, "");
    [leader, away].into_iter().for_each(|place| restart(&mut site, place));
    site.boards[leader].kill();
    // Now two boards run, and one of them has never heard of the other's new key. They must form a
    // majority all the same.
    site.boards[other].spawn();
    site.wait_until_serving(other);
    site.wait_for_log(other, "old key revoked");
    site.boards[leader].spawn();
    is_one_cluster(&site, &site.all(), 3, &book);
}

#[test]
fn a_lone_board_and_a_learner_renew_their_keys() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    site.serve(0, &[]);
    site.wait_until_serving(0);
    let said = site.command(0, &["member", "renew-key"]);
    assert!(said.status != 0 && said.errors.contains("member has no key to renew"), "{said:?}");
    site.boards[0].kill();
    let url = first_board(&mut site, &[], &mut book);
    renew(&site, 0);
    restart(&mut site, 0);
    site.join(1, &url);
    is_one_cluster(&site, &site.all(), 1, &book);
    assert!(!site.boards[1].data_dir().join("tls/ca.key").exists(), "a learner");
    renew(&site, 1);
    renew(&site, 0);
    // From another board, without any access.
    let before = key(&site, 1);
    let said = site.command(0, &["member", "renew-key", &name(1)]);
    let id = format!("{:x}", site.id(1));
    assert!(said.output.contains(&id), "{said:?}");
    assert!(said.status == 0 && key(&site, 1) != before, "{said:?}\n{}", site.log_tails());
    is_one_cluster(&site, &site.all(), 1, &book);
    site.all().into_iter().for_each(|place| restart(&mut site, place));
    is_one_cluster(&site, &site.all(), 1, &book);
    // No voter is there that could sign a certificate for the learner's new key, so nothing
    // changes.
    site.boards[0].kill();
    let before = key(&site, 1);
    let said = site.command(1, &["member", "renew-key"]);
    assert!(said.status != 0 && key(&site, 1) == before, "{said:?}");
    site.boards[0].spawn();
    is_one_cluster(&site, &site.all(), 1, &book);
}
