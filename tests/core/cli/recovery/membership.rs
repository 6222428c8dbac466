//! A membership change leaves nothing half done, and reports what has happened.

use std::net::TcpListener;

use test_support::server::free_address;
use test_support::{Service, assert_contains};

use super::{invite, start_board, start_cluster};

fn member_count(board: &Service) -> usize {
    board.cli().json("member list")["members"].as_array().unwrap().len()
}

#[test]
fn a_learner_reports_its_own_removal() {
    let [kitchen, shed] = start_cluster(["kitchen", "shed"]);

    assert_contains(&shed.cli().ok("member remove shed"), "removed from");
    assert_eq!(member_count(&kitchen), 1);
}

#[test]
fn a_rejected_removal_revokes_nothing() {
    let kitchen = start_board("kitchen");
    invite(&kitchen);
    let count_lines = || kitchen.cli().ok("invite list").lines().count();
    let before = count_lines();

    kitchen.cli().fails("member remove kitchen --stolen");
    assert_eq!(count_lines(), before);
}

#[test]
fn a_board_whose_peer_port_is_taken_is_not_admitted() {
    let kitchen = start_board("kitchen");
    let other_program = TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = other_program.local_addr().unwrap();
    let config = format!("listen-peer-urls = 'http://{peer}'\ndns = 'off'\nno-mdns = true\n");
    let shed = Service::stopped(free_address(), &config);

    assert_contains(&shed.cli().fails(["join", &invite(&kitchen)]), "unchanged");
    assert_contains(&shed.log(), &peer.to_string());
    assert_eq!(member_count(&kitchen), 1);
}
