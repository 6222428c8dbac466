//! Tests the calls that carry commands from one board to another.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::json;
use test_support::cluster::u64_or_zero;
use test_support::http::Connection;
use test_support::{Cluster, assert_contains};

use super::interfaces::Interface;
use super::{House, OTHER, OWNER};
use crate::devices::fixture::{
    output_config, read_device_info, set_config, start_cluster, wait_for_state,
};

#[test]
#[ignore = "slow"]
fn a_command_is_not_written_before_it_runs() {
    const COMMANDS: u64 = 20;
    let house = House::start(OTHER);
    house.wait_for_owner();
    let index = || {
        let status = house.cluster.call(OWNER, "/v3/maintenance/status", &json!({}));
        u64_or_zero(&status["raftIndex"])
    };

    let before = index();
    for _ in 0..COMMANDS {
        house.send(Interface::Http, "toggle").unwrap();
    }

    // Each command has one entry. The boards make a few other writes after their start.
    let entries = index() - before;
    assert!(entries < 2 * COMMANDS, "{entries} entries");
    assert_eq!(house.cluster.value(OTHER, "devices/m0/pump/asked"), None);
}

#[test]
#[ignore = "slow"]
fn a_command_follows_the_writes_that_were_acknowledged_before_it() {
    let house = House::start(OTHER);
    let mut writer = house.cluster.client(2);

    for _ in 0..10 {
        for (put, command) in [("on", "off"), ("off for 1h", "on"), ("on", "toggle")] {
            writer.put(b"devices/m0/pump/set", put.as_bytes()).unwrap();
            house.send(Interface::Http, command).unwrap();

            house.wait_for_owner();
            let expected = if command == "on" { "on\n" } else { "off\n" };
            assert_eq!(house.cluster.cli(OWNER).ok("gpio get m0/pump"), expected, "{put}");
        }

        writer.put(b"devices/m0/door/limit", b"while m0/valve on").unwrap();
        assert_contains(&house.send(Interface::Http, "pulse").unwrap_err(), "a limit keeps it off");
        writer.delete(b"devices/m0/door/limit").unwrap();
    }
}

/// The leader forwards the calls, as it does for two boards behind NAT.
#[test]
#[ignore = "needs root"]
fn each_toggle_counts_once_while_the_forwarding_leader_changes() {
    let mut cluster = Cluster::in_namespaces(4);
    let config = format!("gpio = 'simulated'\n{}", output_config("lamp", 17));
    set_config(cluster.server_mut(OWNER), &config);
    let cluster = cluster.bootstrap();
    wait_for_state(&cluster, "n1/lamp", "off");
    cluster.move_leader_to(2);
    cluster.net().cut_both(OWNER, OTHER);
    cluster.cli(OTHER).retry("gpio set n1/lamp off");

    let is_finished = AtomicBool::new(false);
    let (mut done, mut unknown) = (0, 0);
    thread::scope(|scope| {
        scope.spawn(|| {
            for leader in [3, 2].into_iter().cycle().take(10) {
                cluster.move_leader_to(leader);
            }
            is_finished.store(true, Ordering::Relaxed);
        });

        let mut connection = Connection::open(cluster.address(OTHER)).unwrap();
        for _ in 0..10_000 {
            let response = connection.send("PUT", "/devices/n1/lamp", &[], b"toggle");
            done += u64::from(response.status == 200);
            unknown += u64::from(response.header("Solder-Error") == Some("unconfirmed"));
            if done >= 10 && is_finished.load(Ordering::Relaxed) {
                break;
            }
        }
    });

    // This command's report has the count.
    let is_on = cluster.cli(OWNER).ok("gpio get n1/lamp") == "on\n";
    cluster.cli(OWNER).ok("gpio set n1/lamp off");
    wait_for_state(&cluster, "n1/lamp", "off");
    let runs = read_device_info(&cluster, "n1/lamp")["presses"].as_u64().unwrap();
    let toggles = 2 * runs - u64::from(is_on);
    assert!((done..=done + unknown).contains(&toggles), "{toggles} of {done} and {unknown}");
}

#[test]
#[ignore = "slow"]
fn the_history_has_every_short_run() {
    let house = House::start(OTHER);
    for _ in 0..5 {
        house.send(Interface::Http, "on").unwrap();
        house.send(Interface::Http, "off").unwrap();
    }

    let history = house.cluster.cli(OWNER).json("gpio history m0/pump");
    let changes = history["changes"].as_array().unwrap();
    assert_eq!(changes.iter().filter(|change| change["state"] == "on").count(), 5, "{history}");
}

#[test]
fn one_command_cannot_switch_on_two_outputs_of_an_interlock() {
    let outputs = [("up", 5, "door"), ("down", 6, "door"), ("fan", 13, "air")];
    let tables = outputs
        .map(|(name, line, group)| format!("{}interlock = '{group}'\n", output_config(name, line)));
    let cluster = start_cluster(1, &format!("gpio = 'simulated'\n{}", tables.concat()));
    wait_for_state(&cluster, "m0/fan", "off");
    let cli = cluster.cli(0);

    for command in ["on", "toggle", "on --for 1m"] {
        let error = cli.fails(format!("gpio set fan up down {command}"));
        assert_contains(&error, "m0/up and m0/down share the interlock \"door\"");
    }
    for output in ["m0/fan", "m0/up", "m0/down"] {
        assert!(read_device_info(&cluster, output)["presses"].is_null(), "{output}");
    }

    cli.ok("gpio set up down off");
    cli.ok("gpio set up fan on");
}
