//! Tests invitations whose addresses have changed by the time that the invited board boots.

use std::fs;
use std::net::Ipv4Addr;

use test_support::wait::until;

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::nearby::Avahi;
use super::site::Site;

/// Gives each board the address with this last byte. Board 0 starts with 1.
fn renumber(site: &mut Site, last_bytes: &[u8]) {
    for (board, last) in last_bytes.iter().enumerate() {
        site.net_mut().change_address(board, Ipv4Addr::new(10, 77, 0, *last));
    }
}

#[test]
fn joins_after_swapping_addresses_with_the_only_member() {
    let Some(mut site) = Site::build(2) else { return };
    let mut history = Book::new();
    let url = first_board(&mut site, &[], &mut history);

    renumber(&mut site, &[2, 1]);
    site.join(1, &url);
    is_one_cluster(&site, &[0, 1], 1, &history);
}

#[test]
fn joins_through_avahi_when_another_cluster_has_the_address() {
    let Some(mut site) = Site::build(3) else { return };
    let Some(_avahi) = Avahi::start(&mut site, 0) else { return };
    let mut history = Book::new();
    let url = first_board(&mut site, &[], &mut history);
    site.serve(1, &[]);
    site.wait_until_serving(1);
    site.invite(1, &[]);
    site.wait_for_log(0, "through avahi");

    renumber(&mut site, &[2, 1]);
    site.boards[2].use_real_time();
    site.join(2, &url);
    is_one_cluster(&site, &[0, 2], 1, &history);
}

#[test]
fn joins_after_all_voters_moved_during_a_power_cut() {
    let Some(mut site) = Site::build(4) else { return };
    let mut history = Book::new();
    let url = first_board(&mut site, &[], &mut history);
    site.join(1, &url);
    site.join(2, &url);
    let url = site.invite(1, &["--uses", "1"]);
    is_one_cluster(&site, &[0, 1, 2], 3, &history);

    for board in 0..3 {
        site.boards[board].kill();
    }
    renumber(&mut site, &[51, 52, 53, 1]);
    for board in 0..3 {
        site.boards[board].spawn();
    }
    site.join(3, &url);
    is_one_cluster(&site, &site.all(), 3, &history);
}

#[test]
fn stops_announcing_when_the_invitation_is_used_up() {
    let Some(mut site) = Site::build(2) else { return };
    let has_mdns_socket = |site: &Site| {
        let sockets = site.net().run_inside(0, || fs::read_to_string("/proc/thread-self/net/udp"));
        sockets.expect("the socket table").contains(":14E9 ")
    };
    site.serve(0, &[]);
    site.wait_until_serving(0);
    assert!(!has_mdns_socket(&site));

    let url = site.invite(0, &["--uses", "1"]);
    until("the responder starts", || has_mdns_socket(&site));
    site.join(1, &url);
    until("the responder stops", || !has_mdns_socket(&site));
}
