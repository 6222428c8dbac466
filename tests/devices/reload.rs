//! Tests what a config reload does to the devices of the board `m0`. It must leave unchanged
//! devices alone, and switch changed or removed outputs off before it replaces them.
//! `tests/core/cli/reload.rs` tests the other settings.
//!
//! `reload` replaces the whole config. `PUMP` and `LAMP` configure outputs that are switched by the
//! script `relay`, which a test can block or break. `board.calls(NAME)` lists the levels that it
//! was called with. The first is always "off", at startup.

use std::path::Path;

use test_support::program::write_script;
use test_support::server::free_address;
use test_support::{assert_contains, golden, wait};

use super::fixture::pigpio::{Command, HIGH, LOW, PigpioClient};
use super::fixture::reload::{LAMP, PUMP, ReloadFixture};
use super::fixture::{input_config, output_config, wait_for_key};

/// Simulated lines, with a cable between GPIO5 and GPIO6.
const SIMULATED: &str = "gpio = 'simulated:GPIO5=GPIO6'\n";

#[test]
#[ignore = "slow"]
fn reloads_neither_drive_an_unchanged_output_nor_restart_its_timer() {
    let board = ReloadFixture::start(PUMP);
    board.wait_for_state("pump", "off");
    board.cli.ok("gpio set m0/pump on --for 1h");

    // The class is only a label, so the pump counts as unchanged.
    board.reload(&format!("{PUMP}class = 'outlet'\n{LAMP}"));
    board.wait_for_state("lamp", "off");
    assert_eq!(board.calls("pump"), ["off", "on"]);

    // If a reload restarted the timer, it would never expire.
    board.cli.ok("gpio set m0/pump on --for 3s");
    wait::until("the timer has expired despite constant reloads", || {
        board.reload(PUMP);
        board.reload(&format!("{PUMP}{LAMP}"));
        board.calls("pump").last().is_some_and(|level| level == "off")
    });
}

/// Only one output of an interlock group is on at a time. The pause separates one output going off
/// from the next coming on, and the longest pause in the group applies to all of its outputs.
#[test]
#[ignore = "slow"]
fn a_longer_interlock_pause_does_not_interrupt_the_running_output() {
    let config = format!("{PUMP}interlock = 'power'\n{LAMP}interlock = 'power'\n");
    let board = ReloadFixture::start(&config);
    board.switch_on("pump");

    let fan = LAMP.replace("lamp", "fan") + "interlock = 'power'\ninterlock-pause = '30s'\n";
    board.reload(&(config + &fan));

    board.wait_for_state("fan", "off");
    assert_eq!(board.calls("pump"), ["off", "on"]);
}

#[test]
#[ignore = "slow"]
fn a_redefined_output_is_switched_off_by_its_old_program() {
    let board = ReloadFixture::start(PUMP);
    board.switch_on("pump");

    board.reload(&PUMP.replace("relay pump", "relay other"));

    assert_eq!(board.calls("pump"), ["off", "on", "off"]);
    wait::until("the new program has run", || board.calls("other") == ["off"]);
}

#[test]
#[ignore = "slow"]
fn a_slow_program_finishes_before_its_output_is_removed() {
    let board = ReloadFixture::start(&format!("{PUMP}{LAMP}"));
    board.wait_for_state("pump", "off");
    board.switch_on("lamp");
    board.block_relay("pump");
    board.cluster.put(0, "devices/m0/pump/set", "on");
    board.wait_until_relay_blocks("pump");

    // The reload switches the lamp off, and then has to wait for the pump's program.
    board.request_reload("");
    wait::until("the reload has begun", || board.calls("lamp") == ["off", "on", "off"]);
    golden::assert_message("command during the reload", &board.cli.fails("gpio set m0/lamp on"));
    assert_eq!(board.reload_count(), 0);

    board.unblock_relay("pump");
    wait::until("the reload has finished", || board.reload_count() == 1);
    // The log names the removed devices.
    assert_contains(&board.server().log(), "lamp, pump");
    assert_eq!(board.calls("pump"), ["off", "on", "off"]);
}

#[test]
#[ignore = "slow"]
fn an_output_that_cannot_be_switched_off_keeps_its_definition() {
    let board = ReloadFixture::start(PUMP);
    board.switch_on("pump");
    board.break_relay("pump");

    board.request_reload(LAMP);
    let condition = board.server().wait_for_condition("reload-failed");
    golden::assert_message("condition", condition["details"].as_str().unwrap());
    // The whole reload has failed, so the new lamp has not started either.
    assert!(board.calls("lamp").is_empty());

    board.repair_relay("pump");
    board.reload(LAMP);
    assert_eq!(board.calls("pump"), ["off", "on", "off"]);
    assert!(board.server().conditions("reload-failed").is_empty());
}

#[test]
#[ignore = "slow"]
fn a_mistyped_program_can_be_corrected_after_a_failed_command() {
    let board = ReloadFixture::start(&PUMP.replace("relay", "rely"));
    wait::until("a command fails with the path of the missing program", || {
        board.cli.run("gpio set m0/pump on").stderr.contains("/rely")
    });

    board.reload(PUMP);
    board.wait_for_state("pump", "off");
    assert_eq!(board.calls("pump"), ["off"]);
}

#[test]
#[ignore = "slow"]
fn lines_can_change_their_direction_and_polarity() {
    let config = [SIMULATED, &input_config("b", 6), &output_config("a", 5)].concat();
    let board = ReloadFixture::start(&config);
    board.wait_for_state("b", "off");

    // An active-low output that is off drives the cable high.
    board.reload(&(config + "active-low = true\n"));
    board.wait_for_state("b", "on");
    board.wait_for_state("a", "off");

    // The two ends of the cable swap roles.
    board.reload(&[SIMULATED, &output_config("b", 6), &input_config("a", 5)].concat());
    board.switch_on("b");
    board.wait_for_state("a", "on");
}

/// A limit keeps an output off unless its condition holds.
#[test]
#[ignore = "slow"]
fn a_limit_stays_with_its_line_when_outputs_swap_lines() {
    let config = |line_a, line_b| {
        [
            SIMULATED,
            &output_config("a", line_a),
            &output_config("b", line_b),
            &input_config("door", 7),
        ]
        .concat()
    };
    let board = ReloadFixture::start(&config(10, 11));
    board.wait_for_state("door", "off");
    board.cli.ok("gpio limit m0/a --while 'm0/door on'");

    board.reload(&config(11, 10));
    board.reload(&config(10, 11));
    board.reload(&config(11, 10));

    // The limit was set on GPIO10, which is `b` now.
    wait_for_key(&board.cluster, "devices/m0/b/limit", "while m0/door on");
    board.switch_on("a");
    assert_contains(&board.cli.fails("gpio set m0/b on"), "m0/door");
}

#[test]
#[ignore = "slow"]
fn a_limit_follows_two_renames_without_a_quorum() {
    let config = |name| [SIMULATED, &output_config(name, 10), &input_config("door", 7)].concat();
    let mut board = ReloadFixture::start_cluster(2, &config("first"));
    board.wait_for_state("door", "off");
    board.cli.ok("gpio limit m0/first --while 'm0/door on'");
    // One of two voters is not a quorum. The board must enforce the limit under each new name
    // anyway.
    board.cluster.kill(1);

    board.reload(&config("second"));
    board.reload(&config("third"));
    assert_contains(&board.cli.fails("gpio set m0/third on"), "m0/door");

    // The key can move only when the quorum is back.
    board.cluster.start_all();
    wait_for_key(&board.cluster, "devices/m0/third/limit", "while m0/door on");
    assert_eq!(board.cluster.value(0, "devices/m0/first/limit"), None);
}

/// A condition on a missing sensor is unknown, and a limit treats unknown like false.
#[test]
#[ignore = "slow"]
fn removing_the_sensor_of_a_limit_switches_its_output_off() {
    let config = format!("{PUMP}[devices.tank]\nsensor-command = '/bin/echo 50'\n");
    let board = ReloadFixture::start(&config);
    board.wait_for_state("tank", "50");
    board.cli.ok("gpio limit m0/pump --while 'm0/tank above 20 until 10'");
    board.switch_on("pump");
    board.wait_for_state("pump", "on");

    board.reload(PUMP);

    board.wait_for_state("pump", "off");
}

#[test]
#[ignore = "slow"]
fn a_late_read_of_a_redefined_sensor_is_discarded() {
    let sensor =
        |command| format!("[devices.tank]\nsensor-command = '{command}'\ninterval = '1h'\n");
    let board = ReloadFixture::start("");

    // The first sensor program blocks, then records its process ID and prints 1.
    let script = "#!/bin/sh\n\"$(dirname \"$0\")/relay\" tank $$\necho 1\n";
    write_script(&board.server().path("slow"), script);
    board.block_relay("tank");
    board.reload(&sensor("$DIR/slow"));
    board.wait_until_relay_blocks("tank");

    board.reload(&sensor("/bin/echo 2"));
    board.wait_for_state("tank", "2");

    board.unblock_relay("tank");
    let has_exited = |pid: &String| !Path::new("/proc").join(pid).exists();
    wait::until("the first program has exited", || board.calls("tank").iter().any(has_exited));

    assert_eq!(board.cli.ok("gpio get m0/tank").trim(), "2");
}

/// pigpio is a network protocol with which a client drives GPIO lines that need no config.
#[test]
#[ignore = "slow"]
fn a_pigpio_client_keeps_its_lines_unless_a_new_device_takes_them() {
    const KEPT_LINE: u32 = 10;
    const TAKEN_LINE: u32 = 11;
    let address = free_address();
    let config = format!("{SIMULATED}pigpio = '{address}'\n");
    let board = ReloadFixture::start(&config);
    let mut client = PigpioClient::connect(address);
    client.ok(Command::Write, KEPT_LINE, HIGH);
    client.ok(Command::Write, TAKEN_LINE, HIGH);

    board.reload(&(config + &output_config("lamp", TAKEN_LINE)));

    assert_eq!(client.read(KEPT_LINE), HIGH);
    assert_eq!(client.read(TAKEN_LINE), LOW, "the new lamp starts off");
    client.ok(Command::Write, TAKEN_LINE, HIGH);
    board.wait_for_state("lamp", "on");
}

/// The command was written before the output existed, so it must not apply to the new output.
#[test]
#[ignore = "slow"]
fn an_old_command_does_not_switch_on_the_first_output_of_a_board() {
    let board = ReloadFixture::start("");
    board.cluster.put(0, "devices/m0/pump/set", "on");

    board.reload(PUMP);

    board.wait_for_state("pump", "off");
    assert_eq!(board.calls("pump"), ["off"]);
}
