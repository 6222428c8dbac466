//! Tests several clusters that publish their devices to one MQTT broker.
//!
//! A cluster publishes under the prefix `solder`, such as `solder/m0/GPIO6`. If another cluster
//! already uses that prefix, it picks `solder_SUFFIX`. Its config for Home Assistant is under
//! `homeassistant/device/PREFIX-BOARD`. Each cluster here is a single board `m0`, whose simulated
//! lines become devices with their first command.

use test_support::wait;

use super::mock_broker::MockBroker;
use super::{publisher_config, start_board};
use crate::devices::fixture::restart_with_config;

#[test]
#[ignore = "slow"]
fn a_clone_of_a_running_board_publishes_under_another_prefix() {
    let broker = MockBroker::start();
    let original = start_board(&["--mqtt", &broker.url()]);
    original.cli(0).ok("gpio set m0/GPIO6 on");
    broker.wait_for_retained("solder/m0/GPIO6", "on");

    // A cluster claims a prefix by publishing its ID in `solder/cluster`, and stores the ID and the
    // prefix in the key `mqtt/cluster`. Give the clone the original's claim, as a copied SD card
    // would.
    let mut clone = start_board(&[]);
    clone.put(0, "mqtt/cluster", &format!("{} solder", broker.retained("solder/cluster")));
    clone.cli(0).ok("gpio set m0/GPIO7 on");
    restart_with_config(&mut clone, 0, &publisher_config(&broker));

    wait::until("the clone publishes", || broker.topics("homeassistant/device/solder_").len() == 1);
    // The original's topics are untouched, although both boards are called `m0`.
    assert_eq!(broker.retained("solder/m0/GPIO6"), "on");
    assert!(broker.topics("solder/m0/GPIO7").is_empty());
}

/// Returns the `PREFIX/bridge` topic of each publisher that is online.
fn online_bridges(broker: &MockBroker) -> Vec<String> {
    let mut topics = broker.topics("");
    topics.retain(|topic| topic.ends_with("/bridge") && broker.retained(topic) == "online");
    topics
}

#[test]
#[ignore = "slow"]
fn clusters_that_share_a_broker_use_different_topics() {
    // The password needs percent-encoding in the URL.
    let broker = MockBroker::start();
    broker.require_password("50% off");
    let flag = format!("--mqtt=mqtt://house:50%25%20off@{}", broker.address);

    let first = start_board(&[&flag]);
    let second = start_board(&[&flag]);
    wait::until("both clusters publish", || online_bridges(&broker).len() == 2);
    first.cli(0).ok("gpio set m0/GPIO6 on");
    second.cli(0).ok("gpio set m0/GPIO6 on");

    let bridges = online_bridges(&broker);
    assert!(bridges.contains(&"solder/bridge".to_owned()), "{bridges:?}");
    wait::until("each cluster has its own Home Assistant config", || {
        broker.topics("homeassistant/device/solder-").len() == 1
            && broker.topics("homeassistant/device/solder_").len() == 1
    });
    let client_ids = broker.publisher_ids();
    // The clusters need different client IDs, or the broker would disconnect one for the other.
    assert!(client_ids.len() >= 2, "{client_ids:?}");
}
