//! DHCP changes the members' addresses between an invitation and its use. While an invitation is
//! open, the members announce themselves with mDNS, so the new board can still find them.
//!
//! An invite URL lists the members' addresses at the time of `solder invite`. The invitation is
//! *open* until it expires or is used up. A board announces itself through avahi, the system's mDNS
//! daemon, if that is running. Otherwise it opens an mDNS socket itself.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on. The number of voters stays odd, so two boards have one voter.

use std::net::Ipv4Addr;

use test_support::wait;

use crate::cluster::joining::fixture::{Avahi, LanFixture, Voters, mdns};

const LOG_ANNOUNCED: &str = "through avahi";

/// Gives board `i` the address 10.77.0.`last_bytes[i]`. Board 0 starts at .1, board 1 at .2.
fn set_last_address_bytes(lan: &mut LanFixture, last_bytes: &[u8]) {
    for (board, &last_byte) in last_bytes.iter().enumerate() {
        lan.net_mut().change_address(board, Ipv4Addr::new(10, 77, 0, last_byte));
    }
}

#[test]
#[ignore = "needs root"]
fn joins_after_swapping_addresses_with_the_only_member() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);

    set_last_address_bytes(&mut lan, &[2, 1]);
    lan.join(1, &url);

    lan.assert_one_healthy_cluster(Voters(1));
}

#[test]
#[ignore = "needs root and avahi"]
fn joins_through_avahi_when_another_cluster_has_the_address() {
    let mut lan = LanFixture::with_boards(3);
    let _avahi = Avahi::start(&mut lan, 0);
    let url = lan.start_first_board_and_invite(&[]);
    // Board 1 is another cluster, and takes over the address in the URL.
    lan.start_with(1, &[]);
    lan.invite(1, &[]);
    lan.wait_for_log(0, LOG_ANNOUNCED);

    set_last_address_bytes(&mut lan, &[2, 1]);
    // Test servers normally shorten their long timeouts, but avahi responds at its usual speed. So
    // the new board needs the real timeouts for its search.
    lan.server_mut(2).use_real_time();
    lan.join(2, &url);

    lan.assert_one_healthy_cluster_of(&[0, 2], Voters(1));
}

#[test]
#[ignore = "needs root"]
fn joins_after_all_voters_moved_during_a_power_cut() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.join(2, &url);
    let url = lan.invite(1, &["--uses", "1"]);
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));

    // The new board even gets one of the addresses in the URL.
    lan.kill_all();
    set_last_address_bytes(&mut lan, &[51, 52, 53, 1]);
    for board in 0..3 {
        lan.spawn(board);
    }
    lan.join(3, &url);

    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn announces_only_while_an_invitation_is_open() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_with(0, &[]);
    assert_eq!(mdns::socket_count(&lan, 0), 0);

    let url = lan.invite(0, &["--uses", "1"]);
    wait::until("the responder starts", || mdns::socket_count(&lan, 0) > 0);

    lan.join(1, &url);
    wait::until("the responder stops", || mdns::socket_count(&lan, 0) == 0);
}
