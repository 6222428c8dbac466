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

/// Longer than a command stays valid.
const STALL: Duration = Duration::from_secs(14);

/// Starts two boards, so that nothing is committed while the returned disk stalls.
fn start_with_stalling_disk(stalled: usize, leader: usize) -> (House, Hold) {
    let mut cluster = Cluster::named(&["m0", "m1"]);
    // With these timeouts, the boards do not notice the stall.
    cluster
        .flags
        .extend(["--heartbeat-interval=250", "--election-timeout=2500"].map(str::to_owned));
    let disk = Hold::new(cluster.server_mut(stalled), "WAL sync");
    let house = House::start_with(OTHER, cluster);
    house.cluster.move_leader_to(leader);
    house.wait_for_owner();
    (house, disk)
}

/// "On" pulses a momentary output.
fn check_puts_during_stall(stalled: usize, leader: usize) {
    let (house, disk) = start_with_stalling_disk(stalled, leader);
    let key = format!("devices/m0/{}/set", output_for("pulse"));

    disk.begin();
    thread::scope(|scope| {
        scope.spawn(|| {
            thread::sleep(STALL);
            disk.release();
        });
        scope.spawn(|| house.send(Interface::Put, "toggle").unwrap_err());
        house.cluster.cli(OTHER).fails(["put", &key, "on", "--command-timeout=30s"]);
    });

    house.assert_never_on();
}

#[test]
#[ignore = "slow"]
fn a_raw_pulse_or_toggle_does_not_outlast_a_stall_of_the_leader() {
    check_puts_during_stall(OTHER, OTHER);
}

#[test]
#[ignore = "slow"]
fn a_raw_pulse_or_toggle_does_not_outlast_a_stall_of_its_board() {
    check_puts_during_stall(OWNER, OTHER);
}

#[test]
#[ignore = "slow"]
fn a_command_for_another_board_waits_for_no_disk() {
    for (stalled, leader) in [(OTHER, OTHER), (OTHER, OWNER), (OWNER, OTHER)] {
        let (house, disk) = start_with_stalling_disk(stalled, leader);
        let mut probe = house.probe();
        house.wait_for_owner();

        disk.begin();
        house.send(Interface::Http, "pulse").unwrap();
        assert_eq!(probe.take_edges(), ["door on", "door off"]);

        disk.release();
        house.wait_for_owner();
        assert!(probe.take_edges().is_empty());
    }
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

    // Each of these commands waits five seconds for a response.
    house.cluster.move_leader_to(OWNER);
    house.cluster.pause(2);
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
