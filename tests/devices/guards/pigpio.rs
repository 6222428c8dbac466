//! Tests that guards hold against clients of pigpio, a network protocol that drives GPIO lines
//! directly.
//!
//! A *guard* keeps an output off. It is either a limit (`gpio limit --while CONDITION`) or the
//! command `off --keep`. The board `m0` records its guards on disk.

use test_support::server::free_address;
use test_support::{Cluster, wait};

use super::{outputs_config, recorded_guards, wait_until_off};
use crate::devices::fixture::pigpio::{
    Command, HIGH, INPUT, LOW, NOT_PERMITTED, OUTPUT, PULL_UP, PigpioClient,
};
use crate::devices::fixture::{restart_with_config, start_cluster, wait_for_state};

/// The line of the first output in the config.
const PUMP: u32 = 10;

/// A client's first call makes this line the output `GPIO17`.
const UNCONFIGURED_LINE: u32 = 17;

const FULL_DUTY_CYCLE: u32 = 255;

/// Starts a board with these outputs, and connects a pigpio client.
fn start_with_pigpio(names: &[&str]) -> (Cluster, PigpioClient) {
    let address = free_address();
    let cluster = start_cluster(1, &format!("pigpio = '{address}'\n{}", outputs_config(names)));
    (cluster, PigpioClient::connect(address))
}

#[test]
#[ignore = "slow"]
fn pigpio_clients_on_any_board_cannot_override_a_limit() {
    let local = free_address();
    let remote = free_address();
    let config = format!("pigpio = '{local}'\n{}", outputs_config(&["pump", "valve"]));
    let mut cluster = start_cluster(2, &config);
    // With `=m0`, the pigpio clients of m1 control the lines of m0.
    let remote_config = format!("pigpio = '{remote}=m0'\n{}", outputs_config(&[]));
    restart_with_config(&mut cluster, 1, &remote_config);
    wait_until_off(&cluster, &["valve"]);
    let cli = cluster.cli(0);
    cli.ok("gpio limit m0/pump --while 'm0/valve on'");

    for address in [local, remote] {
        // m1 reads the limit from its own store, so it must have caught up.
        cluster.wait_until_serving(1);
        let mut client = PigpioClient::connect(address);

        // While the valve is off, the pump can only be switched off.
        wait::until("the write is rejected", || {
            client.call(Command::Write, PUMP, HIGH) == NOT_PERMITTED
        });
        client.ok(Command::Write, PUMP, LOW);
        assert_eq!(client.call(Command::Write, PUMP, HIGH), NOT_PERMITTED);

        cli.ok("gpio set m0/valve on");
        client.retry_write(PUMP, HIGH);
        wait_for_state(&cluster, "m0/pump", "on");

        cli.ok("gpio set m0/valve off");
        wait_for_state(&cluster, "m0/pump", "off");
    }
}

/// The override is the command `off --keep`.
#[test]
#[ignore = "slow"]
fn pigpio_line_settings_do_not_end_an_override() {
    let (mut cluster, mut client) = start_with_pigpio(&[]);
    wait::until("PWM starts", || {
        client.call(Command::SetDutyCycle, UNCONFIGURED_LINE, FULL_DUTY_CYCLE) == 0
    });
    wait_for_state(&cluster, "m0/GPIO17", "on");
    cluster.cli(0).ok("gpio set m0/GPIO17 off --keep");

    for (command, value) in [
        (Command::SetFrequency, 100),
        (Command::SetPull, PULL_UP),
        (Command::SetMode, INPUT),
        (Command::SetMode, OUTPUT),
    ] {
        // pigpio's errors are negative.
        assert!(client.call(command, UNCONFIGURED_LINE, value) >= 0, "{command:?}");
    }

    cluster.stop(0);
    assert_eq!(recorded_guards(&cluster), "off GPIO17\n");
}

#[test]
#[ignore = "slow"]
fn a_limited_line_goes_off_when_its_pigpio_client_releases_it() {
    let (mut cluster, mut client) = start_with_pigpio(&["valve"]);
    client.retry_write(UNCONFIGURED_LINE, HIGH);
    wait_for_state(&cluster, "m0/GPIO17", "on");
    cluster.cli(0).ok("gpio limit m0/GPIO17 --while 'm0/valve off'");

    // A script that exits makes its line an input. The pull-up must not switch the line on.
    client.ok(Command::SetMode, UNCONFIGURED_LINE, INPUT);
    client.ok(Command::SetPull, UNCONFIGURED_LINE, PULL_UP);

    wait_for_state(&cluster, "m0/GPIO17", "off");
    cluster.stop(0);
    assert_eq!(recorded_guards(&cluster), "limit GPIO17\n");
}
