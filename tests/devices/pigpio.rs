//! Programs made for pigpio: which edges they see, the pulses of their lines, and what the settings
//! keep.

use std::fs;
use std::net::TcpStream;

use tempfile::TempDir;
use test_support::cluster::Cluster;
use test_support::http::RESPONSE_TIMEOUT;
use test_support::program::skip_on_etcd;
use test_support::server::free_address;
use test_support::wait::until;

use super::commands::{is, pigpio, reported};
use crate::devices::legacy::ok;

const MODE: u32 = 0;
const GET_MODE: u32 = 1;
const PULL: u32 = 2;
const READ: u32 = 3;
const WRITE: u32 = 4;
const DUTY: u32 = 5;
const RANGE: u32 = 6;
const FREQUENCY: u32 = 7;
const SERVO: u32 = 8;
const LEVELS: u32 = 10;
const WATCH: u32 = 19;
const GET_FREQUENCY: u32 = 23;
const GET_DUTY: u32 = 83;
const GET_SERVO: u32 = 84;
const OPEN: u32 = 99;

const SETTINGS: &str = r#"
gpio = "simulated:GPIO22=GPIO27"
[devices.lamp]
line = "GPIO17"
direction = "output"
[devices.arm]
pwm = "pwmchip0:0"
line = "GPIO12"
shortest-pulse = "1ms"
longest-pulse = "2ms"
"#;

/// A board with these settings, and a function that connects a program with it.
fn board() -> (Cluster, TempDir, impl Fn() -> TcpStream) {
    let (folder, address) = (TempDir::new().expect("a temporary directory"), free_address());
    let file = folder.path().join("solder.toml");
    fs::write(&file, format!("pigpio = \"{address}\"\n{SETTINGS}")).expect("room");
    let cluster = Cluster::single_member(&[&format!("--config-file={}", file.display())]);
    let connect = move || {
        until("pigpio's protocol is served", || TcpStream::connect(address).is_ok());
        let stream = TcpStream::connect(address).expect("it was there");
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a socket");
        stream
    };
    (cluster, folder, connect)
}

/// pigpio.py reads the levels when it connects, and finds an edge by comparing each report with the
/// one before.
#[test]
fn a_program_sees_the_first_edge_after_a_pull() {
    if skip_on_etcd() {
        return;
    }
    let (_cluster, _folder, connect) = board();
    let (mut program, mut reports) = (connect(), connect());
    let mut seen = pigpio(&mut reports, LEVELS, 0, 0) as u32;
    let handle = pigpio(&mut reports, OPEN, 0, 0) as u32;
    assert_eq!((pigpio(&mut program, MODE, 27, 0), pigpio(&mut program, PULL, 27, 2)), (0, 0));
    assert_eq!(pigpio(&mut program, WATCH, handle, 1 << 27), 0);
    let mut edges = Vec::new();
    for level in [0, 1, 0] {
        assert_eq!(pigpio(&mut program, WRITE, 22, level), 0);
        while seen >> 27 & 1 != level || edges.is_empty() {
            let (flags, levels) = reported(&mut reports);
            assert_eq!(flags, 0);
            if (seen ^ levels) >> 27 & 1 == 1 {
                edges.push(levels >> 27 & 1);
            }
            seen = levels;
        }
    }
    // The pull itself came before the program watched the line.
    assert_eq!(edges, [1, 0, 1, 0]);
}

#[test]
fn pulses_are_what_programs_have_set() {
    let (not_pwm, not_servo) = (-92, -93);
    if skip_on_etcd() {
        return;
    }
    let (cluster, _folder, connect) = board();
    let mut program = connect();
    let mut ask = |command, line, value| pigpio(&mut program, command, line, value);
    assert_eq!((ask(GET_DUTY, 5, 0), ask(GET_SERVO, 5, 0)), (not_pwm, not_servo));
    // What gpiozero does for a `Servo` in its middle: 1.5 of 20 ms.
    for line in [5, 12] {
        assert_eq!(
            (ask(WRITE, line, 0), ask(FREQUENCY, line, 50), ask(RANGE, line, 10_000)),
            (0, 50, 10_000)
        );
        assert_eq!((ask(DUTY, line, 750), ask(GET_DUTY, line, 0)), (0, 750));
        assert_eq!((ask(GET_FREQUENCY, line, 0), ask(GET_SERVO, line, 0)), (50, not_servo));
    }
    is(&cluster, "devices/m0/GPIO5", "7.5%");
    is(&cluster, "devices/m0/arm", "50%");
    for (line, pulse, expected) in [(5, 1700, 1700), (12, 1700, 1700), (12, 500, 1000), (12, 0, 0)]
    {
        assert_eq!((ask(SERVO, line, pulse), ask(GET_SERVO, line, 0)), (0, expected), "GPIO{line}");
        assert_eq!(ask(GET_DUTY, line, 0), not_pwm);
    }
    is(&cluster, "devices/m0/GPIO5", "8.5%");
    is(&cluster, "devices/m0/arm", "off");
    // Another client changes the level.
    assert_eq!((ask(DUTY, 12, 1000), ask(GET_DUTY, 12, 0)), (0, 1000));
    is(&cluster, "devices/m0/arm", "on");
    ok(&cluster, &["gpio", "set", "m0/arm", "off"]);
    assert_eq!(ask(GET_DUTY, 12, 0), 0);
}

/// gpiozero's `close()` makes an input of the line and then ends its pull, which it refuses for
/// outputs.
#[test]
fn a_program_closes_an_output_of_the_settings() {
    if skip_on_etcd() {
        return;
    }
    let (cluster, _folder, connect) = board();
    let (mut program, mut other) = (connect(), connect());
    let mut ask = |command, value| pigpio(&mut program, command, 17, value);
    assert_eq!((ask(MODE, 1), ask(WRITE, 1)), (0, 0));
    assert_eq!((ask(MODE, 0), ask(GET_MODE, 0), ask(PULL, 0), ask(READ, 0)), (0, 0, 0, 1));
    assert_eq!(pigpio(&mut other, GET_MODE, 17, 0), 1, "it stays an output");
    is(&cluster, "devices/m0/lamp", "on");
    assert_eq!(
        (ask(MODE, 1), ask(GET_MODE, 0), ask(READ, 0), ask(WRITE, 0), ask(READ, 0)),
        (0, 1, 1, 0, 0)
    );
}
