//! Tests inputs on a GPIO expander and channels of a PWM chip, against fake kernel drivers.
//!
//! The server runs in a mount namespace with its own `/dev` and `/sys`, and preloads the library
//! `fake_drivers.c`. A test controls the fake hardware by creating and removing files:
//!
//! | File | While it exists |
//! |---|---|
//! | `dev/pressed` | The expander's inputs are high |
//! | `dev/unplugged` | Reads from the expander fail |
//! | `dev/interrupt` | The expander accepts requests for interrupts, but never sends one |
//! | `udev-is-busy`, in the PWM chip | Writes to a channel are denied |
//!
//! As on a PCA9685, all PWM channels share one period, which can change only while no other channel
//! is enabled.
//!
//! The server is the board `shed`. In Linux's PWM interface, a process writes a channel's number to
//! `export` to get the directory `pwmN`. udev then grants access to that directory, with a delay.

mod lines;

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use test_support::http::Connection;
use test_support::{Cli, Server, golden, require, wait};

use super::fixture::wait_until_equal;

const BUTTON: &str = "[devices.button]\nline = 'mcp23017:4'\ndebounce = '20ms'\n";

/// The server logs this when polling finds a change for which it got no interrupt.
const NO_INTERRUPT_MARKER: &str = "changed without an interrupt";

const PWM_CHIP: &str = "sys/class/pwm/pwmchip0";

/// Runs a command with the files and the drivers in the directory `$0`.
const WITH_FAKE_DRIVERS: &str = r#"
    mount --bind "$0/sys" /sys && mount --bind "$0/dev" /dev &&
    exec env LD_PRELOAD="$0/drivers.so" "$@"
"#;

/// Creates a directory with the compiled drivers, and with the server's `dev` and `sys`.
fn fake_hardware() -> TempDir {
    let root = compile_drivers(include_str!("fake_drivers.c"));
    write_file(&root, "dev/gpiochip0", "");
    // The PWM chip has 16 channels.
    write_file(&root, &format!("{PWM_CHIP}/npwm"), "16");
    root
}

fn compile_drivers(source: &str) -> TempDir {
    require::preloading();
    require::solder();
    require::root("for mounts");
    require::programs(&["cc", "unshare"]);

    let root = TempDir::new().unwrap();
    write_file(&root, "drivers.c", source);
    Cli::new().program("cc").current_dir(&root).ok("-shared -fPIC -o drivers.so drivers.c");
    root
}

fn write_file(root: &TempDir, file: &str, text: &str) {
    let path = root.path().join(file);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

fn remove_file(root: &TempDir, file: &str) {
    fs::remove_file(root.path().join(file)).unwrap();
}

fn pwm_attribute(root: &TempDir, file: &str) -> String {
    fs::read_to_string(root.path().join(PWM_CHIP).join(file)).unwrap()
}

fn start_server(root: &TempDir, config: &str) -> Server {
    let dir = root.path().to_str().unwrap();
    Server::in_dir(root.path())
        .wrapper(["unshare", "--mount", "sh", "-c", WITH_FAKE_DRIVERS, dir])
        .args("--name shed")
        .config(config)
        .started()
}

/// Returns the JSON description of a device.
fn describe(server: &Server, device: &str) -> Value {
    let mut connection = Connection::open(server.address()).unwrap();
    let response = connection.send("GET", &format!("/devices/shed/{device}"), &[], b"");
    serde_json::from_str(response.text()).unwrap()
}

#[track_caller]
fn wait_for_state(server: &Server, device: &str, state: &str) {
    wait_until_equal(device, state, || {
        describe(server, device)["state"].as_str().unwrap_or_default().to_owned()
    });
}

/// Waits until the device has an error that mentions `part`, and returns the error.
#[track_caller]
fn wait_for_error(server: &Server, device: &str, part: &str) -> String {
    wait::until_ok(wait::TIMEOUT, || {
        let description = describe(server, device);
        match description["reason"].as_str() {
            Some(error) if error.contains(part) => Ok(error.to_owned()),
            _ => Err(description),
        }
    })
}

fn servo(channel: u32, period: &str) -> String {
    format!("[devices.servo{channel}]\npwm = 'pwmchip0:{channel}'\nperiod = '{period}'\n")
}

#[test]
#[ignore = "needs root"]
fn an_input_without_an_interrupt_is_polled_and_recovers_from_failed_reads() {
    let root = fake_hardware();
    let server = start_server(&root, BUTTON);
    wait_for_state(&server, "button", "off");

    write_file(&root, "dev/pressed", "");
    wait_for_state(&server, "button", "on");

    write_file(&root, "dev/unplugged", "");
    wait_for_state(&server, "button", "unknown");

    remove_file(&root, "dev/unplugged");
    wait_for_state(&server, "button", "on");
}

#[test]
#[ignore = "needs root"]
fn an_input_whose_interrupt_is_not_connected_works_with_one_warning() {
    let root = fake_hardware();
    write_file(&root, "dev/interrupt", "");
    let server = start_server(&root, BUTTON);
    wait_for_state(&server, "button", "off");

    write_file(&root, "dev/pressed", "");
    wait_for_state(&server, "button", "on");
    remove_file(&root, "dev/pressed");
    wait_for_state(&server, "button", "off");

    assert_eq!(server.log().matches(NO_INTERRUPT_MARKER).count(), 1);
}

#[test]
#[ignore = "needs root"]
fn sixteen_servos_start_once_udev_has_granted_access_to_the_first() {
    let root = fake_hardware();
    let udev_is_busy = format!("{PWM_CHIP}/udev-is-busy");
    write_file(&root, &udev_is_busy, "");
    let config: String = (0..16).map(|channel| servo(channel, "20ms")).collect();

    let server = start_server(&root, &config);
    golden::assert_message("no access", &wait_for_error(&server, "servo9", "access"));
    assert_eq!(pwm_attribute(&root, "export"), "0", "only the first channel is exported");

    remove_file(&root, &udev_is_busy);
    for channel in 0..16 {
        wait_for_state(&server, &format!("servo{channel}"), "off");
    }
}

#[test]
#[ignore = "needs root"]
fn channels_that_were_left_exported_do_not_block_the_period() {
    let root = fake_hardware();
    // An earlier process has left three channels exported. They are enabled, but send no pulses.
    for channel in 0..3 {
        write_file(&root, &format!("{PWM_CHIP}/pwm{channel}/duty_cycle"), "0");
    }

    // Changing the shared period needs all three disabled, which is harmless without pulses.
    let server = start_server(&root, &(servo(0, "20ms") + &servo(1, "20ms")));

    for channel in 0..2 {
        wait_for_state(&server, &format!("servo{channel}"), "off");
        assert_eq!(pwm_attribute(&root, &format!("pwm{channel}/enable")), "1");
    }
}

#[test]
#[ignore = "needs root"]
fn a_second_period_on_one_chip_fails_without_disturbing_the_first() {
    let root = fake_hardware();

    let server = start_server(&root, &(servo(0, "20ms") + &servo(1, "1ms")));

    golden::assert_message("conflict", &wait_for_error(&server, "servo1", "20ms"));
    wait_for_state(&server, "servo0", "off");
    assert_eq!(pwm_attribute(&root, "pwm0/enable"), "1");
}

#[test]
#[ignore = "needs root"]
fn a_channel_that_sends_pulses_is_not_disabled_for_another_period() {
    let root = fake_hardware();
    // Another program uses channel 5. Its pulses last for the chip's whole default period, which is
    // 5079040 ns.
    write_file(&root, &format!("{PWM_CHIP}/pwm5/duty_cycle"), "5079040");
    write_file(&root, &format!("{PWM_CHIP}/pwm5/enable"), "1");

    let server = start_server(&root, &servo(0, "20ms"));

    golden::assert_message("conflict", &wait_for_error(&server, "servo0", "pwm5"));
    assert_eq!(pwm_attribute(&root, "pwm5/enable"), "1");
}
