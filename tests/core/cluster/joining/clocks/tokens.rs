//! A correction of a board's clock must neither shorten nor extend the lifetime of an access token,
//! an invitation or a JWT.
//!
//! A board measures a token's lifetime as elapsed time, which no jump of the clock affects. That
//! cannot count the time for which all boards were off. So the first board with a confirmed clock
//! also stores an expiry date, which only boards with a confirmed clock check.
//!
//! Each board is a real server with a fake clock. An offset such as `-3d` is its difference from
//! the real time, and a clock is *confirmed* once NTP reports that it is synchronized.

use std::fs;

use serde_json::json;
use test_support::wait;

use super::{boards_with_clocks, read_files};
use crate::cluster::joining::fixture::{CLIENT_PORT, LanFixture};

/// Creates an access token, and returns it in the form for an `Authorization` header.
fn new_token(lan: &LanFixture, board: usize, name: &str, ttl: &str) -> String {
    let url = lan.cli(board).ok(["access", "new", name, "--ttl", ttl]);
    // The URL ends with `/access/NAME#SECRET.FINGERPRINT`.
    let (_, fragment) = url.split_once(&format!("/access/{name}#")).unwrap();
    let (secret, _fingerprint) = fragment.split_once('.').unwrap();
    format!("{name}.{secret}")
}

/// Returns whether a board accepts an access token over HTTPS.
fn accepts_token(lan: &LanFixture, board: usize, token: &str) -> bool {
    let origin = format!("https://{}", lan.net().address(board, CLIENT_PORT));
    accepts_token_at(lan, board, &origin, token)
}

/// The request is a serializable read, so it needs no quorum.
fn accepts_token_at(lan: &LanFixture, board: usize, origin: &str, token: &str) -> bool {
    let header = format!("Authorization: Bearer {token}");
    // The key is `a` in base64. Only the HTTP status matters.
    let body = r#"{"key":"YQ==","serializable":true}"#;
    let url = format!("{origin}/v3/kv/range");
    let args = ["-o", "/dev/null", "-w", "%{http_code}", "-H", &header, "-d", body, &url];

    lan.curl(board).wait_for(args, |status| status == "200" || status == "401") == "200"
}

/// Returns whether board 0 has stored an absolute expiry time for a token. Clients cannot read
/// tokens, so this searches the WAL.
fn has_stored_expiry_time(lan: &LanFixture) -> bool {
    let contents = read_files(&lan.data_dir(0).join("wal"));
    assert!(!contents.is_empty(), "there is no WAL");
    // `until_s` is the field of a stored token that holds its expiry time.
    contents.iter().any(|segment| segment.contains("until_s"))
}

#[test]
#[ignore = "needs root, curl and faketime"]
fn corrections_do_not_shorten_tokens_or_invitations() {
    let (mut lan, clocks) = boards_with_clocks(["-3d", "-9d", "+9d"]);
    lan.start_with(0, &[]);
    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    let leader_token = new_token(&lan, 0, "leader", "48h");
    let learner_token = new_token(&lan, 1, "learner", "48h");
    assert!(accepts_token(&lan, 0, &leader_token));

    // Both clocks jump forward by more than the tokens' 48 hours, one of them after a reboot. No
    // expiry date was stored while the clocks were unconfirmed, so nothing may expire.
    clocks[0].confirm_by_ntp("+0");
    assert!(accepts_token(&lan, 0, &leader_token));
    lan.kill(1);
    clocks[1].reboot("-9d");
    lan.restart(1);
    clocks[1].confirm_by_ntp("+0");

    // The invitation is still valid, even for a board whose clock is nine days ahead.
    lan.join(2, &url);
    for board in lan.all() {
        wait::until("the board accepts both tokens", || {
            accepts_token(&lan, board, &leader_token) && accepts_token(&lan, board, &learner_token)
        });
    }
}

/// With an unconfirmed clock, a board cannot know the date on which a token expires. Once it has
/// stored that date, time that it spends powered off counts too.
#[test]
#[ignore = "needs root, curl and faketime"]
fn downtime_counts_once_a_confirmed_clock_has_set_the_expiry_time() {
    let (mut lan, [clock]) = boards_with_clocks(["-3d"]);
    lan.start_with(0, &[]);
    // The clock is unconfirmed, so the token gets a lifetime but no expiry date yet.
    let token = new_token(&lan, 0, "guest", "48h");
    assert!(!has_stored_expiry_time(&lan));

    clock.confirm_by_ntp("+0");
    wait::until("the token has an expiry time", || has_stored_expiry_time(&lan));
    // A board that starts without a valid token serves no HTTPS. Once this write is acknowledged,
    // the expiry time is committed too.
    lan.cli(0).ok("access new owner");

    // The stored date is about 48 hours from the real time. A reboot into a confirmed clock that is
    // 47 or 49 hours ahead looks like having been off for that long.
    for (downtime, is_valid) in [("+47h", true), ("+49h", false)] {
        lan.kill(0);
        clock.reboot(downtime);
        clock.confirm_by_ntp(downtime);
        lan.restart(0);
        assert_eq!(accepts_token(&lan, 0, &token), is_valid, "after {downtime}");
    }
    lan.cli(0).wait_for("access list", |list| !list.contains("guest"));
}

#[test]
#[ignore = "needs root, curl and faketime"]
fn a_token_survives_the_correction_of_a_wrongly_confirmed_clock() {
    let (mut lan, [clock]) = boards_with_clocks(["-3d"]);
    clock.confirm_by_ntp("-3d");
    lan.start_with(0, &[]);
    let token = new_token(&lan, 0, "guest", "48h");

    // The token's date was computed from the wrong clock, so it is one day before the real time,
    // and this jump passes it. But a process ignores forward jumps after its clock was confirmed:
    // it cannot tell which time is right, and continues from the earlier time.
    clock.jump_to("+0");

    assert!(accepts_token(&lan, 0, &token));
}

#[test]
#[ignore = "needs root, curl and faketime"]
fn a_token_expires_permanently_without_ntp_or_a_quorum() {
    let (mut lan, clocks) = boards_with_clocks(["+0", "+0"]);
    lan.start_with(0, &[]);
    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    let long_lived = new_token(&lan, 0, "long", "48h");
    let short_lived = new_token(&lan, 0, "short", "20s");
    wait::until("the learner has the token", || accepts_token(&lan, 1, &short_lived));

    // The only voter goes offline, and the learner's clock jumps back. Without a leader the lease
    // cannot expire, and without NTP there is no date. So only the 20 s since the learner loaded
    // the token can end it.
    let obstacle = lan.data_dir(1).join("past/expired-tokens.new");
    std::fs::create_dir(&obstacle).unwrap();
    lan.kill(0);
    clocks[1].jump_to("-3d");
    wait::until("the token expires", || !accepts_token(&lan, 1, &short_lived));
    // Deleting the token needs a quorum, and a restart would grant it another 20 s. So the learner
    // records the expiry in a local file, and retries if that fails.
    wait::until("the save fails", || lan.log(1).contains("cannot save the list of expired"));
    std::fs::remove_dir(&obstacle).unwrap();
    wait::until("the expiry is saved", || lan.data_dir(1).join("past/expired-tokens").exists());

    lan.stop(1);
    clocks[1].reboot("-3d");
    lan.spawn(1);
    wait::until("the learner has loaded its tokens", || accepts_token(&lan, 1, &long_lived));
    assert!(!accepts_token(&lan, 1, &short_lived));

    // Without that file, the learner cannot tell which of the two has expired.
    lan.stop(1);
    std::fs::write(lan.data_dir(1).join("past/expired-tokens"), "").unwrap();
    lan.spawn(1);
    assert!(!accepts_token(&lan, 1, &short_lived));
    lan.spawn(0);
    wait::until("the learner has a quorum", || accepts_token(&lan, 1, &long_lived));
}

#[test]
#[ignore = "needs root, curl and faketime"]
fn a_jwt_lasts_for_its_ttl_whatever_the_clock_shows() {
    const ORIGIN: &str = "http://127.0.0.1:2379";
    let (mut lan, [clock]) = boards_with_clocks(["+0"]);
    let key = lan.dir(0).join("jwt-key");
    fs::write(&key, "secret").unwrap();
    let jwt_flag = format!("--auth-token=jwt,priv-key={},sign-method=HS256,ttl=15s", key.display());
    lan.start_with(0, &[&jwt_flag, "--bcrypt-cost=4"]);
    lan.cli(0).ok("user add root:password");
    lan.cli(0).ok("user grant-role root root");
    lan.cli(0).ok("auth enable");

    let credentials = json!({"name": "root", "password": "password"});
    let login = lan.client(0).call("/v3/auth/authenticate", &credentials).unwrap();
    let token = login["token"].as_str().unwrap();

    // A jump forward must not end the JWT's 15 s, and a jump back must not extend them.
    clock.jump_to("+3d");
    assert!(accepts_token_at(&lan, 0, ORIGIN, token));

    clock.jump_to("-3d");
    wait::until("the JWT expires", || !accepts_token_at(&lan, 0, ORIGIN, token));
}
