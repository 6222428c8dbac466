//! Tests that neither a word for a voltage nor an old level runs the load of an active-low relay.

use test_support::{Cluster, assert_contains};

use super::fixture::reload::ReloadFixture;
use super::fixture::{output_config, restart_with_config, start_cluster, wait_for_state};

const SIMULATED: &str = "gpio = 'simulated'\n";

fn relay(name: &str, settings: &str) -> String {
    format!("{SIMULATED}{}active-low = true\n{settings}", output_config(name, 17))
}

#[track_caller]
fn assert_starts(cluster: &mut Cluster, config: &str, name: &str, level: &str) {
    restart_with_config(cluster, 0, config);
    let state = cluster.cli(0).retry(format!("gpio get m0/{name}"));
    assert_eq!(state.trim_end(), level, "{config}");
}

#[test]
fn high_means_off_for_an_active_low_output_until_the_file_is_corrected() {
    let board = ReloadFixture::start(&relay("pump", "initial = 'high'\nfailsafe = 'HIGH'"));

    board.wait_for_state("pump", "off");
    let condition = board.server().wait_for_condition("config-suspect").to_string();
    assert_contains(&condition, "device pump: initial");
    assert_contains(&condition, "device pump: failsafe");
    assert!(!board.server().log().contains("switching on"));

    board.cli.ok("gpio set m0/pump high");
    board.wait_for_state("pump", "on");

    board.reload(&relay("pump", "failsafe = 'off'"));
    assert!(board.server().conditions("config-suspect").is_empty());
}

#[test]
#[ignore = "slow"]
fn a_renamed_output_keeps_its_level_only_with_its_polarity() {
    let mut cluster = start_cluster(1, SIMULATED);
    cluster.cli(0).retry("gpio set m0/GPIO17 on");
    wait_for_state(&cluster, "m0/GPIO17", "on");

    assert_starts(&mut cluster, &relay("pump", ""), "pump", "off");
    cluster.cli(0).retry("gpio set m0/pump on");
    assert_starts(&mut cluster, &relay("well", ""), "well", "on");
    assert_starts(&mut cluster, &format!("{SIMULATED}{}", output_config("fan", 17)), "fan", "off");
}

#[test]
#[ignore = "slow"]
fn an_override_does_not_return_to_a_level_of_the_other_polarity() {
    let mut cluster = start_cluster(1, &format!("{SIMULATED}{}", output_config("pump", 17)));
    cluster.cli(0).retry("gpio set m0/pump on");
    cluster.cli(0).ok("gpio set m0/pump off --for 1h");
    let then = |cluster: &Cluster| cluster.cli(0).retry("gpio why m0/pump");
    assert_contains(&then(&cluster), "then on");

    assert_starts(&mut cluster, &relay("pump", ""), "pump", "off");

    assert!(!then(&cluster).contains("then on"));
}
