//! A laptop uses the cluster over HTTPS with an access token. `solder login` saves the token's URL
//! for later commands.
//!
//! The URL has the form `https://HOSTS/access/NAME#SECRET.FINGERPRINT`, where the fingerprint
//! identifies the boards' CA.
//!
//! `start_cluster` starts three boards, `n1` to `n3`, on a simulated LAN, and returns the URL of
//! the token `laptop`. `LAPTOP` is a fourth machine, which runs no server.

use std::time::Duration;

use test_support::assert_contains;

use super::{LAPTOP, assert_revoked, login, run_for_stderr, start_cluster, try_login};
use crate::cluster::joining::fixture::change_last_digit;

#[test]
#[ignore = "needs root"]
fn a_laptop_logs_in_and_fails_over_until_its_token_is_revoked() {
    let (mut lan, url) = start_cluster();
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
    let warning = run_for_stderr(&lan, 1, "access revoke laptop");
    assert!(warning.starts_with("Warning:") && warning.contains(": n1"), "{warning}");
    assert_revoked(&watch.wait_within(Duration::from_secs(10)));

    assert_revoked(&laptop.run("get a"));
    laptop.ok("logout");
}
