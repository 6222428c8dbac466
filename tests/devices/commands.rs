//! Devices of three boards with simulated lines: an input of one switches an output of another, and
//! a board that is cut off obeys commands for its own.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;
use std::{fs, thread};

use serde_json::Value;
use test_support::cluster::Cluster;
use test_support::http::{Connection, RESPONSE_TIMEOUT, Request};
use test_support::program::skip_on_etcd;
use test_support::server::free_address;
use test_support::wait::until;

use crate::devices::legacy::{ok, run_at};

const LAMP: &str = "devices/m0/GPIO6";

fn boards() -> Cluster {
    let mut cluster = Cluster::with_voters(3);
    for place in 0..3 {
        cluster.set_env(place, "SOLDER_GPIO", "simulated");
        cluster.stop(place);
        cluster.spawn(place);
        // Without a majority, a board's first report would fail, and hold back the next one for a
        // second.
        cluster.client(place).retry(RESPONSE_TIMEOUT, |client| client.put(b"started", b""));
    }
    cluster
}

/// Waits until every member knows the lines of these boards. A member resolves the device of a
/// command from its own store.
pub(super) fn lists(cluster: &Cluster, boards: &[&str]) {
    for member in cluster.all() {
        until("the boards list their lines", || {
            let (_, list, _) = run_at(cluster, member..member + 1, &["gpio", "list"]);
            boards.iter().all(|board| list.contains(&format!("{board}/GPIO5 ")))
        });
    }
}

pub(super) fn value(cluster: &Cluster, key: &str) -> String {
    let rows = (0..cluster.size()).find_map(|place| cluster.client(place).get(key.as_bytes()).ok());
    let row = rows.and_then(|mut rows| rows.kvs.pop());
    row.map(|row| String::from_utf8(row.value).expect("text")).unwrap_or_default()
}

pub(super) fn is(cluster: &Cluster, key: &str, expected: &str) {
    until(&format!("{key} is {expected}"), || value(cluster, key) == expected);
}

/// Removes the note that a board adds when the cluster needs more than 500 ms to confirm a local
/// command. On a busy machine, that can happen at any time.
pub(crate) fn without_delay_note(stdout: &str) -> String {
    stdout.replace(". Applied locally: the cluster has not confirmed it yet", "")
}

/// Runs `gpio set` with `args`, which start with the device and its level. Checks the response, and
/// waits until the cluster has the level.
#[track_caller]
pub(super) fn assert_sets(cluster: &Cluster, args: &[&str], expected: &str) {
    let stdout = ok(cluster, &[&["gpio", "set"], args].concat());
    assert_eq!(without_delay_note(&stdout), expected);

    is(cluster, &format!("devices/{}", args[0]), args[1]);
}

/// Status and text; 0 while the board does not listen yet.
fn command(cluster: &Cluster, place: usize, value: &str) -> (u16, String) {
    let path = format!("/kv/{LAMP}/set");
    let request = Request { method: "PUT", path: &path, ..Request::post(&path, value.as_bytes()) };
    let Ok(mut connection) = Connection::open(cluster.address(place)) else {
        return (0, String::new());
    };
    connection.set_timeout(RESPONSE_TIMEOUT).expect("a socket");
    let answer = connection.call(&request).expect("an answer");
    (answer.status, answer.text().to_owned())
}

#[test]
fn a_button_of_one_board_switches_a_lamp_of_another() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = boards();
    lists(&cluster, &["m0", "m1", "m2"]);
    let stdout = ok(&cluster, &["gpio", "set", "m1/pin29", "input"]);
    assert_eq!(without_delay_note(&stdout), "m1/GPIO5 is off\n");
    assert_sets(&cluster, &["m0/GPIO6", "off"], "m0/GPIO6 is off\n");
    until("the cluster confirms a local command in time", || {
        run_at(&cluster, 0..1, &["gpio", "set", "m0/GPIO6", "off"]).1 == "m0/GPIO6 is off\n"
    });
    let wired = ok(&cluster, &["gpio", "wire", "m1/GPIO5", "m0/GPIO6", "--toggle"]);
    assert_eq!(wired, "m1/GPIO5 switches m0/GPIO6: toggle\n");
    // A board handles its keys in order, so it has loaded the wire when it confirms a later command
    // from another board.
    assert_eq!(run_at(&cluster, 1..2, &["gpio", "set", "m0/GPIO6", "off"]).0, 0);
    ok(&cluster, &["gpio", "press", "m1/GPIO5"]);
    is(&cluster, LAMP, "on");
    is(&cluster, &format!("{LAMP}/set"), "on");
    assert_eq!(value(&cluster, &format!("{LAMP}/reason")), "wire from m1/GPIO5");
    // A log records that an entry is committed together with a later one.
    ok(&cluster, &["put", "later", "entry"]);
    // The lamp has its level again after a restart, and a press from before is history.
    cluster.kill(0);
    ok(&cluster, &["gpio", "press", "m1/GPIO5"]);
    // The button's board answers before it reports. A report that an election delays until after
    // the start would be news.
    until("the press is reported", || {
        value(&cluster, "devices/m1/GPIO5/info").contains("\"presses\":2")
    });
    cluster.spawn(0);
    until("the lamp is reported again", || {
        value(&cluster, &format!("{LAMP}/info")).contains("\"changes\":0")
    });
    assert_eq!(value(&cluster, LAMP), "on");
    ok(&cluster, &["gpio", "press", "m1/GPIO5"]);
    is(&cluster, LAMP, "off");
    assert_eq!(
        ok(&cluster, &["gpio", "wire", "m1/GPIO5", "m0/GPIO6", "--remove"]),
        "m1/GPIO5 no longer switches m0/GPIO6\n"
    );
}

#[test]
fn after_a_withdrawn_command_a_board_starts_with_the_one_before() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = boards();
    lists(&cluster, &["m0", "m1", "m2"]);
    let set = |cluster: &Cluster, arguments: &[&str]| {
        run_at(cluster, 1..3, &[&["gpio", "set", "m0/GPIO6"], arguments].concat())
    };
    assert_eq!(set(&cluster, &["on"]).0, 0);
    cluster.kill(0);
    cluster.leader();
    // It is not known yet that the board is away.
    let (status, _, error) = set(&cluster, &["off"]);
    assert!(status == 1 && error.contains("withdrawn"), "{error}");
    // A command that waits, and is cancelled.
    assert_eq!(set(&cluster, &["off", "--when-back"]).0, 0);
    let is_pending = || {
        let (_, list, error) = run_at(&cluster, 1..3, &["gpio", "list", "-w", "json"]);
        let list: Value = serde_json::from_str(&list).expect(&error);
        list["devices"]["m0/GPIO6"]["wanted"]["waits"] == true
    };
    until("the command is pending", is_pending);
    assert_eq!(run_at(&cluster, 1..3, &["gpio", "cancel", "m0/GPIO6"]).0, 0);
    assert!(!is_pending(), "the canceled command is still pending");
    cluster.spawn(0);
    let get = || run_at(&cluster, 0..1, &["gpio", "get", "m0/GPIO6"]).1;
    until("it is on, as before", || get() == "on\n");
}

/// Each command has a time limit, so the board first asks whether it still counts.
#[test]
fn commands_for_many_devices_at_once_all_count() {
    if skip_on_etcd() {
        return;
    }
    let cluster = boards();
    lists(&cluster, &["m0", "m1", "m2"]);
    for level in ["on", "off", "on"] {
        thread::scope(|scope| {
            for line in 5..13 {
                let cluster = &cluster;
                scope.spawn(move || {
                    let device = format!("m0/GPIO{line}");
                    let (status, text, error) =
                        run_at(cluster, 1..3, &["gpio", "set", &device, level]);
                    assert_eq!(
                        (status, &*text),
                        (0, &*format!("{device} is {level}\n")),
                        "{error}"
                    );
                });
            }
        });
    }
}

#[test]
fn a_board_without_the_majority_obeys_its_own_commands() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = boards();
    let set = format!("{LAMP}/set");
    until("the cluster serves", || command(&cluster, 1, "off").0 == 200);
    is(&cluster, LAMP, "off");
    cluster.kill(1);
    cluster.kill(2);
    until("the board is cut off", || command(&cluster, 0, "on").0 == 202);
    let (status, text) = command(&cluster, 0, "maybe");
    assert!(status == 400 && text.contains("is not a valid level"), "{status} {text}");
    // The command survives a power cut, and is shared once the others are back.
    cluster.kill(0);
    cluster.spawn(0);
    cluster.spawn(1);
    cluster.spawn(2);
    is(&cluster, &set, "on");
    is(&cluster, LAMP, "on");

    // A newer command of the cluster counts.
    cluster.kill(1);
    cluster.kill(2);
    until("the board is cut off", || command(&cluster, 0, "off").0 == 202);
    cluster.kill(0);
    cluster.spawn(1);
    cluster.spawn(2);
    until("the cluster serves", || command(&cluster, 1, "on").0 == 200);
    cluster.spawn(0);
    until("the lamp is reported again", || {
        value(&cluster, &format!("{LAMP}/info")).contains("\"changes\":")
    });
    is(&cluster, LAMP, "on");
    assert_eq!(value(&cluster, &set), "on");
}

/// One request of pigpio's protocol, and the result.
pub(super) fn pigpio(stream: &mut TcpStream, command: u32, p1: u32, p2: u32) -> i32 {
    let words = [command, p1, p2, 0];
    stream.write_all(&words.map(u32::to_le_bytes).concat()).expect("it listens");
    let mut answer = [0; 16];
    stream.read_exact(&mut answer).expect("an answer");
    assert_eq!(answer[..12], words.map(u32::to_le_bytes).concat()[..12]);
    i32::from_le_bytes([answer[12], answer[13], answer[14], answer[15]])
}

/// A report on a connection that has asked for them: flags and levels.
pub(super) fn reported(stream: &mut TcpStream) -> (u16, u32) {
    let mut report = [0; 12];
    stream.read_exact(&mut report).expect("a report");
    (
        u16::from_le_bytes([report[2], report[3]]),
        u32::from_le_bytes([report[8], report[9], report[10], report[11]]),
    )
}

#[test]
fn programs_for_pigpio_use_the_lines_of_any_board() {
    let [read, write, notify, watchdog, open] = [3, 4, 19, 9, 99];
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    let (here, there) = (free_address(), free_address());
    for (place, pigpio) in [(0, format!("{here},{there}=m1")), (1, String::new())] {
        cluster.set_env(place, "SOLDER_GPIO", "simulated:GPIO22=GPIO27");
        cluster.set_env(place, "SOLDER_PIGPIO", &pigpio);
        cluster.stop(place);
        cluster.spawn(place);
    }
    let connect = |address| {
        until("pigpio's protocol is served", || TcpStream::connect(address).is_ok());
        let stream = TcpStream::connect(address).expect("it was there");
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a socket");
        stream
    };
    let (mut program, mut reports) = (connect(here), connect(here));
    let handle = pigpio(&mut reports, open, 0, 0) as u32;
    assert_eq!(pigpio(&mut program, read, 27, 0), 0);
    assert_eq!(pigpio(&mut program, notify, handle, 1 << 27), 0);
    assert_eq!((pigpio(&mut program, write, 22, 1), pigpio(&mut program, read, 22, 0)), (0, 1));
    assert_eq!(reported(&mut reports), (0, 1 << 27 | 1 << 22));
    // The cluster learns it after two seconds of quiet.
    is(&cluster, "devices/m0/GPIO22/set", "on");
    assert_eq!(pigpio(&mut program, watchdog, 27, 100), 0);
    assert_eq!(reported(&mut reports).0, 1 << 5 | 27);
    // A web page that tries it is cut off.
    program.write_all(b"POST / HTTP/1.1\r\n").expect("room");
    assert_eq!(program.read(&mut [0; 16]).unwrap_or(0), 0);

    // The lines of another board, also after that has started anew.
    let mut program = connect(there);
    until("it has made an output of its line", || pigpio(&mut program, write, 5, 1) == 0);
    is(&cluster, "devices/m1/GPIO5", "on");
    // The board reports the first write after the second has been answered.
    for level in [0, 1, 0, 1] {
        assert_eq!(
            (pigpio(&mut program, write, 5, 1 - level), pigpio(&mut program, write, 5, level)),
            (0, 0)
        );
        for _ in 0..30 {
            assert_eq!(pigpio(&mut program, read, 5, 0), level as i32);
            thread::sleep(Duration::from_millis(10));
        }
    }
    // gpiozero's `Button` sets the pull right after the mode.
    let [mode, pull] = [0, 2];
    assert_eq!((pigpio(&mut program, mode, 7, 0), pigpio(&mut program, pull, 7, 2)), (0, 0));
    is(&cluster, "devices/m1/GPIO7", "on");
    assert_eq!(pigpio(&mut program, mode, 31, 0), -3, "GPIO not 0-53: the board has 28 lines");
    // gpiozero's `LED` makes an input of its line first.
    let direction = 1;
    assert_eq!((pigpio(&mut program, mode, 7, 1), pigpio(&mut program, direction, 7, 0)), (0, 1));
    assert_eq!((pigpio(&mut program, mode, 5, 0), pigpio(&mut program, direction, 5, 0)), (0, 0));
    assert_eq!((pigpio(&mut program, mode, 5, 1), pigpio(&mut program, read, 5, 0)), (0, 1));
    assert_eq!(pigpio(&mut program, mode, 7, 0), 0);
    until("an output becomes an input", || {
        value(&cluster, "devices/m1/GPIO7/info").contains("\"input\"")
    });
    is(&cluster, "devices/m1/GPIO5", "on");
    cluster.kill(1);
    cluster.spawn(1);
    until("the cluster serves", || pigpio(&mut program, write, 5, 0) == 0);
    is(&cluster, "devices/m1/GPIO5", "off");
    assert_eq!(pigpio(&mut program, read, 5, 0), 0);
}

/// An output that a program switches, and a number that another prints.
#[test]
fn programs_are_devices() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    let folder = tempfile::TempDir::new().expect("a temporary directory");
    let file = |name: &str| folder.path().join(name).display().to_string();
    let blinds = format!(
        "#!/bin/sh\n[ \"$2\" = 40% ] && {{ echo they are stuck >&2; exit 1; }}\necho \"$@\" >> {}\n",
        file("log")
    );
    for (name, script) in [("blinds", &*blinds), ("level", "#!/bin/sh\necho 1250\n")] {
        test_support::program::write_script(file(name).as_ref(), script);
    }
    let settings = format!(
        "[devices.blinds]\ncommand = \"{} left\"\n[devices.level]\nsensor-command = \"{}\"\nscale = 0.001\nunit = \"m\"\n",
        file("blinds"),
        file("level")
    );
    fs::write(file("solder.toml"), settings).expect("room");
    cluster.set_env(0, "SOLDER_CONFIG_FILE", &file("solder.toml"));
    cluster.stop(0);
    cluster.spawn(0);
    is(&cluster, "devices/m0/level", "1.25");
    is(&cluster, "devices/m0/blinds", "off");
    let stdout = ok(&cluster, &["gpio", "set", "m0/blinds", "on"]);
    assert_eq!(without_delay_note(&stdout), "m0/blinds is on\n");
    let log = || fs::read_to_string(file("log")).unwrap_or_default();
    assert_eq!(log(), "left off\nleft on\n", "the answer comes after the program");
    is(&cluster, "devices/m0/blinds", "on");
    let (_, _, error) = run_at(&cluster, 0..3, &["gpio", "set", "m0/blinds", "40%"]);
    assert!(error.contains("they are stuck"), "{error}");
    assert_sets(&cluster, &["m0/blinds", "off"], "m0/blinds is off\n");
    assert_eq!(log(), "left off\nleft on\nleft off\n");
}
