//! The commands for automations, and counters and sensors, on a real server.

use std::net::TcpStream;

use serde_json::{Value, json};
use test_support::http::{Connection, RESPONSE_TIMEOUT, Request};
use test_support::program::skip_on_etcd;
use test_support::server::free_address;
use test_support::wait::until_ok;

use super::commands::pigpio;
use super::recipes::Board;

const HALL: &str = "[devices.temp]\nsensor = \"28-0316a2790dd1\"\noffset = -0.5\nunit = '\"°C'\n[devices.button]\nline = \"GPIO5\"\n\
                    [devices.lamp]\nline = \"GPIO17\"\ndirection = \"output\"\n";

fn hall() -> Option<Board> {
    (!skip_on_etcd()).then(|| Board::start("hall", HALL, 12 * 60))
}

fn get(board: &Board, path: &str) -> String {
    let answer = Connection::open(board.server.address())
        .and_then(|mut connection| connection.call(&Request::get(path)));
    answer.expect("an answer").text().to_owned()
}

#[test]
fn mistakes_are_rejected_with_an_example() {
    let Some(board) = hall() else { return };
    for (arguments, expected) in [
        ("wire hall/temp hall/lamp", "--below 20 --until 21"),
        ("wire hall/temp hall/lamp --below 20", "for example --below 20 --until 21"),
        ("wire hall/temp hall/lamp --above 28 --until 30", "for example --above 28 --until 27"),
        ("wire hall/temp hall/lamp --below 68F --until 70F", "not in F"),
        ("wire hall/temp hall/lamp --below 1 --above 2 --until 3", "cannot be used with"),
        ("wire hall/temp hall/lamp --below 1 --until 2 --toggle", "cannot be used with"),
        (
            "wire hall/temp hall/lamp --below 1 --until 2 --while 'hall/temp on'",
            "needs an input or another output",
        ),
        ("wire hall/temp hall/lamp --below 1 --until 2 --while 'hall/buton on'", "hall/button"),
        ("wire hall/button hall/lamp --below 1 --until 2", "cannot have a threshold"),
        ("wire hall/button hall/lamp --on long-press", "--toggle"),
        ("wire hall/button hall/lamp --pause", "is not wired"),
        ("schedule hall/lamp", "--from"),
        ("schedule hall/lamp --from 18:00", "--to"),
        ("schedule hall/lamp --from dusk --to 23:00", "sunset-30m"),
        ("schedule hall/lamp --from sunset --to 23:00", "location = "),
        ("schedule hall/button --from 18:00 --to 23:00", "not an output"),
        ("schedule hall/lamp --resume", "has no schedule"),
    ] {
        let error = board.try_run(&format!("solder gpio {arguments}")).expect_err(arguments);
        assert!(error.contains(expected), "{arguments}: {error}");
    }
    assert_eq!(board.run("solder gpio automations -w json"), "[]\n");
}

#[test]
fn a_board_with_an_older_version_gets_no_automations() {
    let Some(board) = hall() else { return };
    let mut list: Value = serde_json::from_str(&get(&board, "/kv/devices/hall")).expect("JSON");
    list.as_object_mut().expect("an object").remove("protocol");
    board.server.client().put(b"devices/old", list.to_string().as_bytes()).expect("a put");
    for arguments in [
        "wire hall/temp old/lamp --below 1 --until 2",
        "wire old/button hall/lamp --toggle --on long-press",
        "wire hall/button old/lamp --toggle --on change",
        "schedule old/lamp --from 1 --to 2",
    ] {
        let error = board.try_run(&format!("solder gpio {arguments}")).expect_err(arguments);
        assert!(error.contains("old or this server runs an older version"), "{arguments}: {error}");
    }
    board.run("solder gpio wire old/temp hall/lamp --below 1 --until 2 && solder gpio wire hall/button old/lamp --toggle");
}

#[test]
fn windows_are_added_paused_and_removed() {
    let Some(board) = hall() else { return };
    for (flags, expected, state) in [
        ("--from 6pm --to 11pm --days sat,sun", "18:00 to 23:00 on sat-sun", "off"),
        ("--from 11:00 --to 13:00", "18:00 to 23:00 on sat-sun; 11:00 to 13:00", "on"),
        ("--from 11:00 --to 13:00", "18:00 to 23:00 on sat-sun; 11:00 to 13:00", "on"),
        ("--pause", "paused 18:00 to 23:00 on sat-sun; 11:00 to 13:00", "off"),
        ("--from 18:00 --to 23:00 --remove", "paused 11:00 to 13:00", "off"),
        ("--resume", "11:00 to 13:00", "on"),
        (
            "--from 10 --to 14 --replace --while 'HALL/button on'",
            "10:00 to 14:00 while hall/button on",
            "off",
        ),
    ] {
        assert_eq!(
            board.run(&format!("solder gpio schedule hall/lamp {flags}")),
            format!("the schedule switches hall/lamp: {expected}\n")
        );
        board.is("hall/lamp", state);
    }
    board.set_input("hall/button", "on");
    board.shows("solder gpio get hall/lamp -w json", r#""by":"schedule""#);
    assert_eq!(board.run("solder gpio wires -w json"), "[]\n");
    board.run("solder gpio schedule hall/lamp --from 10 --to 14 --remove");
    board.is("hall/lamp", "off");
    assert_eq!(board.run("solder gpio automations -w json"), "[]\n");
}

#[test]
fn the_status_reports_broken_automations() {
    let Some(board) = hall() else { return };
    for (value, expected) in
        [("at dusk", "is not a window"), ("1 to 2 while attic/door on", "needs attic/door")]
    {
        board.run(&format!("solder put devices/hall/lamp/schedule '{value}'"));
        board.shows("solder status | grep -F '[automation-broken] hall/lamp'", expected);
    }
}

#[test]
fn metrics_have_states_and_values() {
    let Some(board) = hall() else { return };
    board.run("solder gpio wire hall/temp hall/lamp --above -5 --until -6.5");
    board.is("hall/lamp", "on");
    let listed: Value =
        serde_json::from_str(&board.run("solder gpio automations -w json")).expect("JSON");
    assert_eq!(listed[0]["now"], json!({"wants": "on", "until": "-6.5", "note": ""}));
    let metrics = get(&board, "/metrics");
    for line in [
        r#"solder_device_value{board="hall",device="temp",unit="\"°C"} 21.5"#,
        r#"solder_device_state{board="hall",device="lamp",unit=""} 1"#,
        r#"solder_device_up{board="hall",device="button",unit=""} 1"#,
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line}: {metrics}");
    }
}

#[test]
fn a_count_survives_a_crash_and_a_rename() {
    const PULSES: u32 = 1000;
    if skip_on_etcd() {
        return;
    }
    let lines = free_address();
    let mut board = Board::start(
        "hall",
        &format!("pigpio = \"{lines}\"\n[devices.meter]\nline = \"GPIO27\"\ncounter = true\n"),
        0,
    );
    let config = board.server.dir().join("solder.toml").display().to_string();
    let restart = |board: &mut Board, name: &str| {
        board.server.set_args(&[
            "--name",
            name,
            "--gpio=simulated:GPIO22=GPIO27",
            "--config-file",
            &config,
        ]);
        board.server.start();
    };
    board.server.terminate();
    restart(&mut board, "hall");
    board.is("hall/meter", "0");
    let mut cable = until_ok(RESPONSE_TIMEOUT, || TcpStream::connect(lines));
    (0..2 * PULSES).for_each(|edge| assert_eq!(pigpio(&mut cable, 4, 22, 1 - edge % 2), 0));
    let live = board.server.data_dir().join("devices.live").display().to_string();
    board.shows(&format!("head -n 1 {live}"), &format!(r#""count":{PULSES}"#));
    board.server.kill();
    restart(&mut board, "hall");
    board.shows("solder get devices/hall/meter/saved", &format!(r#""count":{PULSES}"#));
    board.server.terminate();
    // A reboot loses this file.
    std::fs::remove_file(live).expect("it is there");
    restart(&mut board, "cellar");
    board.is("cellar/meter", &PULSES.to_string());
}
