//! What an access token can learn about devices, and what it leaves behind.

use std::thread;
use std::time::Duration;

use serde_json::json;
use test_support::{Cli, Cluster, assert_contains, wait};

use super::fixture::server::{DeviceServer, NOON};
use super::fixture::{
    install_recording_relay, read_key, recorded_levels, restart_with_config, wait_for_key,
    wait_for_state,
};
use super::overload::serve_https;

const HEATER: &str = r#"
[devices.heater]
line = "GPIO17"
direction = "output"

[devices.floor]
sensor = "28-0316a2790dd1"
"#;

/// Creates a token with these flags, and returns a client that presents it.
fn client_with_token(owner: &Cli, name: &str, flags: &str) -> Cli {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    owner.ok(format!("access new {name} {flags} --token-file {}", file.display()));

    let token = std::fs::read_to_string(file).unwrap();
    owner.clone().env("SOLDER_USER", token.trim())
}

#[test]
#[ignore = "slow"]
fn a_limit_shows_its_reading_only_to_clients_that_see_all_devices() {
    let board = DeviceServer::start("bath", HEATER, NOON);
    let guest = client_with_token(&board.cli, "guest", "--device bath/heater");
    board.cli.wait_for("gpio get bath/floor", |reading| reading.starts_with("22"));
    board.cli.ok("gpio limit bath/heater --while 'bath/floor below 15 until 16'");

    assert_contains(&board.cli.fails("gpio set bath/heater on"), "bath/floor is 22");
    assert_contains(&guest.fails("gpio set bath/heater on"), "bath/floor is too high");

    // The board responds to a stored command in a key that the guest may read.
    guest.ok("put devices/bath/heater/set on");
    let report = guest.wait_for("get devices/bath/heater/info", |info| info.contains("it needs"));
    assert!(!report.contains("is 22"), "{report}");
}

/// A command for a board that has not joined waits like one for an offline board.
#[test]
#[ignore = "slow"]
fn waiting_commands_end_with_their_token() {
    let board = DeviceServer::start("bath", HEATER, NOON);
    let owner = &board.cli;
    let has_command = |name: &str| !owner.ok(format!("get devices/shed/{name}/set")).is_empty();

    owner.ok("put devices/shed/lamp/set on");
    for (name, flags) in [("guest", ""), ("anna", ""), ("visitor", "--ttl 5s")] {
        let client = client_with_token(owner, name, &format!("--prefix devices/shed/ {flags}"));
        client.ok(format!("put devices/shed/{name}/set on"));
    }

    owner.ok("access revoke guest");
    assert!(!has_command("guest"));

    wait::until("the expired token's command is withdrawn", || !has_command("visitor"));
    assert!(has_command("anna") && has_command("lamp"));
}

const RELAYS: &str = "
[devices.door]
command = '$DIR/relay door'

[devices.lamp]
command = '$DIR/relay lamp'
";

/// Returns a cluster whose board `m0` has `RELAYS`, and is offline.
fn cluster_with_offline_relays() -> Cluster {
    let mut cluster = Cluster::with_voters(3);
    install_recording_relay(cluster.server(0));
    restart_with_config(&mut cluster, 0, RELAYS);
    serve_https(&mut cluster, 1);
    wait_for_state(&cluster, "m0/door", "off");
    wait_for_state(&cluster, "m0/lamp", "off");

    cluster.stop(0);
    cluster.cli(1).retry("put has-leader yes");
    cluster
}

/// Queues "on" for an output of `m0`, with a new token that is named after the output.
fn queue_on(cluster: &Cluster, output: &str, flags: &str) {
    let flags = format!("--prefix devices/m0/{output}/ {flags}");
    client_with_token(&cluster.cli(1), output, &flags)
        .ok(format!("put devices/m0/{output}/set on"));
}

/// Starts all boards, and checks that only the lamp's command runs.
fn assert_only_lamp_comes_on(mut cluster: Cluster) {
    cluster.start_all();

    wait_for_state(&cluster, "m0/lamp", "on");
    wait::until("the command is withdrawn", || read_key(&cluster, "devices/m0/door/set") != "on");
    assert!(!recorded_levels(cluster.server(0), "door").contains(&"on".to_owned()));
}

#[test]
#[ignore = "slow"]
fn drops_the_command_of_a_token_that_expired_while_all_boards_were_off() {
    let mut cluster = cluster_with_offline_relays();
    queue_on(&cluster, "lamp", "--ttl 1h");
    queue_on(&cluster, "door", "--ttl 10s");

    cluster.kill(1);
    cluster.kill(2);
    // No server runs that could report the expiry.
    thread::sleep(Duration::from_secs(10));

    assert_only_lamp_comes_on(cluster);
}

#[test]
#[ignore = "slow"]
fn drops_the_command_of_an_expiring_token_after_a_power_cut_of_unknown_length() {
    let mut cluster = cluster_with_offline_relays();
    queue_on(&cluster, "lamp", "");
    queue_on(&cluster, "door", "--ttl 1h");

    cluster.kill(1);
    cluster.kill(2);
    // Without these files, each start looks like a reboot with an unconfirmed clock.
    for member in cluster.all() {
        cluster.set_env(member, "SOLDER_TEST_CLOCK_ROOT", "/nonexistent");
    }

    assert_only_lamp_comes_on(cluster);
}

/// `auto` ends `off --for` as its timer does.
#[test]
#[ignore = "slow"]
fn an_output_returns_after_a_revocation_only_to_the_level_of_another_client() {
    let mut board = DeviceServer::start("bath", HEATER, NOON);
    board.cli.ok("gpio set bath/GPIO5 on");
    let guest = client_with_token(&board.cli, "guest", "--switch-devices");
    guest.ok("gpio set bath/heater on");
    for output in ["heater", "heater", "GPIO5"] {
        assert_contains(&guest.ok(format!("gpio set bath/{output} off --for 1h")), "then on");
    }
    board.restart();

    board.cli.retry("access revoke guest");

    for output in ["heater", "GPIO5"] {
        board.cli.retry(format!("gpio set bath/{output} auto"));
    }
    board.wait_for_state("bath/GPIO5", "on");
    assert_eq!(board.cli.ok("gpio get bath/heater"), "off\n");
}

/// Both switches are off, so a rule with the condition `m0/door off` wants its output on.
const ROOM: &str = "
[devices.door]
virtual = true

[devices.window]
virtual = true

[devices.heater]
command = '$DIR/relay heater'
";

const GUEST: &str = "--device m0/heater --read-prefix devices/m0/";

/// Returns a cluster whose board `m0` has `ROOM`.
fn start_room(size: usize) -> Cluster {
    let mut cluster = Cluster::with_voters(size);
    install_recording_relay(cluster.server(0));
    restart_with_config(&mut cluster, 0, ROOM);
    serve_https(&mut cluster, size - 1);
    wait_for_state(&cluster, "m0/heater", "off");
    cluster
}

#[test]
#[ignore = "slow"]
fn the_rules_and_overrides_of_a_token_for_single_devices_end_with_it() {
    let cluster = start_room(1);
    let owner = cluster.cli(0);
    owner.ok("gpio rule m0/heater own --while 'm0/window on'");

    for command in [
        "gpio rule m0/heater mine --while 'm0/door off'",
        "put devices/m0/heater/wire/m0/door 'follow invert'",
        "gpio set m0/heater on --keep",
        "gpio set m0/heater on --for 30d",
    ] {
        client_with_token(&owner, "guest", GUEST).ok(command);
        wait_for_state(&cluster, "m0/heater", "on");

        assert!(!owner.run("access revoke guest").stderr.contains("mine"));
        wait_for_state(&cluster, "m0/heater", "off");
    }

    let heater = owner.json("gpio get m0/heater");
    assert_eq!(heater["rules"], json!({"own": "on while m0/window on"}));
    assert!(heater["wires"].is_null(), "{heater}");
}

#[test]
#[ignore = "slow"]
fn what_others_have_set_up_outlasts_a_token() {
    let cluster = start_room(1);
    let owner = cluster.cli(0);
    let guest = client_with_token(&owner, "guest", GUEST);
    let script = client_with_token(&owner, "script", "--prefix devices/m0/");
    script.ok("gpio rule m0/heater frost --while 'm0/window on'");
    script.ok("gpio set m0/door on --keep");

    for command in [
        "gpio rule m0/heater frost --while 'm0/door on'",
        "gpio rule m0/heater frost --pause",
        "del devices/m0/heater/rule/frost",
        "del --prefix devices/m0/heater/rule/",
        "put devices/m0/heater/combine all",
    ] {
        assert_contains(&guest.fails(command), "only the rules that it has written");
    }
    let temporary = "put devices/m0/heater/rule/mine 'on while m0/door on' --ttl 1h";
    assert_contains(&guest.fails(temporary), "cannot have another lease");
    let holding = "put devices/m0/heater/wire/m0/door 'follow if-unknown hold'";
    assert_contains(&guest.fails(holding), "must go off");

    // The owner adopts a rule by writing it.
    guest.ok("gpio rule m0/heater mine --while 'm0/door off'");
    guest.ok("gpio rule m0/heater mine --while 'm0/door on'");
    owner.ok("gpio rule m0/heater mine --while 'm0/door on'");
    owner.ok("access revoke guest");
    owner.ok("access revoke script");

    assert_eq!(owner.json("gpio get m0/heater")["rules"].as_object().unwrap().len(), 2);
    assert_eq!(owner.ok("gpio get m0/door"), "on\n");
}

#[test]
#[ignore = "slow"]
fn a_rule_ends_with_its_token_after_a_rename_and_without_a_quorum() {
    let mut cluster = start_room(3);
    let guest = client_with_token(&cluster.cli(2), "guest", &format!("{GUEST} --ttl 20s"));
    guest.ok("gpio rule m0/heater mine --while 'm0/door off'");
    restart_with_config(&mut cluster, 0, &ROOM.replace("devices.heater", "devices.stove"));
    wait_for_state(&cluster, "m0/stove", "on");

    cluster.kill(1);
    cluster.kill(2);
    wait::until("the token expires", || {
        recorded_levels(cluster.server(0), "heater").last().is_some_and(|level| level == "off")
    });

    let levels_before = recorded_levels(cluster.server(0), "heater").len();
    cluster.kill(0);
    cluster.spawn(0);
    cluster.cli(0).wait_for("gpio get m0/stove", |state| state == "off\n");
    cluster.spawn(1);
    wait_for_state(&cluster, "m0/stove", "off");
    wait_for_key(&cluster, "devices/m0/stove/rule/mine", "");

    let levels = recorded_levels(cluster.server(0), "heater");
    assert!(!levels[levels_before..].contains(&"on".to_owned()), "{levels:?}");
}
