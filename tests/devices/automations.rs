//! Tests `gpio wire`, stored schedules, and the metrics and counters of devices, on the single board
//! `hall` with simulated GPIO lines.
//!
//! A *wire* makes an input switch an output. With `--while`, it applies only while a condition
//! holds. A *schedule* switches an output on during daily time *windows*.

use serde_json::json;
use test_support::server::free_address;
use test_support::{Server, golden, require, wait};

use super::fixture::pigpio::{Command, HIGH, LOW, PigpioClient};
use super::fixture::server::{DeviceServer, NOON};
use super::fixture::{cut_power, read_live_state};

/// The thermometer reads 22, so `temp` is 21.5. Its unit has a quote, which metrics must escape.
const CONFIG: &str = r#"
[devices.temp]
sensor = "28-0316a2790dd1"
offset = -0.5
unit = '"°C'
[devices.button]
line = "GPIO5"
[devices.lamp]
line = "GPIO17"
direction = "output"
"#;

fn start_board() -> DeviceServer {
    DeviceServer::start("hall", CONFIG, NOON)
}

/// Asserts that `solder gpio ARGS` fails with the error in the golden file.
#[track_caller]
fn assert_rejected(board: &DeviceServer, args: &str) {
    let output = board.cli.run(format!("gpio {args}"));
    assert!(!output.is_success(), "{output:?}");
    golden::assert_message(args, &output.stderr);
}

#[test]
#[ignore = "slow"]
fn rejects_invalid_automations() {
    let board = start_board();

    // `automations.golden` has the reason for each rejection, under the command's arguments.
    for args in [
        "wire hall/temp hall/lamp",
        "wire hall/button hall/lamp --while 'hall/temp on'",
        "wire hall/button hall/lamp --while 'hall/buton on'",
        "wire hall/button hall/lamp --on long-press",
        "wire hall/button hall/lamp --pause",
        "rule hall/lamp dusk --while 'sunset to 23:00'",
        "wire schedule hall/lamp --resume",
    ] {
        assert_rejected(&board, args);
    }

    assert_eq!(board.cli.json("gpio automations"), json!([]));
}

#[test]
#[ignore = "slow"]
fn accepts_automations_for_an_offline_board_with_an_old_list() {
    let board = start_board();

    // Each board describes itself in the key `devices/BOARD`. Fake the board `old` with a copy of
    // hall's record that lacks the protocol version, as the record of an older version does.
    let mut record = board.board_record("hall");
    record.as_object_mut().unwrap().remove("protocol");
    board.cli.ok(["put", "devices/old", &record.to_string()]);

    for args in [
        "rule old/lamp cold --while 'hall/temp below 1 until 2'",
        "wire old/button hall/lamp --toggle --on long-press",
        "wire hall/button old/lamp --toggle --on change",
        "rule old/lamp night --while 01:00-02:00",
        "rule hall/lamp cold --while 'old/temp below 1 until 2'",
        "set old/lamp off --keep --when-back",
    ] {
        board.cli.ok(format!("gpio {args}"));
    }
}

#[test]
fn a_stored_schedule_is_paused_resumed_and_removed() {
    let board = start_board();
    board.cli.ok("put devices/hall/lamp/schedule '18:00 to 23:00 on sat-sun; 11:00 to 13:00'");
    // It is noon.
    board.wait_for_output("gpio get hall/lamp -w json", r#""by":"schedule""#);

    for (flag, lamp_state) in [("--pause", "off"), ("--resume", "on"), ("--remove", "off")] {
        golden::assert_message(flag, &board.cli.ok(format!("gpio wire schedule hall/lamp {flag}")));
        board.wait_for_state("hall/lamp", lamp_state);
    }
    assert_eq!(board.cli.json("gpio automations"), json!([]));
}

#[test]
fn metrics_include_the_states_and_values_of_devices() {
    let board = start_board();
    board.cli.ok("gpio rule hall/lamp control --while 'hall/temp above -5 until -6.5'");
    board.wait_for_state("hall/lamp", "on");
    let automations = board.cli.json("gpio automations");
    // 21.5 is above -5, so the rule wants the lamp on until the reading falls to -6.5.
    assert_eq!(automations[0]["now"], json!({"wants": "on", "until": "-6.5", "note": ""}));

    let response = board.http("GET", "/metrics", "");

    let metrics = response.text();
    for expected in [
        r#"solder_device_value{board="hall",device="temp",unit="\"°C"} 21.5"#,
        r#"solder_device_state{board="hall",device="lamp",unit=""} 1"#,
        r#"solder_device_up{board="hall",device="button",unit=""} 1"#,
    ] {
        assert!(metrics.lines().any(|line| line == expected), "{expected}: {metrics}");
    }
}

#[test]
#[ignore = "slow"]
fn a_count_survives_a_crash_and_renaming_the_board() {
    const PULSES: u32 = 1000;
    /// A simulated cable connects GPIO22 to the meter's input.
    const GPIO_FLAG: &str = "--gpio=simulated:GPIO22=GPIO27";
    const CABLE_OUT: u32 = 22;
    require::solder();
    let address = free_address();
    let config = format!("pigpio = '{address}'\n[devices.meter]\nline = 'GPIO27'\ncounter = true");
    let mut server = Server::new().args(["--name=hall", GPIO_FLAG]).config(&config).started();
    let cli = server.cli();
    cli.wait_for("gpio get hall/meter", |count| count == "0\n");

    // Send pulses through the cable, with the network protocol of the GPIO library pigpio.
    let mut client = PigpioClient::connect(address);
    for _ in 0..PULSES {
        client.ok(Command::Write, CABLE_OUT, HIGH);
        client.ok(Command::Write, CABLE_OUT, LOW);
    }
    let count_field = format!(r#""count":{PULSES}"#);
    wait::until("the count is recorded locally", || {
        read_live_state(&server).to_string().contains(&count_field)
    });

    // After a crash, the board copies the count from its local file to the store.
    server.kill();
    server.start();
    cli.wait_for("get devices/hall/meter/saved", |saved| saved.contains(&count_field));

    // After a reboot, only the store has the count, under the board's old name.
    // `cut_power` deletes the local file, which is never synced to disk.
    server.terminate();
    cut_power(&mut server);
    server.set_args(&["--name=cellar", GPIO_FLAG]);
    server.start();
    cli.wait_for("gpio get cellar/meter", |count| count == format!("{PULSES}\n"));
}
