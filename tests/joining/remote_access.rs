//! Machines that are not members, such as a laptop or a phone, use the cluster over HTTPS with an
//! access token. Each board also has its own token for requests to the other boards.
//!
//! The URL of an access token has the form `https://HOSTS/access/NAME#SECRET.FINGERPRINT`. The
//! fingerprint identifies the CA that signs the boards' HTTPS certificates.
//!
//! `solder access new NAME` creates a token, and `solder login` saves its URL for later commands on
//! that machine. `member remove --stolen` also revokes the secrets that the board's SD card holds.
//!
//! `LanFixture` runs real servers (boards) on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board
//! 1 is `n2`, and so on. `start_and_invite` starts board 0 as a new cluster, and returns a reusable
//! invite URL. `join` starts a board with a URL and waits until it serves reads. `cli(machine)`
//! runs commands on that machine.
//!
//! `assert_one_cluster` waits until the boards are one healthy cluster with equal data, of which
//! `Voters(n)` vote. The others are learners, which only replicate. By default, the leader keeps
//! the number of voters odd and at most five. `assert_wording` compares a message with the labelled
//! section of this file's `.golden` file.

use std::time::Duration;

use serde_json::{Value, json};
use test_support::cli::Output;
use test_support::{assert_contains, cluster, wait};

use super::fixture::{CLIENT_PORT, LanFixture, Voters, assert_wording, change_last_digit};

/// The fourth machine runs no server.
const LAPTOP: usize = 3;

/// Returns three voters that serve HTTPS, and the URL of the access token `laptop`.
fn start_cluster() -> Option<(LanFixture, String)> {
    let mut lan = LanFixture::new(4)?;
    let invite_url = lan.start_and_invite(&[]);
    lan.join(1, &invite_url);
    lan.join(2, &invite_url);
    lan.assert_one_cluster_of(&[0, 1, 2], Voters(3));

    // The first token turns on HTTPS. Each board then publishes its HTTPS key and URL.
    let access_url = lan.cli(0).ok("access new laptop").trim().to_owned();
    for board in 0..3 {
        wait::until("the board knows the HTTPS keys and URLs of all boards", || {
            let list = lan.call(board, "/v3/cluster/member/list", &json!({}));
            list["members"].as_array().unwrap().iter().all(serves_https)
        });
    }
    Some((lan, access_url))
}

fn serves_https(member: &Value) -> bool {
    member["httpsKey"].as_str().is_some_and(|key| !key.is_empty())
        && member["clientURLs"][0].as_str().is_some_and(|url| url.starts_with("https://"))
}

fn origin(lan: &LanFixture, board: usize) -> String {
    format!("https://{}", lan.net().address(board, CLIENT_PORT))
}

/// Returns a token's URL with this board as its only host.
fn url_for_board(lan: &LanFixture, board: usize, access_url: &str) -> String {
    let (_, token) = access_url.trim().split_once("/access/").unwrap();
    format!("{}/access/{token}", origin(lan, board))
}

fn fingerprint(access_url: &str) -> &str {
    access_url.trim().rsplit_once('.').unwrap().1
}

/// Returns the URL of a board's own token, once the board has one.
fn own_access_url(lan: &LanFixture, board: usize) -> Option<String> {
    let response = lan.client(board).call("/v3/cluster/access/own", &json!({})).ok()?;
    response["url"].as_str().filter(|url| !url.is_empty()).map(str::to_owned)
}

fn try_login(lan: &LanFixture, access_url: &str) -> Output {
    lan.cli(LAPTOP).stdin(access_url).run("login")
}

#[track_caller]
fn login(lan: &LanFixture, access_url: &str) -> String {
    lan.cli(LAPTOP).stdin(access_url).ok("login")
}

/// Runs a command that must succeed, and returns the notes on its standard error.
#[track_caller]
fn notes_of(lan: &LanFixture, board: usize, command: &str) -> String {
    let output = lan.cli(board).run(command);
    assert!(output.is_success(), "{output:?}");
    output.stderr
}

/// Checks the error of a command that was using a token when it was revoked.
#[track_caller]
fn assert_revoked(output: &Output) {
    const REVOKED: &str = "was revoked";
    assert!(!output.is_success() && output.stderr.contains(REVOKED), "{output:?}");
}

#[test]
fn a_laptop_logs_in_and_fails_over_until_its_token_is_revoked() {
    let Some((mut lan, url)) = start_cluster() else { return };
    let laptop = lan.cli(LAPTOP);

    // With another fingerprint, the laptop does not trust the boards, and saves no login.
    let rejected = try_login(&lan, &change_last_digit(&url));
    assert!(!rejected.is_success(), "{rejected:?}");
    assert_contains(&rejected.stderr, "another CA");
    assert!(!laptop.run("get a").is_success());

    let (_, secret) = url.split_once('#').unwrap();
    // The correct URL works, and the command does not print its secret.
    assert!(!login(&lan, &url).contains(secret));
    assert_eq!(laptop.ok("put a 1"), "OK\n");
    assert_eq!(laptop.ok("endpoint health --cluster").lines().count(), 3);

    // The first host in the URL fails. It may have been the leader.
    lan.kill(0);
    laptop.retry("put a 2");
    assert_eq!(laptop.ok("get a --print-value-only"), "2\n");

    // Revoking the token ends an open watch. The command warns about the offline board.
    let watch = laptop.spawn("watch a --rev 1 --dial-timeout 1min");
    watch.wait_for_stdout(|events| events.contains('2'));
    let warning = notes_of(&lan, 1, "access revoke laptop");
    assert!(warning.starts_with("Warning:") && warning.contains(": n1"), "{warning}");
    assert_revoked(&watch.wait_within(Duration::from_secs(10)));

    assert_revoked(&laptop.run("get a"));
    laptop.ok("logout");
}

/// A phone's browser, which keeps cookies between requests. It is curl on the `LAPTOP` machine.
struct Browser<'a> {
    lan: &'a LanFixture,
}

impl Browser<'_> {
    fn get(&self, url: &str) -> String {
        self.curl(&[url])
    }

    fn post(&self, url: &str, body: &Value) -> String {
        self.curl(&[url, "-H", "Content-Type: application/json", "-d", &body.to_string()])
    }

    fn login(&self, origin: &str, code: &str) -> String {
        self.post(&format!("{origin}/page/login"), &json!({ "code": code }))
    }

    fn curl(&self, args: &[&str]) -> String {
        let jar = self.lan.dir(LAPTOP).join("cookies").display().to_string();
        self.lan.curl(LAPTOP).ok([&["-b", &jar, "-c", &jar], args].concat())
    }
}

/// Cookies are per board. So the web UI fetches a one-time login link for each other board in
/// advance, and follows a link when its own board fails. A link has the form `ORIGIN/#CODE`.
/// `/page/login` exchanges a code for a cookie, `/page/onward` returns the links to the other
/// boards, and `/page/keep` is how one board requests a code from another. `/page/board` serves as
/// an example of a request after the login.
#[test]
fn the_web_ui_fails_over_with_one_time_login_codes() {
    const LOGGED_IN: &str = r#"{"access":"phone"}"#;
    const INVALID_CODE: &str = "already used";
    const NOT_A_BOARD: &str = "only a board of this cluster";

    let Some((mut lan, _)) = start_cluster() else { return };
    // The command also prints a login link for a browser.
    let notes = notes_of(&lan, 0, "access new phone");
    let (_, code) = notes.split_whitespace().find_map(|word| word.split_once("/#")).unwrap();

    let browser = Browser { lan: &lan };
    assert_eq!(browser.login(&origin(&lan, 0), code), LOGGED_IN);
    let links = browser.get(&format!("{}/page/onward", origin(&lan, 0)));
    let links: Value = serde_json::from_str(&links).unwrap();
    let [first, second] = links["pages"].as_array().unwrap().as_slice() else { panic!("{links}") };
    let (fallback, code) = first["url"].as_str().unwrap().split_once("/#").unwrap();
    let (other_board, _) = second["url"].as_str().unwrap().split_once("/#").unwrap();

    // A code works only on its own board, and only once.
    lan.kill(0);
    let browser = Browser { lan: &lan };
    assert_contains(&browser.login(other_board, code), INVALID_CODE);
    assert_eq!(browser.login(fallback, code), LOGGED_IN);
    assert_contains(&browser.get(&format!("{fallback}/page/board")), "\"version\"");
    assert_contains(&browser.login(fallback, code), INVALID_CODE);

    // Only a board may request such a code. The server checks the caller first, so the token in the
    // body is just a placeholder.
    let response = browser.post(&format!("{fallback}/page/keep"), &json!({"token": "x.00"}));
    assert_contains(&response, NOT_A_BOARD);
}

#[test]
fn a_board_reaches_the_others_with_its_own_token_until_it_is_removed() {
    let Some((mut lan, _)) = start_cluster() else { return };

    let statuses = lan.cli(1).wait_for("endpoint status --cluster", |out| out.lines().count() >= 3);
    assert!(statuses.lines().all(|line| line.starts_with("https://10.77.0.")), "{statuses}");
    // The boards' own tokens are not listed.
    assert_wording("access list", &lan.cli(1).ok("access list"));

    // The token survives a restart. The board loads its certificate in the background.
    lan.restart(2);
    lan.curl(LAPTOP).retry(format!("{}/livez", origin(&lan, 2)));
    assert_eq!(lan.cli(2).ok("endpoint health --cluster").lines().count(), 3);

    // Board 2 started last, so it is not the leader.
    assert_removal_revokes_own_token(&lan, 2);
    assert_stolen_flag_revokes_invitations(&lan, 1);
}

/// The laptop watches board 0 with the token of a board, which is then removed.
fn assert_removal_revokes_own_token(lan: &LanFixture, board: usize) {
    login(lan, &url_for_board(lan, 0, &own_access_url(lan, board).unwrap()));
    lan.cli(0).ok("put before 1");
    let command =
        format!("watch before --rev 1 --dial-timeout 1min --endpoints {}", origin(lan, 0));
    let watch = lan.cli(LAPTOP).spawn(command);
    watch.wait_for_stdout(|events| events.contains("before"));

    lan.cli(0).ok(format!("member remove {:x}", lan.id(board)));

    assert_revoked(&watch.wait());
}

/// A stolen board's config file has the invite URL with which it joined.
fn assert_stolen_flag_revokes_invitations(lan: &LanFixture, board: usize) {
    let id = lan.id(board);
    assert_ne!(lan.cli(0).ok("invite --list"), "");

    // A plain removal keeps the invitations.
    let notes = notes_of(lan, 0, &format!("member remove {}", cluster::name(board)));
    assert_wording("remove", &notes);
    assert_ne!(lan.cli(0).ok("invite --list"), "");

    // `--stolen` still works after the removal, but needs the ID instead of the name.
    let notes = notes_of(lan, 0, &format!("member remove {id:x} --stolen"));
    assert_wording("remove --stolen", &notes);
    assert_eq!(lan.cli(0).ok("invite --list"), "");
}

/// A voter's SD card has the CA key, so a thief could impersonate any board.
#[test]
fn removing_a_stolen_voter_replaces_the_https_ca() {
    let Some((mut lan, url)) = start_cluster() else { return };
    login(&lan, &url);
    let uses_new_ca = |lan: &LanFixture, board: usize| {
        own_access_url(lan, board).is_some_and(|own| fingerprint(&own) != fingerprint(&url))
    };

    assert_wording("remove --stolen", &notes_of(&lan, 0, "member remove n3 --stolen"));

    // Both remaining boards get the new CA's key, so either of them may fail.
    for board in [0, 1] {
        wait::until("the board has the new CA and its key", || {
            uses_new_ca(&lan, board) && lan.tls_dir(board).join("https-ca.key").exists()
        });
    }

    // The old login still works, because it has pinned the boards' own keys.
    lan.cli(LAPTOP).ok("put a 1");

    let new_url = lan.cli(1).ok("access new phone");
    assert_ne!(fingerprint(&new_url), fingerprint(&url));
    for board in [0, 1] {
        wait::until("the board has a certificate of the new CA", || {
            try_login(&lan, &url_for_board(&lan, board, &new_url)).is_success()
        });
    }

    // A board that joins later also uses the new CA.
    lan.kill(2);
    lan.wipe(2);
    let invite_url = lan.invite(0, &[]);
    lan.join(2, &invite_url);
    wait::until("the new board uses the new CA", || uses_new_ca(&lan, 2));
}
