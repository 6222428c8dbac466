//! Sends on, toggle, pulse and off through every interface. Each test is one situation, and checks
//! both the responses and the real levels.

use std::thread;

use test_support::{Cluster, wait};

use super::interfaces::{Interface, output_for, read_csrf_header};
use super::probe::Probe;
use super::{House, OTHER, OWNER};
use crate::devices::fixture::connections::{EVENT_STREAM, ExhaustedConnections, limit_connections};
use crate::devices::fixture::copying::CopyingBoard;
use crate::devices::full_store::fill_store;

/// Each command, with the changes that it causes. The pump is on before "off", and otherwise off.
const COMMANDS: [(&str, &[&str]); 4] = [
    ("on", &["pump on"]),
    ("toggle", &["pump on"]),
    ("pulse", &["door on", "door off"]),
    ("off", &["pump off"]),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Expected {
    /// The request succeeds, and the output switches.
    Switches,
    /// The request fails, and nothing switches.
    Fails,
    /// Like `Fails`, but the request may first wait several seconds for a leader.
    TimesOut,
    /// The request succeeds, and nothing switches.
    ChangesNothing,
    /// The output switches, but the request fails because its key was not stored.
    SwitchesUnstored,
    /// The interface cannot be used.
    NotConnected,
}

fn cells() -> impl Iterator<Item = (Interface, &'static str, &'static [&'static str])> {
    let all = Interface::ALL
        .into_iter()
        .flat_map(|interface| COMMANDS.map(|(command, edges)| (interface, command, edges)));
    all.filter(|(interface, command, _)| interface.has_command(command))
}

fn check_all(house: &House, probe: &mut Probe, expect: impl Fn(Interface, &str) -> Expected) {
    thread::scope(|scope| {
        for (interface, command, _) in cells() {
            if expect(interface, command) == Expected::TimesOut {
                scope.spawn(move || house.send(interface, command).unwrap_err());
            }
        }
    });
    assert!(probe.take_edges().is_empty());

    for (interface, command, edges) in cells() {
        let expected = expect(interface, command);
        if matches!(expected, Expected::TimesOut | Expected::NotConnected) {
            continue;
        }

        let switches = matches!(expected, Expected::Switches | Expected::SwitchesUnstored);
        let succeeds = matches!(expected, Expected::Switches | Expected::ChangesNothing);
        println!("{command} through {interface:?}: {expected:?}");

        probe.set_pump(switches && command == "off");
        check_response(house, interface, command, succeeds);
        if expected == Expected::ChangesNothing {
            wait::until("the board has handled the command", || house.waiting().is_empty());
        }

        // All other interfaces respond only after the output has switched.
        let edges = if switches { edges } else { &[] };
        if interface.is_raw() || interface == Interface::Mqtt {
            assert_eq!(probe.wait_for_edges(edges.len()), edges);
        } else {
            assert_eq!(probe.take_edges(), edges);
        }
    }
}

fn check_response(house: &House, interface: Interface, command: &str, succeeds: bool) {
    let failures = house.mqtt_failures();
    let response = house.send(interface, command);

    if interface == Interface::Mqtt && !succeeds {
        wait::until("the failure is logged", || house.mqtt_failures() > failures);
    } else {
        assert_eq!(response.is_ok(), succeeds, "{command} through {interface:?}: {response:?}");
    }
}

/// What the output's own board does while it cannot write to the store.
fn without_store(interface: Interface, command: &str) -> Expected {
    match (interface.is_etcd(), command) {
        (false, _) => Expected::Switches,
        (true, "off") => Expected::SwitchesUnstored,
        (true, _) => Expected::TimesOut,
    }
}

#[test]
#[ignore = "slow"]
fn a_local_output() {
    let house = House::start(OWNER);
    check_all(&house, &mut house.probe(), |_, _| Expected::Switches);
}

#[test]
#[ignore = "slow"]
fn a_remote_output() {
    let house = House::start(OTHER);
    check_all(&house, &mut house.probe(), |_, _| Expected::Switches);
}

#[test]
#[ignore = "slow"]
fn a_dead_board() {
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    cluster.set_env(OWNER, "SOLDER_TEST_SPEEDUP", "10");
    let mut house = House::start_with(OTHER, cluster);
    let cli = house.cluster.cli(OTHER);
    house.kill_owner();
    wait::until("m0 is offline", || {
        cli.json("gpio list")["devices"]["m0/pump"]["health"] == "away"
    });

    for (interface, command, _) in cells() {
        check_response(&house, interface, command, interface.is_raw());

        // A key without a lease waits for its board.
        if interface.is_raw() {
            let output = format!("m0/{}", output_for(command));
            assert_eq!(house.waiting(), [output.as_str()]);
            cli.ok(["gpio", "cancel", &output]);
        }
        assert!(house.waiting().is_empty(), "{command} through {interface:?}");
    }

    house.cluster.spawn(OWNER);
    house.assert_never_on();
}

#[test]
#[ignore = "slow"]
fn a_full_store() {
    for via in [OWNER, OTHER] {
        let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
        cluster.flags.push("--quota-backend-bytes=1000000".to_owned());
        let house = House::start_with(via, cluster);
        let mut probe = house.probe();
        fill_store(&house.cluster);

        check_all(&house, &mut probe, |interface, command| {
            let needs_store = via == OTHER || interface.is_raw();
            if needs_store && command != "off" { Expected::Fails } else { Expected::Switches }
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_tripped_limit() {
    for via in [OWNER, OTHER] {
        let house = House::start(via);
        for output in ["pump", "door"] {
            house.cluster.cli(OWNER).ok(format!("gpio limit m0/{output} --while 'm0/valve on'"));
        }

        check_all(&house, &mut house.probe(), |interface, command| {
            if interface.is_raw() || command == "off" {
                Expected::ChangesNothing
            } else {
                Expected::Fails
            }
        });

        house.cluster.cli(OWNER).ok("gpio set m0/valve on");
        house.assert_never_on();
    }
}

/// Starts four boards, and kills the two that have no clients.
fn start_without_quorum(via: usize) -> House {
    let mut house = House::start_with(via, Cluster::named(&["m0", "m1", "m2", "m3"]));
    house.cluster.move_leader_to(2);
    house.cluster.kill(2);
    house.cluster.kill(3);

    wait::until("the leader is lost", || house.cluster.wait_for_status(via).leader == 0);
    house
}

#[test]
#[ignore = "slow"]
fn no_quorum_on_the_outputs_board() {
    let house = start_without_quorum(OWNER);
    check_all(&house, &mut house.probe(), without_store);
}

#[test]
#[ignore = "slow"]
fn no_quorum_on_another_board() {
    let mut house = start_without_quorum(OTHER);
    check_all(&house, &mut house.probe(), |interface, _| {
        if interface == Interface::Mqtt { Expected::Fails } else { Expected::TimesOut }
    });

    house.cluster.spawn(2);
    house.assert_never_on();
}

#[test]
#[ignore = "slow"]
fn a_board_that_is_copying_the_store() {
    let mut house = House::start(OWNER);
    let _copying = CopyingBoard::start(&mut house.cluster, OWNER);
    house.csrf_header = read_csrf_header(house.cluster.address(OWNER));

    // The board has restarted, and needs the store to become the MQTT publisher again.
    check_all(&house, &mut house.probe(), |interface, command| match interface {
        Interface::Mqtt => Expected::NotConnected,
        _ => without_store(interface, command),
    });
}

#[test]
#[ignore = "slow"]
fn exhausted_connections() {
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    limit_connections(cluster.server_mut(OWNER));
    let house = House::start_with(OWNER, cluster);

    let _clients = ExhaustedConnections::with(house.cluster.server(OWNER), EVENT_STREAM);
    check_all(&house, &mut house.probe(), |_, _| Expected::Switches);
}
