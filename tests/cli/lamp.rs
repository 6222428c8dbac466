//! Commands that watch a key: the changes that they get, from which moment on, and the failures
//! that they survive.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use test_support::server::Server;
use test_support::wait::until;

use super::board::Board;

/// Much longer than any step here takes.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A watch process that ends with the test.
struct Watch(Child);

impl Watch {
    /// Returns the watch, and the output of its command.
    fn new(mut command: Command) -> (Watch, impl Iterator<Item = String>) {
        let mut child = command.spawn().expect("the command starts");
        let output = child.stdout.take().expect("an output");
        let lines = BufReader::new(output).lines().map_while(Result::ok);
        (Watch(child), lines.filter(|line| line.starts_with('>')))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_present_value_comes_first_and_then_each_change() {
    let mut board = Board::new();
    board.ok(&["put", "lamp", "on"]);
    let script = "[ \"$SOLDER_WATCH_VALUE\" = on ] && echo \">$SOLDER_WATCH_EVENT $SOLDER_WATCH_KEY $SOLDER_WATCH_REVISION\"";
    let (_watch, mut told) =
        Watch::new(board.command(&["watch", "lamp", "--now", "--", "sh", "-c", script]));
    assert_eq!(told.next().as_deref(), Some(">PUT lamp 2"));
    // The script fails for this value, and the server restarts.
    board.ok(&["put", "lamp", "off"]);
    board.0.kill();
    board.0.start();
    board.ok(&["put", "lamp", "on"]);
    assert_eq!(told.next().as_deref(), Some(">PUT lamp 4"));
}

#[test]
fn a_watch_waits_for_its_server_and_its_key() {
    let scratch = tempfile::tempdir().expect("a directory");
    let mut board = Board(Server::in_dir(scratch.path()));
    let script = "echo \">$SOLDER_WATCH_EVENT $SOLDER_WATCH_VALUE\"";
    let (_watch, mut told) =
        Watch::new(board.command(&["watch", "lamp", "--now", "--", "sh", "-c", script]));
    board.0.start();
    board.ok(&["put", "lamp", "on"]);
    assert_eq!(told.next().as_deref(), Some(">PUT on"));
    board.ok(&["del", "lamp"]);
    assert_eq!(told.next().as_deref(), Some(">DELETE "));
}

#[test]
fn every_key_below_a_prefix_is_reported_once() {
    let board = Board::new();
    let keys: Vec<String> = (10..31).map(|number| format!("lamps/{number}")).collect();
    let mut puts = keys.iter().map(|key| format!("put {key} on\n")).collect::<String>();
    puts += "put other on\n";
    assert_eq!(board.feed(&["txn"], format!("\n{puts}\n\n").as_bytes()).0, 0);
    let script = "echo \">$SOLDER_WATCH_KEY\"; [ $SOLDER_WATCH_KEY != lamps/30 ] || solder_put";
    let script =
        script.replace("solder_put", &format!("{} put lamps/10 off", env!("CARGO_BIN_EXE_solder")));
    let (_watch, told) = Watch::new(
        board.command(&["watch", "lamps/", "--prefix", "--now", "--", "sh", "-c", &script]),
    );
    let told: Vec<String> = told.take(keys.len() + 1).collect();
    let expected: Vec<String> =
        keys.iter().chain(&keys[..1]).map(|key| format!(">{key}")).collect();
    assert_eq!(told, expected);
}

/// If an environment variable cannot hold the value, a warning says so, and the command still runs.
#[test]
fn commands_get_the_exact_value() {
    let board = Board::new();
    let once = |value: &[u8]| {
        assert_eq!(board.feed(&["put", "k"], value).0, 0);
        let script =
            "printf '>%s<' \"${SOLDER_WATCH_VALUE-none}\"; printf ' %s' \"$ETCD_WATCH_KEY\"; echo";
        let revision = board.revision().to_string();
        let (status, output, errors) =
            board.run(&["watch", "k", "--rev", &revision, "--once", "--", "sh", "-c", script]);
        assert_eq!(status, 0, "{errors}");
        (output[output.rfind('>').expect("it ran")..].to_owned(), errors)
    };
    assert_eq!(
        once(b"\"on\" \\ it's\n\n2"),
        (">\"on\" \\ it's\n\n2< \"k\"\n".into(), String::new())
    );
    for value in [&b"a\0b"[..], &[b'x'; 600_000]] {
        let (output, errors) = once(value);
        assert_eq!(output, ">none< \"k\"\n");
        assert!(errors.starts_with("SOLDER_WATCH_VALUE is not set for the key \"k\""), "{errors}");
    }
    // A watch inside such a command must use its own key.
    let nested = format!("{} watch other --rev 1 --once", env!("CARGO_BIN_EXE_solder"));
    board.ok(&["put", "other", "inner"]);
    let told = board.ok(&["watch", "k", "--rev", "2", "--once", "--", "sh", "-c", &nested]);
    assert!(told.ends_with("PUT\nother\ninner\n"), "{told}");
}

/// Changes that were compacted while the watch was away are made up for, including deletes.
#[test]
fn a_watch_that_was_away_for_long_learns_of_deletes() {
    let board = Board::new();
    board.ok(&["put", "lamps/1", "on"]);
    board.ok(&["put", "lamps/2", "on"]);
    let scratch = tempfile::tempdir().expect("a directory");
    let gate = scratch.path().join("gate");
    let script = format!(
        "echo \">$SOLDER_WATCH_EVENT $SOLDER_WATCH_KEY\"; [ $SOLDER_WATCH_KEY != lamps/2 ] || until [ -e {} ]; do sleep 0.02; done",
        gate.display()
    );
    let (_watch, mut told) = Watch::new(
        board.command(&["watch", "lamps/", "--prefix", "--now", "--", "sh", "-c", &script]),
    );
    assert_eq!([told.next(), told.next()].map(Option::unwrap), [">PUT lamps/1", ">PUT lamps/2"]);
    board.ok(&["del", "lamps/1"]);
    board.ok(&["put", "lamps/3", "on"]);
    board.ok(&["compaction", &board.revision().to_string(), "--physical"]);
    fs::write(&gate, "").expect("room");
    assert_eq!([told.next(), told.next()].map(Option::unwrap), [">PUT lamps/3", ">DELETE lamps/1"]);
}

/// The command line of the example's unit, as systemd runs it.
#[test]
fn the_example_for_a_lamp_works() {
    let unit =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("systemd/lamp.service"))
            .expect("readable");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("a command");
    let scratch = tempfile::tempdir().expect("a directory");
    let led = scratch.path().join("led");
    let line = line
        .replace("$$", "$")
        .replace("/sys/class/leds/ACT/brightness", &led.display().to_string());
    let line = line.replace("/usr/bin/solder", env!("CARGO_BIN_EXE_solder"));
    let board = Board::new();
    board.ok(&["put", "lamp", "on"]);
    let mut command = board.command(&[]);
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("exec {line}")])
        .envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command = shell;
    let _watch = Watch(command.stdout(std::process::Stdio::null()).spawn().expect("a shell"));
    for (value, light) in [(None, "1\n"), (Some("off"), "0\n"), (Some("on"), "1\n")] {
        value.map(|value| board.ok(&["put", "lamp", value]));
        until(&format!("the lamp is at {light}"), || {
            fs::read_to_string(&led).unwrap_or_default() == light
        });
    }
}
