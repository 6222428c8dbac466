//! The status, the device list, `/kv` and limits agree on whether a board is offline.

use std::time::Duration;

use serde_json::Value;
use test_support::http::{Connection, Response};
use test_support::{Cluster, wait};

use super::fixture::{
    input_config, output_config, read_key, restart_with_config, start_cluster, wait_for_state,
};

#[test]
#[ignore = "slow"]
fn values_of_a_dead_board_count_nowhere_although_its_keys_remain() {
    let tank = format!("gpio = 'simulated'\n{}", input_config("dry", 5));
    let house = format!("gpio = 'simulated'\n{}", output_config("pump", 17));
    let mut cluster = start_cluster(3, &house);

    // With the real TTL, the tank's keys outlive it by at least 40 seconds.
    cluster.server_mut(1).use_real_time();
    restart_with_config(&mut cluster, 1, &tank);
    wait_for_state(&cluster, "m0/pump", "off");
    wait_for_state(&cluster, "m1/dry", "off");

    let cli = cluster.cli(0);
    cli.wait_for("gpio get m1/dry", |state| state.trim() == "off");
    cli.ok("gpio limit m0/pump --while 'm1/dry off'");
    cli.ok("gpio set m0/pump on");

    cluster.kill(1);
    for member in [0, 2] {
        cluster.cli(member).wait_for("gpio list", |list| list.contains("m1 is offline"));
    }
    wait_for_state(&cluster, "m0/pump", "off");
    assert_eq!(read_key(&cluster, "devices/m1/dry"), "off");
    assert!(cli.ok("gpio why m0/pump").contains("m1 is offline"));

    cluster.spawn(1);
    cli.wait_for("gpio set m0/pump on", |reply| reply.contains("on"));
    wait_for_state(&cluster, "m0/pump", "on");
}

/// Returns a cluster whose board `m1` has a lamp that is on. Its keys have the real TTL.
fn start_with_lamp() -> Cluster {
    let mut cluster = start_cluster(3, "gpio = 'simulated'");
    cluster.server_mut(1).use_real_time();
    let config = format!("gpio = 'simulated'\n{}", output_config("lamp", 17));
    restart_with_config(&mut cluster, 1, &config);

    wait_for_state(&cluster, "m1/lamp", "off");
    cluster.cli(1).ok("gpio set m1/lamp on");
    cluster.cli(0).wait_for("gpio get m1/lamp", |state| state == "on\n");
    cluster
}

fn get(cluster: &Cluster, path: &str) -> Response {
    Connection::open(cluster.address(0)).unwrap().send("GET", path, &[], b"")
}

#[test]
#[ignore = "slow"]
fn a_single_device_has_the_same_state_as_in_the_list() {
    let mut cluster = start_with_lamp();
    let cli = cluster.cli(0);
    cli.ok("put devices/m1/lamp/label Porch");
    cli.ok("gpio rule m1/lamp night --while '22:00 to 06:00'");

    let json = |cluster: &Cluster, path| {
        serde_json::from_slice::<Value>(&get(cluster, path).body).unwrap()
    };
    let wait_for_agreement = |cluster: &Cluster, health: &str| {
        for path in ["/devices/m1/lamp", "/devices/M1/GPIO17"] {
            wait::until_ok(Duration::from_secs(30), || {
                let mut listed = json(cluster, "/devices")["devices"]["m1/lamp"].take();
                listed["device"] = "m1/lamp".into();
                let single = json(cluster, path);
                if single == listed && listed["health"] == health {
                    Ok(())
                } else {
                    Err(format!("{path} is {single}, and the list has {listed}"))
                }
            });
        }
    };

    wait_for_agreement(&cluster, "healthy");
    cluster.kill(1);
    wait_for_agreement(&cluster, "away");
}

fn watch_lamp(cluster: &Cluster) -> Connection {
    let mut watch = Connection::open(cluster.address(0)).unwrap();
    watch.request("GET", "/kv/devices/m1/lamp?watch&now", &[], b"");
    watch
}

#[test]
#[ignore = "slow"]
fn the_last_level_of_an_offline_board_is_not_returned_as_current() {
    let mut cluster = start_with_lamp();
    let cli = cluster.cli(0);
    let mut open_watch = watch_lamp(&cluster);
    open_watch.read_until(r#""value":"on""#);

    cluster.pause(1);
    cli.wait_for("gpio list", |list| list.contains("m1 is offline"));

    for command in ["get", "why"] {
        let output = cli.run(format!("gpio {command} m1/lamp -w json"));
        assert!(!output.is_success() && output.stdout.contains(r#""health":"away""#), "{output:?}");
    }

    assert_eq!(get(&cluster, "/kv/devices/m1/lamp").status, 404);
    let listing = get(&cluster, "/kv/devices/m1/?prefix");
    assert!(listing.text().contains("lamp/set") && !listing.text().contains("lamp/info"));
    watch_lamp(&cluster).read_until("event: delete");
    open_watch.read_until("event: delete");
    assert_eq!(cluster.value(0, "devices/m1/lamp").as_deref(), Some("on"));

    cluster.resume(1);
    open_watch.read_until(r#""value":"on""#);

    // A board that is cut off knows no current level.
    cluster.kill(1);
    cluster.kill(2);
    open_watch.read_until("event: delete");
    watch_lamp(&cluster).read_until("event: delete");
}
