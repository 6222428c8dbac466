//! Measures what devices cost. Run by hand, because it prints figures and checks nothing:
//!
//! ```text
//! cargo build --release
//! SOLDER_UNDER_TEST=target/release/solder cargo test --test integration what_devices_cost -- --ignored --nocapture
//! ```
//!
//! Three boards are processes on this machine, and have ten outputs each. Their data is in
//! `TMPDIR`.

use std::fmt::Write as _;
use std::net::TcpStream;
use std::time::{Duration, Instant};
use std::{fs, thread};

use tempfile::TempDir;
use test_support::cluster::Cluster;
use test_support::http::{Connection, RESPONSE_TIMEOUT, Request};
use test_support::server::free_address;
use test_support::wait::until;

use super::commands::{is, pigpio, reported};

const DEVICES: usize = 10;
const COMMANDS: usize = 300;
/// Time for what is left over after a start or a command: reports, flushes.
const SETTLING: Duration = Duration::from_secs(15);
const IDLE: Duration = Duration::from_secs(60);

/// What all three members have used.
struct Use {
    memory: u64,
    wakeups: u64,
    written: u64,
}

impl Use {
    fn of(cluster: &Cluster) -> Use {
        let members = (0..3).map(|place| cluster.server(place));
        let zero = Use { memory: 0, wakeups: 0, written: 0 };
        members.fold(zero, |sum, member| Use {
            memory: sum.memory + member.usage().anonymous_bytes().expect("it runs"),
            wakeups: sum.wakeups + member.usage().wakeups(),
            written: sum.written + member.usage().written_bytes(),
        })
    }
}

/// Starts the boards, lets them rest, and prints what each costs meanwhile.
fn idle(
    what: &str,
    settings: &str,
    keys: &[(String, &str)],
) -> (Cluster, TempDir, std::net::SocketAddr) {
    let (mut cluster, folder, lines) =
        (Cluster::with_voters(3), TempDir::new().expect("a temporary directory"), free_address());
    let file = folder.path().join("solder.toml");
    fs::write(&file, settings).expect("room");
    for place in 0..3 {
        cluster.set_env(place, "SOLDER_CONFIG_FILE", &file.display().to_string());
        if place == 0 && !settings.is_empty() {
            cluster.set_env(place, "SOLDER_PIGPIO", &lines.to_string());
        }
        cluster.stop(place);
        cluster.spawn(place);
    }
    keys.iter().for_each(|(key, value)| cluster.put(cluster.leader(), key, value));
    cluster.leader();
    thread::sleep(SETTLING);
    let before = Use::of(&cluster);
    thread::sleep(IDLE);
    let after = Use::of(&cluster);
    println!(
        "{what}: {} KB of anonymous memory per board; in {IDLE:?}: {} wake-ups and {} bytes written per board",
        after.memory / 3 / 1024,
        (after.wakeups - before.wakeups) / 3,
        (after.written - before.written) / 3
    );
    (cluster, folder, lines)
}

#[test]
#[ignore = "prints figures"]
fn what_devices_cost() {
    let mut settings = "gpio = \"simulated\"\n".to_owned();
    for line in 0..DEVICES {
        write!(settings, "[devices.lamp{line}]\nline = \"GPIO{line}\"\ndirection = \"output\"\n")
            .expect("memory");
    }
    let automations = (0..3 * DEVICES).flat_map(|number| {
        let (board, lamp) = (number / DEVICES, number % DEVICES);
        let key = |part: &str| format!("devices/m{board}/lamp{lamp}/{part}");
        [
            (key("schedule"), "sunset to 23:00"),
            (key(&format!("wire/m{}/temp", (board + 1) % 3)), "below 1 until 2"),
        ]
    });
    let sensor = "[devices.temp]\nsensor = \"/proc/sys/kernel/pid_max\"\n";
    let automated = format!("location = \"51, 0\"\ntrust-clock = true\n{settings}{sensor}");
    let automations = Vec::from_iter(automations);
    // Idle clusters do not disturb each other's counts, so they are measured at the same time.
    let (cluster, _folder, lines) = thread::scope(|scope| {
        scope.spawn(|| drop(idle("without devices", "", &[])));
        scope.spawn(|| {
            drop(idle("with ten outputs, a sensor and 20 automations", &automated, &automations))
        });
        idle("with ten outputs", &settings, &[])
    });
    is(&cluster, "devices/m0/lamp0", "off");

    until("pigpio's protocol is served", || TcpStream::connect(lines).is_ok());
    let mut edges = TcpStream::connect(lines).expect("it listens");
    edges.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a socket");
    let handle = u32::try_from(pigpio(&mut edges, 99, 0, 0)).expect("a handle");
    let mut control = TcpStream::connect(lines).expect("it listens");
    assert_eq!(pigpio(&mut control, 19, handle, 1), 0);
    let mut client = Connection::open(cluster.address(1)).expect("it listens");
    client.set_timeout(RESPONSE_TIMEOUT).expect("a socket");
    let mut times: Vec<Duration> = (0..COMMANDS)
        .map(|number| {
            let value: &[u8] = if number % 2 == 0 { b"on" } else { b"off" };
            let path = "/kv/devices/m0/lamp0/set";
            let begun = Instant::now();
            client
                .write_request(&Request { method: "PUT", ..Request::post(path, value) })
                .expect("it listens");
            reported(&mut edges);
            let took = begun.elapsed();
            assert_eq!(client.receive().status, 200);
            // As far apart as presses, so that each has a report of its own.
            thread::sleep(Duration::from_millis(150));
            took
        })
        .collect();
    times.sort_unstable();
    println!(
        "from a command on one board to the new level on another: median {:?}, p99 {:?}",
        times[COMMANDS / 2],
        times[COMMANDS * 99 / 100]
    );
}
