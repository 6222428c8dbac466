//! Tests the server's implementation of pigpio's protocol, with which a program drives GPIO lines
//! over TCP. The tests make the same sequences of calls as the Python libraries pigpio and
//! gpiozero.
//!
//! `client.ok` asserts that a call succeeds, while `call` and `get` return its result. A *report*
//! notifies a client of a change, and has one bit for each line's level. The lines are simulated.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use test_support::server::free_address;
use test_support::{Cluster, wait};

use super::fixture::pigpio::Command::*;
use super::fixture::pigpio::{
    BAD_GPIO, HIGH, INPUT, LOW, NOT_PERMITTED, NOT_PWM_GPIO, NOT_SERVO_GPIO, OUTPUT, PULL_OFF,
    PULL_UP, PigpioClient, Report,
};
use super::fixture::{
    input_config, output_config, read_device_info, restart_with_config, start_cluster,
    wait_for_key, wait_for_state,
};

const CONFIG: &str = "
gpio = 'simulated:GPIO22=GPIO27'

[devices.lamp]
line = 'GPIO17'
direction = 'output'

[devices.arm]
pwm = 'pwmchip0:0'
line = 'GPIO12'
shortest-pulse = '1ms'
longest-pulse = '2ms'
";

/// A simulated cable connects these two lines.
const CABLE_OUT: u32 = 22;
const CABLE_IN: u32 = 27;

const LAMP: u32 = 17;
const ARM: u32 = 12;
const UNUSED_LINE: u32 = 5;

/// Starts a board with [`CONFIG`], and returns its pigpio address.
fn start_board() -> (Cluster, SocketAddr) {
    let address = free_address();
    let cluster = start_cluster(1, &format!("pigpio = '{address}'\n{CONFIG}"));
    (cluster, address)
}

/// Starts three boards. Returns a client that is connected to `m0`, but uses the lines of `m1`.
fn start_with_remote_client() -> (Cluster, PigpioClient) {
    let local = free_address();
    let remote = free_address();
    // `m0` serves its own lines at `local`, and the lines of `m1` at `remote`.
    let config = format!("gpio = 'simulated'\npigpio = '{local},{remote}=m1'");
    let mut cluster = start_cluster(3, &config);
    // `start_cluster` configures only `m0`, but `m1` needs simulated lines too.
    restart_with_config(&mut cluster, 1, "gpio = 'simulated'");
    (cluster, PigpioClient::connect(remote))
}

/// Returns a line's bit in a set of levels.
fn bit(line: u32) -> u32 {
    1 << line
}

#[test]
fn reports_level_changes_and_watchdog_timeouts() {
    const WATCHDOG_FLAG: u16 = 1 << 5;
    let (cluster, address) = start_board();
    let mut client = PigpioClient::connect(address);
    let mut reports = PigpioClient::connect(address);
    let handle = reports.open_reports();
    assert_eq!(client.read(CABLE_IN), LOW);
    client.watch(handle, CABLE_IN);

    client.ok(Write, CABLE_OUT, HIGH);
    assert_eq!(client.read(CABLE_OUT), HIGH);
    let both_ends_high = bit(CABLE_IN) | bit(CABLE_OUT);
    assert_eq!(reports.next_report(), Report { flags: 0, levels: both_ends_high });

    // The board stores the level in the cluster after two seconds without a write.
    wait_for_key(&cluster, "devices/m0/GPIO22/set", "on");

    // A watchdog sends a report when the line has not changed for this many milliseconds.
    client.ok(SetWatchdog, CABLE_IN, 100);
    // The low five bits of such a report's flags are the line's number.
    assert_eq!(reports.next_report().flags, WATCHDOG_FLAG | CABLE_IN as u16);
}

/// Otherwise, a web page could make a browser switch lines.
#[test]
fn closes_a_connection_that_sends_http() {
    let (_cluster, address) = start_board();
    let mut stream = PigpioClient::connect(address).stream;

    stream.write_all(b"POST / HTTP/1.1\r\n").unwrap();

    // The server closes or resets the connection without sending anything.
    assert_eq!(stream.read(&mut [0; 16]).unwrap_or(0), 0);
}

/// pigpio.py reads the levels when it connects, and finds an edge by comparing each report with the
/// previous report. This test does the same.
#[test]
fn a_client_sees_the_first_edge_after_setting_a_pull() {
    let (_cluster, address) = start_board();
    let mut client = PigpioClient::connect(address);
    let mut reports = PigpioClient::connect(address);
    let input_level = |levels: u32| if levels & bit(CABLE_IN) == 0 { LOW } else { HIGH };
    let mut last_level = input_level(reports.get(ReadAllLevels, 0) as u32);
    let handle = reports.open_reports();

    client.ok(SetMode, CABLE_IN, INPUT);
    client.ok(SetPull, CABLE_IN, PULL_UP);
    client.watch(handle, CABLE_IN);

    let mut edges = Vec::new();
    for level in [LOW, HIGH, LOW] {
        client.ok(Write, CABLE_OUT, level);
        // Read reports until this level arrives. The first level equals the initial level, so also
        // wait until there has been an edge.
        while last_level != level || edges.is_empty() {
            let report = reports.next_report();
            assert_eq!(report.flags, 0);
            if input_level(report.levels) != last_level {
                last_level = input_level(report.levels);
                edges.push(last_level);
            }
        }
    }

    // The first edge comes from the pull-up, which was set before the client watched the line.
    assert_eq!(edges, [HIGH, LOW, HIGH, LOW]);
}

#[test]
#[ignore = "slow"]
fn pwm_and_servo_settings_can_be_read_back() {
    let (cluster, address) = start_board();
    let mut client = PigpioClient::connect(address);
    // A line has a duty cycle or a servo pulse only if that was the last thing set, never both.
    assert_eq!(client.get(GetDutyCycle, UNUSED_LINE), NOT_PWM_GPIO);
    assert_eq!(client.get(GetServoPulse, UNUSED_LINE), NOT_SERVO_GPIO);

    // This is how gpiozero centers a `Servo`: a pulse of 1.5 ms every 20 ms.
    for line in [UNUSED_LINE, ARM] {
        client.ok(Write, line, LOW);
        assert_eq!(client.call(SetFrequency, line, 50), 50);
        assert_eq!(client.call(SetRange, line, 10_000), 10_000);
        client.ok(SetDutyCycle, line, 750);

        assert_eq!(client.get(GetDutyCycle, line), 750);
        assert_eq!(client.get(GetFrequency, line), 50);
        assert_eq!(client.get(GetServoPulse, line), NOT_SERVO_GPIO);
    }
    // A plain line reports its duty cycle. A servo reports its position between its shortest and
    // longest pulse.
    wait_for_state(&cluster, "m0/GPIO5", "7.5%");
    wait_for_state(&cluster, "m0/arm", "50%");

    // Servo pulses are in microseconds. The arm's config limits them to 1000..=2000, or 0 for off.
    for (line, requested, applied) in
        [(UNUSED_LINE, 1700, 1700), (ARM, 1700, 1700), (ARM, 500, 1000), (ARM, 0, 0)]
    {
        client.ok(SetServoPulse, line, requested);
        assert_eq!(client.get(GetServoPulse, line), applied, "GPIO{line}");
        assert_eq!(client.get(GetDutyCycle, line), NOT_PWM_GPIO);
    }
    // 1700 microseconds are 8.5% of the period of 20 ms.
    wait_for_state(&cluster, "m0/GPIO5", "8.5%");
    wait_for_state(&cluster, "m0/arm", "off");

    // A duty cycle of 1000 out of 10 000 is the arm's longest pulse, 2 ms, which counts as "on".
    // Then a command switches the arm off, and the client sees that level too.
    client.ok(SetDutyCycle, ARM, 1000);
    assert_eq!(client.get(GetDutyCycle, ARM), 1000);
    wait_for_state(&cluster, "m0/arm", "on");
    cluster.cli(0).ok("gpio set m0/arm off");
    assert_eq!(client.get(GetDutyCycle, ARM), 0);
}

/// gpiozero's `close()` makes the line an input and then removes its pull, which gpiozero rejects
/// for an output. So the line must look like an input, but only to that client.
#[test]
#[ignore = "slow"]
fn a_configured_output_keeps_its_level_when_a_client_closes_it() {
    let (cluster, address) = start_board();
    let mut client = PigpioClient::connect(address);
    let mut other_client = PigpioClient::connect(address);
    client.ok(SetMode, LAMP, OUTPUT);
    client.ok(Write, LAMP, HIGH);

    client.ok(SetMode, LAMP, INPUT);
    assert_eq!(client.get(GetMode, LAMP), INPUT as i32);
    client.ok(SetPull, LAMP, PULL_OFF);

    assert_eq!(client.read(LAMP), HIGH);
    assert_eq!(other_client.get(GetMode, LAMP), OUTPUT as i32);
    wait_for_state(&cluster, "m0/lamp", "on");

    // The client can open the line again.
    client.ok(SetMode, LAMP, OUTPUT);
    assert_eq!(client.get(GetMode, LAMP), OUTPUT as i32);
    assert_eq!(client.read(LAMP), HIGH);
    client.ok(Write, LAMP, LOW);
    assert_eq!(client.read(LAMP), LOW);
}

#[test]
#[ignore = "slow"]
fn a_client_reads_its_own_writes_to_another_board() {
    const LED: u32 = 5;
    let (cluster, mut client) = start_with_remote_client();
    client.retry_write(LED, HIGH);
    wait_for_state(&cluster, "m1/GPIO5", "on");

    for (first, last) in [(HIGH, LOW), (LOW, HIGH), (HIGH, LOW), (LOW, HIGH)] {
        client.ok(Write, LED, first);
        client.ok(Write, LED, last);

        // The report of the first write arrives within this time. It must never be visible.
        for _ in 0..30 {
            assert_eq!(client.read(LED), last);
            thread::sleep(Duration::from_millis(10));
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_client_configures_lines_of_another_board_and_survives_its_restart() {
    const LED: u32 = 5;
    const BUTTON: u32 = 7;
    let (mut cluster, mut client) = start_with_remote_client();
    client.retry_write(LED, HIGH);
    wait_for_state(&cluster, "m1/GPIO5", "on");
    assert_eq!(client.call(SetMode, 31, INPUT), BAD_GPIO, "the board has only 28 lines");

    // gpiozero's `Button` sets the pull immediately after the mode.
    client.ok(SetMode, BUTTON, INPUT);
    client.ok(SetPull, BUTTON, PULL_UP);
    wait_for_state(&cluster, "m1/GPIO7", "on");
    client.ok(SetMode, BUTTON, OUTPUT);
    assert_eq!(client.get(GetMode, BUTTON), OUTPUT as i32);

    // gpiozero's `LED` makes its line an input first. That must not change the level.
    client.ok(SetMode, LED, INPUT);
    assert_eq!(client.get(GetMode, LED), INPUT as i32);
    client.ok(SetMode, LED, OUTPUT);
    assert_eq!(client.read(LED), HIGH);

    client.ok(SetMode, BUTTON, INPUT);
    wait::until("the output has become an input", || {
        read_device_info(&cluster, "m1/GPIO7")["direction"] == "input"
    });
    wait_for_state(&cluster, "m1/GPIO5", "on");

    cluster.kill(1);
    cluster.spawn(1);
    client.retry_write(LED, LOW);
    wait_for_state(&cluster, "m1/GPIO5", "off");
    assert_eq!(client.read(LED), LOW);
}

#[test]
#[ignore = "slow"]
fn the_last_level_of_an_offline_board_is_not_returned() {
    const LED: u32 = 5;
    let (mut cluster, mut client) = start_with_remote_client();
    client.retry_write(LED, HIGH);
    assert_eq!(client.get(ReadAllLevels, 0) as u32, bit(LED));

    cluster.kill(1);
    wait::until("a read fails", || client.get(Read, LED) == NOT_PERMITTED);
    let mut reports = PigpioClient::connect(client.stream.peer_addr().unwrap());
    assert_eq!(reports.get(ReadAllLevels, 0), 0);

    let handle = reports.open_reports();
    client.watch(handle, LED);
    client.ok(SetWatchdog, LED, 100);
    assert_eq!(reports.next_report().levels, 0);
    client.ok(SetWatchdog, LED, 0);

    cluster.spawn(1);
    while reports.next_report() != (Report { flags: 0, levels: bit(LED) }) {}
    wait::until("a read succeeds", || client.get(Read, LED) == HIGH as i32);
}

#[test]
#[ignore = "slow"]
fn a_client_finds_a_line_that_another_board_has_configured_by_address() {
    let (mut cluster, mut client) = start_with_remote_client();
    let lamp = "[devices.lamp]\nline = 'simulated:17'\ndirection = 'output'";
    restart_with_config(&mut cluster, 1, &format!("gpio = 'simulated'\n{lamp}"));
    wait_for_state(&cluster, "m1/lamp", "off");
    let mut reports = PigpioClient::connect(client.stream.peer_addr().unwrap());
    client.watch(reports.open_reports(), LAMP);

    client.retry_write(LAMP, HIGH);

    wait_for_state(&cluster, "m1/lamp", "on");
    assert_eq!(client.read(LAMP), HIGH);
    while reports.next_report().levels != bit(LAMP) {}
}

#[test]
#[ignore = "slow"]
fn a_glitch_filter_holds_back_the_changes_of_a_configured_or_remote_input() {
    const BUTTON: u32 = 23;
    const STEADY_TIME: Duration = Duration::from_millis(300);
    let [local, remote] = [free_address(), free_address()];
    let button = format!("gpio = 'simulated'\n{}", input_config("button", BUTTON));
    let mut cluster = start_cluster(2, &format!("pigpio = '{local},{remote}=m1'\n{button}"));
    restart_with_config(&mut cluster, 1, &button);

    for (address, board) in [(local, "m0"), (remote, "m1")] {
        wait_for_state(&cluster, &format!("{board}/button"), "off");
        let mut client = PigpioClient::connect(address);
        let mut reports = PigpioClient::connect(address);
        let handle = reports.open_reports();
        assert_eq!(client.read(BUTTON), LOW);
        client.ok(SetGlitchFilter, BUTTON, STEADY_TIME.as_micros() as u32);
        client.watch(handle, BUTTON);

        let pressed_at = Instant::now();
        cluster.put(0, &format!("devices/{board}/button/press"), "on");

        assert_eq!(reports.next_report().levels, bit(BUTTON));
        assert!(pressed_at.elapsed() >= STEADY_TIME, "{board}");
    }
}

#[test]
#[ignore = "slow"]
fn warns_about_an_active_low_output_of_this_or_another_board() {
    let addresses = format!("{},{}=m1", free_address(), free_address());
    let relay = format!("gpio = 'simulated'\n{}active-low = true", output_config("relay", LAMP));
    let mut cluster = start_cluster(2, &format!("pigpio = '{addresses}'\n{relay}"));
    restart_with_config(&mut cluster, 1, &relay);

    cluster.wait_for_log(0, " relay is active-low");
    cluster.wait_for_log(0, "m1/relay is active-low");
    assert!(!cluster.server(1).log().contains("active_high"));
}
