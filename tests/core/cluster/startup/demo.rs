//! `solder demo` runs a cluster of child processes, named `n1`, `n2` and so on, with simulated
//! devices and services. `tests/tool_commands/demo.rs` tests what it prints.
//!
//! A device is a GPIO input or output. The key `devices/BOARD/NAME` holds its state, and the key
//! `info` below it holds details as JSON. `services/SERVICE/BOARD` holds the address of a service.

use std::fs;
use std::net::{SocketAddr, TcpStream};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use test_support::{Cli, Client, Process, assert_contains, golden, wait};

// The indexes of the members' endpoints.
const N1: usize = 0;
const N2: usize = 1;
const N3: usize = 2;

/// The web UI writes a board's name to this key to cut its power, and clears it to restore power.
const POWER_CUT_KEY: &str = "demo/cut-off";

// The demo reports these only in its output.
const ENDPOINTS_MARKER: &str = "export SOLDER_ENDPOINTS=";
const PIDS_MARKER: &str = "one of the processes ";
const N1_EXITED_MARKER: &str = "n1 exited";
const N3_OFF_MARKER: &str = "n3 has lost power";
const N3_ON_MARKER: &str = "n3 has power again";

struct Demo {
    process: Process,
    endpoints: Vec<SocketAddr>,
    /// The demo's `TMPDIR`.
    temp_dir: TempDir,
}

impl Demo {
    /// Starts the demo, and waits until it has printed its endpoints.
    fn start(flags: &str) -> Demo {
        let temp_dir = TempDir::new().unwrap();
        // The members must not inherit the user's settings, such as this name.
        let cli = Cli::new().env("TMPDIR", temp_dir.path()).env("SOLDER_NAME", "another");
        let process = cli.spawn(format!("demo --port 0 {flags}"));

        let mut endpoints = Vec::new();
        for url in wait_for_line(&process, ENDPOINTS_MARKER).split(',') {
            endpoints.push(url.trim_start_matches("http://").parse().unwrap());
        }
        Demo { process, endpoints, temp_dir }
    }

    fn put(&self, member: usize, key: &str, value: &str) {
        let mut client = Client::new(self.endpoints[member]);
        wait::until_ok(wait::TIMEOUT, || client.put(key.as_bytes(), value.as_bytes()));
    }

    /// Waits until the key exists, and returns its value.
    fn wait_for_value(&self, member: usize, key: &str) -> String {
        let mut client = Client::new(self.endpoints[member]);
        let found = wait::until_ok(wait::TIMEOUT, || match client.get(key.as_bytes()) {
            Ok(mut range) => range.kvs.pop().ok_or(format!("{key} does not exist")),
            Err(error) => Err(format!("{error:?}")),
        });
        String::from_utf8(found.value).unwrap()
    }

    /// Stops the demo, and checks that it exits cleanly and deletes its temporary files.
    fn stop(self, signal: Signal) {
        self.process.signal(signal);
        let output = self.process.wait();

        assert!(output.is_success(), "{output:?}");
        assert_eq!(fs::read_dir(self.temp_dir.path()).unwrap().count(), 0);
    }
}

/// Waits for a complete line with `marker`, and returns the part after the marker.
#[track_caller]
fn wait_for_line(process: &Process, marker: &str) -> String {
    let rest_of_line = |stdout: &str| {
        let (_, rest) = stdout.split_once(marker)?;
        let (line, _) = rest.split_once('\n')?;
        Some(line.trim_end().to_owned())
    };
    wait::until_ok(wait::TIMEOUT, || rest_of_line(&process.stdout()).ok_or(marker))
}

fn is_listening(endpoint: SocketAddr) -> bool {
    TcpStream::connect(endpoint).is_ok()
}

#[test]
#[ignore = "slow"]
fn serves_example_data_survives_a_killed_member_and_stops_on_ctrl_c() {
    let demo = Demo::start("--size 3");
    assert_eq!(demo.endpoints.len(), 3);
    demo.put(N1, "greeting", "hello");

    // The examples include a lamp, a schedule, a thermostat and a service.
    assert_eq!(demo.wait_for_value(N1, "devices/n2/lamp"), "off");
    // `wants` is the state that a rule requests for an output. 6600 is the port of
    // the music service.
    for (key, part) in [
        ("devices/n1/worktop/info", r#""rule evening":{"wants""#),
        ("devices/n2/heater/info", r#""rule day":{"wants""#),
        ("devices/n2/target", "20"),
        ("services/music/n3", "6600"),
    ] {
        wait::until(&format!("{key} includes {part}"), || {
            demo.wait_for_value(N1, key).contains(part)
        });
    }

    // The demo reports the death of a member, with the command that restarts it.
    let pids = wait_for_line(&demo.process, PIDS_MARKER);
    let (first_pid, _) = pids.split_once(',').unwrap();
    kill_process(Pid::from_raw(first_pid.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    let report = wait_for_line(&demo.process, N1_EXITED_MARKER);
    assert_contains(&report, "SIGKILL");
    assert_contains(&report, "serve --name=n1 ");
    assert_eq!(demo.wait_for_value(N2, "greeting"), "hello");

    let survivor = demo.endpoints[N2];
    demo.stop(Signal::INT);
    assert!(!is_listening(survivor));
}

#[test]
#[ignore = "slow"]
fn cuts_and_restores_the_power_of_a_board() {
    let demo = Demo::start("");
    // The demo creates this key once its examples are ready.
    demo.wait_for_value(N1, POWER_CUT_KEY);
    assert_eq!(demo.wait_for_value(N1, "thermostat/target"), "21.5");

    demo.put(N1, POWER_CUT_KEY, "n3");
    wait_for_line(&demo.process, N3_OFF_MARKER);
    assert!(!is_listening(demo.endpoints[N3]));
    demo.put(N1, "greeting", "hello");

    demo.put(N1, POWER_CUT_KEY, "");
    wait_for_line(&demo.process, N3_ON_MARKER);
    assert_eq!(demo.wait_for_value(N3, "greeting"), "hello");
    demo.stop(Signal::INT);
}

#[test]
fn reuses_a_directory_only_for_a_demo_of_the_same_size() {
    let parent = TempDir::new().unwrap();
    let dir = parent.path().join("demo");
    let flags = format!("--size=1 --dir={}", dir.display());

    let first = Demo::start(&flags);
    let endpoints = first.endpoints.clone();
    first.put(N1, "key", "value");
    first.stop(Signal::TERM);

    let second = Demo::start(&flags);
    assert_eq!(second.endpoints, endpoints);
    assert_eq!(second.wait_for_value(N1, "key"), "value");
    second.stop(Signal::TERM);

    for (label, flags) in [
        ("other size", format!("--size=2 --dir={}", dir.display())),
        ("other content", format!("--size=1 --dir={}", parent.path().display())),
    ] {
        let output = Cli::new().run(format!("demo --port 0 {flags}"));
        assert!(!output.is_success(), "{output:?}");
        golden::assert_message(label, &output.stderr);
    }
}

#[test]
fn members_exit_when_the_demo_is_killed() {
    let mut demo = Demo::start("--size 2");

    demo.process.signal(Signal::KILL);
    demo.process.wait_for_exit();

    for &endpoint in &demo.endpoints {
        wait::until("the member has exited", || !is_listening(endpoint));
    }
}

/// A member asks the kernel for a signal when the demo exits. The demo may be killed before that.
/// The demo passes its process ID to each member in `SOLDER_DEMO_PROCESS`.
#[test]
fn member_does_not_start_if_the_demo_has_exited_already() {
    let data_dir = TempDir::new().unwrap();
    // Process 1 is not the member's parent, so the demo seems to have exited.
    let cli = Cli::new().env("SOLDER_DEMO_PROCESS", "1");

    let output = cli.run(["serve", "--data-dir", data_dir.path().to_str().unwrap()]);

    assert!(!output.is_success(), "{output:?}");
    golden::assert_message("error", output.stderr.lines().last().unwrap());
    assert_eq!(fs::read_dir(data_dir.path()).unwrap().count(), 0);
}
