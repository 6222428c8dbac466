//! A DNS server that does not respond makes each name lookup hang for ten seconds or more. That
//! must not delay a board that knows an address of its cluster.

use std::time::{Duration, Instant};

use test_support::wait;

use crate::cluster::joining::fixture::{InviteUrl, LanFixture, PEER_PORT};

/// Shorter than one lookup.
const JOIN_TIME_MAX: Duration = Duration::from_secs(9);

/// Starts board 1 while board 0 is off. Board 1 reports each failed attempt only once that attempt
/// has ended, so it must do so without waiting for a lookup.
fn join_after_failed_attempts(lan: &mut LanFixture, url: &str) {
    lan.kill(0);
    // Without a route to the DNS server, a lookup would fail immediately.
    lan.net().add_default_route(1);
    lan.net().break_name_server(1);

    let started_at = Instant::now();
    lan.spawn_joining([1], url);
    lan.wait_for_log(1, "waiting to join the cluster");
    let waited = started_at.elapsed();
    assert!(waited < JOIN_TIME_MAX, "the board did not try again for {waited:?}");

    lan.restart(0);
    wait::until("the board has joined", || lan.try_members(0).is_some_and(|list| list.len() == 2));
}

#[test]
#[ignore = "needs root"]
fn guessed_names_do_not_delay_a_registered_address() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.new_discovery_url_of_size(2);
    lan.join(0, &url);

    join_after_failed_attempts(&mut lan, &url);
}

#[test]
#[ignore = "needs root"]
fn a_name_in_an_invite_url_does_not_delay_its_address() {
    let mut lan = LanFixture::with_boards(2);
    let url = InviteUrl::parse(&lan.start_first_board_and_invite(&[]));
    let url = url.with_hosts(&[format!("hall:{PEER_PORT}"), lan.peer_address(0).to_string()]);

    join_after_failed_attempts(&mut lan, &url);
}
