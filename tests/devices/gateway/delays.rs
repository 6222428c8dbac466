//! Tests that a delayed command does not run late, and that "off" does not wait.

use std::thread;
use std::time::{Duration, Instant};

use test_support::Cluster;
use test_support::fault::Hold;
use test_support::server::free_address;

use super::interfaces::{Interface, output_for};
use super::{House, OTHER, OWNER, PUMP_LINE};
use crate::devices::fixture::pigpio::{Command, HIGH, LOW, NOT_PERMITTED, OUTPUT, PigpioClient};
use crate::devices::fixture::{input_config, output_config, start_cluster};

/// Longer than a command stays valid, and shorter than its lease.
const STALL: Duration = Duration::from_secs(14);

/// With two boards, nothing is committed while one of their disks stalls. A raw toggle must
/// expire too.
fn check_pulse_during_stall(stalled: usize, leader: usize, send_pulse: fn(&House)) {
    let mut cluster = Cluster::named(&["m0", "m1"]);
    // With these timeouts, the boards do not notice the stall.
    cluster
        .flags
        .extend(["--heartbeat-interval=250", "--election-timeout=2500"].map(str::to_owned));
    let disk = Hold::new(cluster.server_mut(stalled), "WAL sync");
    let house = House::start_with(OTHER, cluster);
    house.cluster.move_leader_to(leader);
    // The sender now has a lease for its commands, so its next write is the pulse.
    house.wait_for_owner();

    disk.begin();
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(STALL);
            disk.release();
        });
        scope.spawn(|| house.send(Interface::Put, "toggle").unwrap_err());
        send_pulse(&house);
    });

    house.assert_never_on();
}

fn pulse_over_http(house: &House) {
    house.send(Interface::Http, "pulse").unwrap_err();
}

#[test]
#[ignore = "slow"]
fn a_raw_on_for_a_momentary_output_does_not_outlast_a_stall() {
    check_pulse_during_stall(OTHER, OTHER, |house| {
        let key = format!("devices/m0/{}/set", output_for("pulse"));
        house.cluster.cli(OTHER).fails(["put", &key, "on", "--command-timeout=30s"]);
    });
}

#[test]
#[ignore = "slow"]
fn a_pulse_does_not_outlast_a_stall_of_the_leader() {
    check_pulse_during_stall(OTHER, OTHER, pulse_over_http);
}

#[test]
#[ignore = "slow"]
fn a_pulse_does_not_outlast_a_stall_of_its_sender() {
    check_pulse_during_stall(OTHER, OWNER, pulse_over_http);
}

#[test]
#[ignore = "slow"]
fn a_pulse_does_not_outlast_a_stall_of_its_board() {
    check_pulse_during_stall(OWNER, OTHER, pulse_over_http);
}

#[test]
#[ignore = "slow"]
fn pigpio_calls_fail_for_a_board_that_has_just_died() {
    let mut house = House::start(OTHER);
    let mut client = PigpioClient::connect(house.pigpio[OTHER]);
    client.ok(Command::Write, PUMP_LINE, LOW);
    house.kill_owner();

    for (command, p1, p2) in [
        (Command::Write, PUMP_LINE, HIGH),
        (Command::SetDutyCycle, PUMP_LINE, 255),
        (Command::SetLines, 1 << PUMP_LINE, 0),
        (Command::SetMode, 5, OUTPUT),
    ] {
        assert_eq!(client.call(command, p1, p2), NOT_PERMITTED, "{command:?}");
        // Reads fail too once the board counts as offline.
        let level = client.get(Command::Read, PUMP_LINE);
        assert!(level == LOW as i32 || level == NOT_PERMITTED, "{level} after {command:?}");
    }
    assert!(house.waiting().is_empty());

    house.cluster.spawn(OWNER);
    house.assert_never_on();
}

#[test]
#[ignore = "slow"]
fn a_local_pigpio_write_waits_for_the_hardware() {
    let address = free_address();
    let interlock = "interlock = 'fan'\ninterlock-pause = '500ms'\n";
    let config = format!(
        "gpio = 'simulated'\npigpio = '{address}'\n{}{}{interlock}{}{interlock}",
        input_config("button", 4),
        output_config("slow", 5),
        output_config("fast", 6),
    );
    let _cluster = start_cluster(1, &config);
    let mut client = PigpioClient::connect(address);

    for line in [5, 6] {
        client.ok(Command::Write, line, HIGH);
        assert_eq!(client.read(line), HIGH);
    }

    // The input cannot be written, but that does not keep the output on.
    assert_eq!(client.call(Command::ClearLines, (1 << 4) | (1 << 6), 0), NOT_PERMITTED);
    assert_eq!(client.read(6), LOW);
}

#[test]
#[ignore = "slow"]
fn other_mqtt_commands_do_not_crowd_out_off() {
    let house = House::start(OWNER);
    let mut probe = house.probe();
    probe.set_pump(true);

    // m2 has no devices, so each of these commands waits five seconds for a response.
    for index in 0..300 {
        house.broker.publish(&format!("solder/m2/lamp{index}/set"), "on");
    }
    let started = Instant::now();
    house.send(Interface::Mqtt, "off").unwrap();

    assert_eq!(probe.wait_for_edges(1), ["pump off"]);
    assert!(started.elapsed() < Duration::from_secs(4));
}

#[test]
#[ignore = "slow"]
fn a_rejected_mqtt_command_does_not_replace_off() {
    let house = House::start(OTHER);
    let mut probe = house.probe();
    probe.set_pump(true);

    house.send(Interface::Mqtt, "off").unwrap();
    house.send(Interface::Mqtt, "40%").unwrap();

    assert_eq!(probe.wait_for_edges(1), ["pump off"]);
}
