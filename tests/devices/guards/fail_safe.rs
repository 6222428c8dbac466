//! Tests that `solder fail-safe` respects guards. systemd runs that command after the server has
//! exited, to give each output its `failsafe` level.
//!
//! A *guard* keeps an output off. It is either a limit (`gpio limit --while CONDITION`) or the
//! command `off --keep`. A `virtual` output has no hardware, and a `command` output is switched by
//! a program.

use test_support::wait;

use super::{outputs_config, start_with_relay, wait_until_off};
use crate::devices::fixture::{
    cut_power, recorded_levels, run_fail_safe, set_config, start_cluster,
};

#[test]
fn fail_safe_switches_guarded_outputs_off_after_a_power_cut() {
    let config = "
        [devices.holiday]
        virtual = true
        [devices.heater]
        command = '$DIR/relay heater'
        run-at-startup = false
        [devices.pump]
        command = '$DIR/relay pump'
        failsafe = 'on'
        [devices.vent]
        command = '$DIR/relay vent'
        failsafe = 'on'
    ";
    let mut cluster = start_with_relay(config);
    wait_until_off(&cluster, &["holiday", "heater"]);
    let cli = cluster.cli(0);
    cli.ok("gpio limit m0/heater --while 'm0/holiday off'");
    cli.ok("gpio set m0/heater on");
    cli.ok("gpio set m0/pump off --keep");

    cut_power(cluster.server_mut(0));

    // The pump's guard takes precedence over its failsafe. The vent has no guard.
    // The heater has no failsafe, but nothing enforces its limit now, so it goes off too.
    assert_eq!(run_fail_safe(cluster.server(0)), "heater is off\npump is off\nvent is on\n");
    assert_eq!(recorded_levels(cluster.server(0), "heater").last().unwrap(), "off");
}

#[test]
#[ignore = "slow"]
fn fail_safe_keeps_a_renamed_output_off() {
    let config = |name| outputs_config(&[name]) + "failsafe = 'on'\n";
    let mut cluster = start_cluster(1, &config("pump"));
    wait::until("the pump is reported", || cluster.value(0, "devices/m0/pump").is_some());
    cluster.cli(0).ok("gpio set m0/pump off --keep");

    cut_power(cluster.server_mut(0));
    set_config(cluster.server_mut(0), &config("sump"));

    // The sump has the pump's line, so it inherits the guard, which beats the failsafe "on".
    assert_eq!(run_fail_safe(cluster.server(0)), "sump is off\n");
}

/// A momentary output only sends pulses, like a door opener. Any call of its program could open the
/// door.
#[test]
#[ignore = "slow"]
fn fail_safe_does_not_trigger_a_limited_momentary_output() {
    let config = "
        [devices.holiday]
        virtual = true
        [devices.door]
        command = '$DIR/relay door'
        pulse = '50ms'
        run-at-startup = false
    ";
    let mut cluster = start_with_relay(config);
    wait_until_off(&cluster, &["holiday", "door"]);
    cluster.cli(0).ok("gpio limit m0/door --while 'm0/holiday off'");

    cluster.kill(0);

    assert_eq!(run_fail_safe(cluster.server(0)), "");
    assert!(!cluster.dir(0).join("relay.door").exists());
}
