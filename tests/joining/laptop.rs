//! A machine that is no board uses the cluster by https.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::cluster::name;
use test_support::wait::{TIMEOUT, until};

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::site::Site;

const LAPTOP: usize = 3;

/// Three boards, and a machine with this URL.
fn house_with_access() -> Option<(Site, String)> {
    let (mut site, mut book) = (Site::build(4)?, Book::new());
    let invitation = first_board(&mut site, &[], &mut book);
    for place in [1, 2] {
        site.join(place, &invitation);
    }
    is_one_cluster(&site, &[0, 1, 2], 3, &book);
    let made = site.command(0, &["access", "new", "laptop"]);
    assert_eq!(made.status, 0, "{made:?}\n{}", site.log_tails());
    // Each board publishes its HTTPS key with its own access token, after it has installed its
    // certificate.
    for place in [0, 1, 2] {
        until("the board knows the HTTPS keys and URLs of all boards", || {
            site.members(place).iter().filter(|member| serves_https(member)).count() == 3
        });
    }
    let url = made.output.trim().to_owned();
    Some((site, url))
}

fn serves_https(member: &Value) -> bool {
    member["httpsKey"].as_str().is_some_and(|key| !key.is_empty())
        && member["clientURLs"][0].as_str().is_some_and(|url| url.starts_with("https://"))
}

#[test]
fn a_laptop_uses_three_boards() {
    let Some((mut site, url)) = house_with_access() else { return };
    // The fingerprint of another CA: the boards are strangers then, and get no secret.
    let other =
        format!("{}{}", &url[..url.len() - 4], if url.ends_with("0000") { "1111" } else { "0000" });
    let refused = site.typed(LAPTOP, &other, &["login"]);
    assert!(refused.status != 0 && refused.errors.contains("from another CA"), "{refused:?}");
    let nothing = site.command(LAPTOP, &["get", "a"]);
    assert_ne!(nothing.status, 0, "it has no access yet: {nothing:?}");

    let login = site.typed(LAPTOP, &url, &["login"]);
    assert_eq!(login.status, 0, "{login:?}\n{}", site.log_tails());
    assert!(!login.output.contains(url.split_once('#').expect("a secret").1), "{login:?}");
    let put = site.command(LAPTOP, &["put", "a", "1"]);
    assert_eq!((put.status, put.output.as_str()), (0, "OK\n"), "{put:?}");
    let health = site.command(LAPTOP, &["endpoint", "health", "--cluster"]);
    assert_eq!((health.status, health.output.lines().count()), (0, 3), "{health:?}");

    // Its board is gone, which led, perhaps.
    site.boards[0].kill();
    let deadline = Instant::now() + TIMEOUT;
    while site.command(LAPTOP, &["put", "a", "2"]).status != 0 {
        assert!(Instant::now() < deadline, "it does not go on\n{}", site.log_tails());
    }
    let read = site.command(LAPTOP, &["get", "a", "--print-value-only"]);
    assert_eq!(read.output, "2\n", "{read:?}");

    // Revoked in the midst of a watch.
    let (watched, took) = std::thread::scope(|scope| {
        let watching = scope.spawn(|| {
            (
                site.command(LAPTOP, &["watch", "a", "--rev", "1", "--dial-timeout", "1min"]),
                Instant::now(),
            )
        });
        until_watched(&site, &[1, 2]);
        let revoked = site.command(1, &["access", "revoke", "laptop"]);
        assert_eq!(revoked.status, 0, "{revoked:?}");
        assert!(
            revoked.errors.contains(&format!("until they catch up: {}", name(0))),
            "{revoked:?}"
        );
        let at = Instant::now();
        let (watched, ended) = watching.join().expect("no panic");
        (watched, ended.duration_since(at))
    });
    assert!(watched.output.contains('2') && watched.status != 0, "{watched:?}");
    assert!(watched.errors.contains("was revoked"), "{watched:?}");
    assert!(took < Duration::from_secs(10), "{took:?}");
    let refused = site.command(LAPTOP, &["get", "a"]);
    assert!(refused.status != 0 && refused.errors.contains("was revoked"), "{refused:?}");
    assert_eq!(site.command(LAPTOP, &["logout"]).status, 0);
}

/// The page of a board has prepared the way to the others when that board fails.
#[test]
fn a_phone_goes_on_at_another_board() {
    let Some((mut site, _)) = house_with_access() else { return };
    let made = site.command(0, &["access", "new", "phone"]);
    let code = made.errors.split_whitespace().find_map(|word| word.split_once("/#"));
    let (_, code) = code.unwrap_or_else(|| panic!("{made:?}"));
    let jar = tempfile::NamedTempFile::new().expect("room");
    let jar = jar.path().to_str().expect("text");
    let ask = |site: &Site, url: &str, body: Option<&str>| {
        let body =
            body.iter().flat_map(|body| ["-H", "Content-Type: application/json", "-d", body]);
        let arguments: Vec<&str> = ["-b", jar, "-c", jar, url].into_iter().chain(body).collect();
        site.curl(LAPTOP, &arguments).output
    };
    let log_in = |site: &Site, board: &str, code: &str| {
        let body = json!({ "code": code }).to_string();
        ask(site, &format!("{board}/page/login"), Some(&body))
    };
    let first = "https://10.77.0.1:2379";
    assert_eq!(log_in(&site, first, code), r#"{"access":"phone"}"#, "{}", site.log_tails());
    let told = ask(&site, &format!("{first}/page/onward"), None);
    let told: Value = serde_json::from_str(&told).unwrap_or_else(|_| panic!("{told}"));
    let pages = told["pages"].as_array().expect("a list");
    assert_eq!(pages.len(), 2, "{told}\n{}", site.log_tails());
    site.boards[0].kill();
    let (board, code) =
        pages[0]["url"].as_str().and_then(|url| url.split_once("/#")).expect("a code");
    let (other, _) = pages[1]["url"].as_str().and_then(|url| url.split_once("/#")).expect("a code");
    assert!(log_in(&site, other, code).contains("already used"), "it is for one board");
    assert_eq!(log_in(&site, board, code), r#"{"access":"phone"}"#);
    let told = ask(&site, &format!("{board}/page/board"), None);
    assert!(told.contains("\"version\""), "{told}");
    assert!(log_in(&site, board, code).contains("already used"), "it works once");
    // Nobody else may leave a credential there.
    let left = ask(&site, &format!("{board}/page/keep"), Some(r#"{"token":"x.00"}"#));
    assert!(left.contains("only a board of this cluster"), "{left}");
}

fn until_watched(site: &Site, boards: &[usize]) {
    let is_watched = |place: usize| {
        let metrics = site.get(place, "/metrics").map_or(Vec::new(), |answer| answer.body);
        let metrics = String::from_utf8_lossy(&metrics).into_owned();
        metrics.lines().any(|line| line == "etcd_debugging_mvcc_watcher_total 1")
    };
    until("the watch begins", || boards.iter().any(|place| is_watched(*place)));
}

/// Commands on a board show the credential of that board to the others.
#[test]
fn a_board_reaches_the_others() {
    let Some((mut site, _)) = house_with_access() else { return };
    let asked = |site: &Site| site.command(1, &["endpoint", "status", "--cluster"]);
    until("the output has three lines", || asked(&site).output.lines().count() >= 3);
    assert!(
        asked(&site).output.lines().all(|line| line.starts_with("https://10.77.0.")),
        "{:?}",
        asked(&site)
    );
    let listed = site.command(1, &["access", "list"]);
    assert_eq!(listed.output, "laptop, read and write, all keys, until revoked\n", "{listed:?}");
    // A board that starts later finds the same in its store.
    site.boards[2].kill();
    site.serve(2, &[]);
    site.wait_until_serving(2);
    // The board loads its certificate in the background.
    until("the board serves HTTPS again", || {
        site.curl(LAPTOP, &["https://10.77.0.3:2379/livez"]).status == 0
    });
    let again = site.command(2, &["endpoint", "health", "--cluster"]);
    assert_eq!(
        (again.status, again.output.lines().count()),
        (0, 3),
        "{again:?}\n{}",
        site.log_tails()
    );
    a_removed_board_watches_no_longer(&site, 2);
    a_stolen_board_cannot_join_again(&site, 1);
}

/// Its own access ends on the boards that remain, also for a watch that is open. `removed` does not
/// lead, since it started last.
fn a_removed_board_watches_no_longer(site: &Site, removed: usize) {
    let own = site.ask(removed, "/v3/cluster/access/own", &json!({})).expect("it has an access");
    let own = own["url"].as_str().expect("a URL");
    let (_, access) = own.split_once("/access/").expect("the URL of an access");
    let login = site.typed(LAPTOP, &format!("https://10.77.0.1:2379/access/{access}"), &["login"]);
    assert_eq!(login.status, 0, "{login:?}");
    assert_eq!(site.command(0, &["put", "before", "1"]).status, 0);
    // A board that remains: the laptop would choose any.
    let watch = [
        "watch",
        "before",
        "--rev",
        "1",
        "--dial-timeout",
        "1min",
        "--endpoints",
        "https://10.77.0.1:2379",
    ];
    let watched = std::thread::scope(|scope| {
        let watching = scope.spawn(|| site.command(LAPTOP, &watch));
        until_watched(site, &[0]);
        let removal = site.command(0, &["member", "remove", &name(removed)]);
        assert_eq!(removal.status, 0, "{removal:?}");
        watching.join().expect("no panic")
    });
    assert!(watched.output.contains("before") && watched.status != 0, "{watched:?}");
    assert!(watched.errors.contains("was revoked"), "{watched:?}");
}

/// Its settings have the URL by which it joined.
fn a_stolen_board_cannot_join_again(site: &Site, left: usize) {
    let stolen = site.id(left);
    let invitations = || site.command(0, &["invite", "--list"]).output;
    assert!(!invitations().is_empty());
    let removal = site.command(0, &["member", "remove", &name(left)]);
    assert!(removal.status == 0 && removal.errors.contains("can still rejoin"), "{removal:?}");
    assert!(!invitations().is_empty());
    let removal = site.command(0, &["member", "remove", &format!("{stolen:x}"), "--stolen"]);
    assert!(
        removal.status == 0 && removal.errors.contains("revoked the invitations"),
        "{removal:?}"
    );
    assert_eq!(invitations(), "");
}

/// Its card has the CA key, so the boards that are left serve https with another CA.
#[test]
fn a_stolen_voter_ends_the_ca() {
    let Some((mut site, url)) = house_with_access() else { return };
    let pin = |url: &str| url.trim().rsplit('.').next().expect("a fingerprint").to_owned();
    let old = pin(&url);
    let login = site.typed(LAPTOP, &url, &["login"]);
    assert_eq!(login.status, 0, "{login:?}");
    let served = |site: &Site, place: usize| {
        let own = site.ask(place, "/v3/cluster/access/own", &json!({})).ok()?;
        own["url"].as_str().filter(|url| !url.is_empty()).map(pin)
    };
    let removal = site.command(0, &["member", "remove", &name(2), "--stolen"]);
    assert!(
        removal.status == 0 && removal.errors.contains("new access tokens: laptop"),
        "{removal:?}"
    );
    // All have taken it over, and can sign with it: any of them may be lost.
    let keys = |place: usize| site.boards[place].data_dir().join("tls/https-ca.key").exists();
    until("there is a new CA", || {
        [0, 1]
            .iter()
            .all(|place| served(&site, *place).is_some_and(|pin| pin != old) && keys(*place))
    });
    // This login knows the boards by their keys.
    assert_eq!(site.command(LAPTOP, &["put", "a", "1"]).status, 0);
    let made = site.command(1, &["access", "new", "phone"]);
    assert!(made.status == 0 && pin(&made.output) != old, "{made:?}");
    for place in [0, 1] {
        let url = format!(
            "https://10.77.0.{}:2379/access/{}",
            place + 1,
            made.output.trim().split("/access/").nth(1).expect("an access")
        );
        until(&format!("board {place} has a certificate of the new CA"), || {
            site.typed(LAPTOP, &url, &["login"]).status == 0
        });
    }
    // A new board takes it over as well.
    site.boards[2].kill();
    site.wipe(2);
    let invitation = site.invite(0, &[]);
    site.join(2, &invitation);
    until("the new board has the new CA", || served(&site, 2).is_some_and(|pin| pin != old));
}
