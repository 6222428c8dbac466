//! Tests URLs that do not admit a board, or not yet. One log line says what is wrong and what to
//! do.

use std::thread;
use std::time::{Duration, Instant};

use test_support::cluster::name;
use test_support::wait::{TIMEOUT, until};

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::site::Site;

/// Waits until the board has ended, and gives its last log line.
pub(crate) fn how_it_ended(site: &mut Site, place: usize) -> String {
    let deadline = Instant::now() + TIMEOUT;
    let status = loop {
        if let Some(status) = site.boards[place].exit_status() {
            break status;
        }
        assert!(
            Instant::now() < deadline,
            "{} goes on\n{}",
            name(place),
            site.boards[place].log_tail()
        );
        thread::sleep(Duration::from_millis(20));
    };
    let text = site.boards[place].log();
    assert_eq!(status.code(), Some(1), "{status}: {text}");
    text.lines().last().unwrap_or_default().to_owned()
}

/// Starts a board without data with these flags. It must end with a line that has all these words.
/// Its disk is cleared afterwards.
pub(crate) fn is_refused(site: &mut Site, place: usize, flags: &[&str], words: &[&str]) {
    site.serve(place, flags);
    let line = how_it_ended(site, place);
    assert!(
        words.iter().all(|word| line.contains(word)),
        "{flags:?}: {line:?} lacks some of {words:?}"
    );
    assert!(!line.contains('\t') && line.len() < 600, "{line:?} is long");
    site.wipe(place);
}

/// Changes the last digit of this part of a URL.
fn spoilt(url: &str, end_of: &str) -> String {
    let (path, fragment) = url.split_once('#').expect("a secret");
    let (secret, pin) = fragment.split_once('.').unwrap_or((fragment, ""));
    let spoil = |text: &str| {
        let (head, last) = text.split_at(text.len() - 1);
        format!("{head}{}", if last == "0" { "1" } else { "0" })
    };
    match end_of {
        "id" => format!("{}#{fragment}", spoil(path)),
        "secret" => format!("{path}#{}.{pin}", spoil(secret)),
        _ => format!("{path}#{secret}.{}", spoil(pin)),
    }
}

pub(crate) fn id_in(url: &str) -> &str {
    url.split("/join/").nth(1).and_then(|rest| rest.split('#').next()).expect("an invitation")
}

#[test]
fn a_wrong_url_is_refused_with_a_reason() {
    let Some(mut site) = Site::build(3) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    let new = "solder invite";
    for (end_of, words) in [
        ("id", ["has no valid token", new]),
        ("secret", ["secret does not match", "Copy the whole URL"]),
        ("pin", ["does not belong to the URL's cluster", new]),
    ] {
        is_refused(&mut site, 1, &["--discovery", &spoilt(&url, end_of)], &words);
    }
    // A mixed URL: the host is right, but the token and the pin are those of another cluster.
    // With mDNS, the new board would find and join that cluster.
    site.serve(2, &["--no-mdns"]);
    site.wait_until_serving(2);
    let theirs = site.invite(2, &[]);
    let (host, _) = url.split_once("/join/").expect("an invitation");
    let (_, rest) = theirs.split_once("/join/").expect("an invitation");
    let mixed = format!("{host}/join/{rest}");
    is_refused(
        &mut site,
        1,
        &["--discovery", &mixed],
        &["does not belong to the URL's cluster", new],
    );
    // Texts that are no valid URL.
    for (bad, word) in [
        ("https://10.77.0.1:2380/join/12", "--discovery"),
        ("10.77.0.1:2379", "--discovery"),
        ("http://10.77.0.1:2379/xyz", "32 hexadecimal digits"),
    ] {
        site.serve(1, &["--discovery", bad]);
        let line = how_it_ended(&mut site, 1);
        assert!(line.contains(word), "{bad}: {line}");
    }
    // The failed attempts have no effect on a later one with the right URL.
    site.join(1, &url);
    is_one_cluster(&site, &[0, 1], 1, &book);
}

#[test]
fn invitations_that_have_ended() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    let said = site.command(0, &["invite", "--revoke", id_in(&url)]);
    assert_eq!(said.status, 0, "{said:?}");
    is_refused(&mut site, 1, &["--discovery", &url], &["has no valid token", "solder invite"]);
    let again = site.command(0, &["invite", "--revoke", id_in(&url)]);
    assert!(again.status != 0 && again.errors.contains("invite list"), "{again:?}");

    let once = site.invite(0, &["--uses=1"]);
    site.join(1, &once);
    is_refused(&mut site, 2, &["--discovery", &once], &["is used up.", "solder invite"]);
    // A board that was admitted with this invitation can use it again at any time.
    site.boards[1].kill();
    site.join(1, &once);

    let short = site.invite(0, &["--ttl=1s"]);
    until("the invitation expires", || {
        !site.command(0, &["invite", "--list"]).output.contains(id_in(&short))
    });
    is_refused(&mut site, 2, &["--discovery", &short], &["has no valid token", "solder invite"]);

    // An invitation that never expires, for an image. The command warns of the risk.
    let said = site.command(0, &["invite", "--ttl=0"]);
    let forever = said.output.trim().to_owned();
    assert!(
        said.errors.contains("never expires") && said.errors.contains("invite remove"),
        "{said:?}"
    );
    assert!(site.command(0, &["invite", "--list"]).output.contains(id_in(&forever)));
    [2, 3].into_iter().for_each(|place| site.join(place, &forever));
    is_one_cluster(&site, &site.all(), 3, &book);
}

#[test]
fn a_cluster_that_is_full() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--voters=1", "--max-learners=2"], &mut book);
    [1, 2].into_iter().for_each(|place| site.join(place, &url));
    is_refused(
        &mut site,
        3,
        &["--discovery", &url],
        &["--max-learners limit", "solder cluster set --max-learners"],
    );
    let said = site.command(0, &["cluster", "set", "--max-learners", "3"]);
    assert_eq!(said.status, 0, "{said:?}");
    site.join(3, &url);
    is_one_cluster(&site, &site.all(), 1, &book);
}

/// All cards have copies of one image, so all hosts have the same name.
#[test]
fn boards_with_equal_names_get_suffixes() {
    let Some(mut site) = Site::with_hosts(4, |_| "raspberrypi".to_owned()) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &["--name=door"], &mut book);
    let chosen = ["--discovery", &url, "--name=door"];
    is_refused(&mut site, 1, &chosen, &["\"door\" already", "--name"]);
    (1..4).for_each(|place| site.join(place, &url));
    is_one_cluster(&site, &site.all(), 3, &book);
    let members = site.members_in_time(0);
    let mut names: Vec<&str> =
        members.iter().filter_map(|member| member["name"].as_str()).collect();
    names.sort();
    // The suffixes are the last digits of the network cards' addresses.
    assert_eq!(names, ["door", "raspberrypi", "raspberrypi-0003", "raspberrypi-0004"]);
    // The user has not set this name, so the log must not say that a name is ignored.
    site.boards[3].kill();
    site.boards[3].spawn();
    site.wait_until_serving(3);
    let log = site.boards[3].log();
    assert!(!log.contains("--name"), "{log}");
}

/// The board may succeed later, so it waits and says so.
#[test]
fn a_board_waits_for_unreachable_hosts() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    site.net().unplug(0);
    site.serve(1, &["--discovery", &url]);
    site.wait_for_log(1, "waiting to join the cluster");
    assert!(site.boards[1].exit_status().is_none());
    site.net().plug(0);
    is_one_cluster(&site, &site.all(), 1, &book);
}

#[test]
fn an_unreachable_service_is_waited_for_and_an_unknown_token_refused() {
    let Some(mut site) = Site::build(2) else { return };
    site.start_service();
    for size in ["0", "10"] {
        let said = site.command(site.service_place(), &["discovery", "new", "--size", size]);
        assert!(said.status == 2 && said.errors.contains("--size"), "{said:?}");
    }
    let url = site.new_token(1);
    let (start, secret) = url.split_once('#').expect("a secret");
    let (host, _) = start.rsplit_once('/').expect("a token");
    let unknown = format!("{host}/{}#{secret}", "0".repeat(32));
    is_refused(
        &mut site,
        0,
        &["--discovery", &unknown],
        &["does not know the token", "solder discovery new"],
    );
    // A URL with a secret that differs from the one of the other boards.
    site.kill_service();
    site.serve(0, &["--discovery", &url]);
    site.wait_for_log(0, "cannot reach the discovery service");
    site.start_service();
    site.wait_until_serving(0);
    let (head, last) = url.split_at(url.len() - 1);
    let other = format!("{head}{}", if last == "0" { "1" } else { "0" });
    // The board says so, and does not found a second cluster.
    site.serve(1, &["--discovery", &other]);
    site.wait_for_log(1, "with a different secret");
    site.boards[1].kill();
    site.wipe(1);
    site.join(1, &url);
    is_one_cluster(&site, &site.all(), 1, &Book::new());
}

/// The limit holds even if all boards ask at the same moment.
#[test]
fn an_invitation_for_two_boards_admits_two_of_five() {
    let Some(mut site) = Site::build(6) else { return };
    let mut book = Book::new();
    first_board(&mut site, &[], &mut book);
    let url = site.invite(0, &["--uses=2"]);
    (1..6).for_each(|place| site.serve(place, &["--discovery", &url]));
    let mut in_it = site.all();
    until("at most three boards run", || {
        in_it.retain(|place| site.boards[*place].exit_status().is_none());
        in_it.len() <= 3
    });
    for place in site.all().into_iter().filter(|place| !in_it.contains(place)) {
        let said = site.boards[place].log();
        assert!(said.contains("is used up."), "{said}");
    }
    is_one_cluster(&site, &in_it, 3, &book);
}

/// A board that was invited as a replica never becomes a voter.
#[test]
fn replicas_never_vote() {
    let Some(mut site) = Site::build(3) else { return };
    let mut book = Book::new();
    first_board(&mut site, &[], &mut book);
    let url = site.invite(0, &["--role=replica"]);
    [1, 2].into_iter().for_each(|place| site.join(place, &url));
    // Longer than the time that a board must be present before it can become a voter.
    thread::sleep(Duration::from_secs(7));
    is_one_cluster(&site, &site.all(), 1, &book);
    let listed = site.command(0, &["member", "list"]);
    assert!(
        listed.output.contains("a replica, which holds the data and never votes"),
        "{listed:?}"
    );
}

/// It is enough if one host answers. If that member cannot admit boards itself, it names others.
#[test]
fn one_reachable_host_is_enough() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    site.join(1, &url);
    let (_, rest) = url.split_once("/join/").expect("an invitation");
    let learner = site.net().address(1, 2380);
    let url = format!("https://10.77.0.200:2380,{learner}/join/{rest}");
    let begun = Instant::now();
    site.join(2, &url);
    let usual = begun.elapsed();
    // For an address in its own network, a board learns quickly that no host has it. For any other
    // address, it has to wait for a timeout.
    site.net().add_default_route(3);
    let begun = Instant::now();
    site.join(3, &url.replace("10.77.0.200", "192.0.2.7"));
    assert!(
        begun.elapsed() < Duration::from_secs(3) + 2 * usual,
        "a host that is not there is waited for: {:?}",
        begun.elapsed()
    );
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// A service that does not answer delays the board only once. While one does not answer, the token
/// must not be called unknown.
#[test]
fn one_reachable_discovery_service_is_enough() {
    let Some(mut site) = Site::build(1) else { return };
    site.start_service();
    let url = site.new_token(1);
    let dead = url
        .replacen("http://", "http://192.0.2.7:2379,", 1)
        .to_uppercase()
        .replacen("HTTP", "http", 1);
    let (start, _) = dead.rsplit_once('/').expect("a token");
    let unknown = format!("{start}/{}#{}", "0".repeat(32), "0".repeat(32));
    site.net().add_default_route(0);
    site.serve(0, &["--discovery", &unknown]);
    site.wait_for_log(0, "cannot reach the discovery service");
    site.boards[0].kill();
    site.wipe(0);
    let url = site.new_token(1);
    let begun = Instant::now();
    site.join(0, &url);
    let usual = begun.elapsed();
    site.boards[0].kill();
    site.wipe(0);
    let begun = Instant::now();
    site.join(0, &dead);
    assert!(
        begun.elapsed() < Duration::from_secs(6) + 2 * usual,
        "a service that is not there is waited for: {:?}",
        begun.elapsed()
    );
    is_one_cluster(&site, &site.all(), 1, &Book::new());
}
