//! Tests that each successful toggle flips its output once.

use test_support::Cluster;
use test_support::http::Connection;

use super::interfaces::Interface;
use super::{House, OTHER, OWNER};
use crate::devices::fixture::{read_device_info, wait_until_equal};
use crate::devices::full_store::fill_store;

/// Toggles the pump from these boards simultaneously, and counts the successes.
fn toggle_from(house: &House, boards: &[usize]) -> usize {
    let mut clients = Vec::new();
    for board in boards {
        let mut connection = Connection::open(house.cluster.address(board)).unwrap();
        connection.request("PUT", "/devices/m0/pump", &[], b"toggle");
        clients.push(connection);
    }
    clients.iter_mut().map(|client| client.receive().status).filter(|&status| status == 200).count()
}

#[test]
#[ignore = "slow"]
fn simultaneous_toggles_all_count() {
    let house = House::start(OTHER);
    let mut probe = house.probe();

    assert_eq!(toggle_from(&house, &[1, 2, 0, 1, 2, 1, 2]), 7);
    // The probe's input can merge edges that are microseconds apart, so the driver's count is used.
    wait_until_equal("the number of runs", "4", || {
        read_device_info(&house.cluster, "m0/pump")["presses"].to_string()
    });
    assert_eq!(probe.take_edges().last().unwrap(), "pump on");

    for _ in 0..4 {
        house.send(Interface::Mqtt, "toggle").unwrap();
    }
    assert_eq!(probe.wait_for_edges(4).len(), 4);
}

#[test]
#[ignore = "slow"]
fn a_full_store_accepts_only_the_toggle_that_switches_off() {
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    cluster.flags.push("--quota-backend-bytes=1000000".to_owned());
    let house = House::start_with(OTHER, cluster);
    house.send(Interface::Http, "on").unwrap();
    let mut probe = house.probe();
    fill_store(&house.cluster);

    assert_eq!(toggle_from(&house, &[1]), 1);
    assert_eq!(toggle_from(&house, &[1, 2]), 0);
    assert_eq!(probe.take_edges(), ["pump off"]);
}

#[test]
#[ignore = "slow"]
fn a_stored_toggle_does_not_run_after_a_restart() {
    let mut house = House::start(OTHER);
    house.kill_owner();
    house.send(Interface::Put, "toggle").unwrap();

    house.cluster.spawn(OWNER);
    house.assert_never_on();
    assert!(house.waiting().is_empty());
}
