//! Expander inputs and PWM channels, against the stand-ins for kernel drivers in `fake_drivers.c`.

use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;
use test_support::http::{Connection, RESPONSE_TIMEOUT};
use test_support::program::skip_on_etcd;
use test_support::server::Server;
use test_support::skip;
use test_support::wait::until_ok;

const BUTTON: &str = "[devices.button]\nline = 'mcp23017:4'\ndebounce = '20ms'\n";

const ON: &str = r#""state":"on""#;
const OFF: &str = r#""state":"off""#;
const UNKNOWN: &str = r#""state":"unknown""#;

const PWM_CHIP: &str = "sys/class/pwm/pwmchip0";

/// Runs a command with the files and the drivers in the directory `$0`.
const WITH_FAKE_DRIVERS: &str = r#"
    mount --bind "$0/sys" /sys && mount --bind "$0/dev" /dev &&
    exec env LD_PRELOAD="$0/drivers.so" "$@"
"#;

/// Creates a directory with the compiled drivers, and with the server's `dev` and `sys`.
fn fake_hardware() -> Option<TempDir> {
    if env::var_os("SOLDER_RUNNER").is_some()
        || !cfg!(all(target_env = "gnu", target_pointer_width = "64"))
    {
        skip::unsupported("preloading a library needs a native build with glibc");
        return None;
    }
    if skip_on_etcd()
        || !skip::require_root("for mounts")
        || !skip::require_programs(&["cc", "unshare"])
    {
        return None;
    }

    let root = TempDir::new().expect("a temporary directory");
    write(&root, "dev/gpiochip0", "");
    write(&root, &format!("{PWM_CHIP}/npwm"), "16");
    write(&root, "drivers.c", include_str!("fake_drivers.c"));

    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o", "drivers.so", "drivers.c"]).current_dir(&root);
    assert!(compiler.status().expect("a C compiler").success());
    Some(root)
}

fn write(root: &TempDir, file: &str, text: &str) {
    let path = root.path().join(file);
    fs::create_dir_all(path.parent().expect("a parent directory")).expect("free space");
    fs::write(path, text).expect("free space");
}

fn remove(root: &TempDir, file: &str) {
    fs::remove_file(root.path().join(file)).expect("the file exists");
}

fn pwm_attribute(root: &TempDir, file: &str) -> String {
    fs::read_to_string(root.path().join(PWM_CHIP).join(file)).expect("the file exists")
}

fn start(root: &TempDir, config: &str) -> Server {
    write(root, "solder.toml", config);
    let dir = root.path().display().to_string();
    let runner = ["unshare", "--mount", "sh", "-c", WITH_FAKE_DRIVERS, &dir].map(String::from);
    let flags = ["--name", "shed", "--config-file", &format!("{dir}/solder.toml")];

    let mut server = Server::in_dir(root.path()).wrapper(runner).args(flags);
    server.start();
    server
}

/// Waits until the JSON description of a device contains this text.
fn wait_for(server: &Server, device: &str, expected: &str) {
    until_ok(RESPONSE_TIMEOUT, || {
        let mut connection = Connection::open(server.address()).expect("a running server");
        let response = connection.send("GET", &format!("/devices/shed/{device}"), &[], b"");
        let text = response.text();
        if text.contains(expected) { Ok(()) } else { Err(format!("expected {expected} in {text}")) }
    });
}

fn servo(channel: u32, period: &str) -> String {
    format!("[devices.servo{channel}]\npwm = 'pwmchip0:{channel}'\nperiod = '{period}'\n")
}

#[test]
fn an_input_without_an_interrupt_is_polled_and_recovers_from_failed_reads() {
    let Some(root) = fake_hardware() else { return };
    let server = start(&root, BUTTON);
    wait_for(&server, "button", OFF);

    write(&root, "dev/pressed", "");
    wait_for(&server, "button", ON);

    write(&root, "dev/unplugged", "");
    wait_for(&server, "button", UNKNOWN);

    remove(&root, "dev/unplugged");
    wait_for(&server, "button", ON);
}

#[test]
fn an_input_whose_interrupt_is_not_connected_works_with_one_warning() {
    let Some(root) = fake_hardware() else { return };
    write(&root, "dev/interrupt", "");
    let server = start(&root, BUTTON);
    wait_for(&server, "button", OFF);

    write(&root, "dev/pressed", "");
    wait_for(&server, "button", ON);
    remove(&root, "dev/pressed");
    wait_for(&server, "button", OFF);

    assert_eq!(server.log().matches("changed without an interrupt").count(), 1);
}

#[test]
fn sixteen_servos_start_once_udev_has_granted_access_to_the_first() {
    let Some(root) = fake_hardware() else { return };
    let udev_is_busy = format!("{PWM_CHIP}/udev-is-busy");
    write(&root, &udev_is_busy, "");
    let config: String = (0..16).map(|channel| servo(channel, "20ms")).collect();

    let server = start(&root, &config);
    wait_for(&server, "servo9", "write access");
    assert_eq!(pwm_attribute(&root, "export"), "0", "only the first channel is exported");

    remove(&root, &udev_is_busy);
    for channel in 0..16 {
        wait_for(&server, &format!("servo{channel}"), OFF);
    }
}

#[test]
fn channels_that_were_left_exported_do_not_block_the_period() {
    let Some(root) = fake_hardware() else { return };
    for channel in 0..3 {
        write(&root, &format!("{PWM_CHIP}/pwm{channel}/duty_cycle"), "0");
    }

    let server = start(&root, &(servo(0, "20ms") + &servo(1, "20ms")));

    for channel in 0..2 {
        wait_for(&server, &format!("servo{channel}"), OFF);
        assert_eq!(pwm_attribute(&root, &format!("pwm{channel}/enable")), "1");
    }
}

#[test]
fn a_second_period_on_one_chip_fails_without_disturbing_the_first() {
    let Some(root) = fake_hardware() else { return };

    let server = start(&root, &(servo(0, "20ms") + &servo(1, "1ms")));

    wait_for(&server, "servo1", "share one period, and pwmchip0:0 uses 20ms");
    wait_for(&server, "servo0", OFF);
    assert_eq!(pwm_attribute(&root, "pwm0/enable"), "1");
}

#[test]
fn a_channel_that_sends_pulses_is_not_disabled_for_another_period() {
    let Some(root) = fake_hardware() else { return };
    write(&root, &format!("{PWM_CHIP}/pwm5/duty_cycle"), "5079040");
    write(&root, &format!("{PWM_CHIP}/pwm5/enable"), "1");

    let server = start(&root, &servo(0, "20ms"));

    wait_for(&server, "servo0", "pwm5 is still running");
    assert_eq!(pwm_attribute(&root, "pwm5/enable"), "1");
}
