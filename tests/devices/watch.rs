//! `GET /devices?watch` sends the state of each device, and then one event for each change.

use std::fs;
use std::time::Instant;

use serde_json::Value;
use test_support::http::{Connection, Request, Stream};
use test_support::{Cluster, Server, wait};

use super::fixture::reload::{LAMP, PUMP, ReloadFixture};
use super::fixture::server::{DeviceServer, NOON};
use super::fixture::{input_config, output_config, restart, start_cluster, wait_for_state};

fn config() -> String {
    input_config("button", 4) + &output_config("lamp", 17)
}

fn start_board(config: &str) -> DeviceServer {
    let board = DeviceServer::start("m0", config, NOON);
    board.wait_for_state("m0/button", "off");
    board.wait_for_state("m0/lamp", "off");
    board
}

fn start_three_boards() -> Cluster {
    let cluster = start_cluster(3, &format!("gpio = 'simulated'\n{}", config()));
    wait_for_state(&cluster, "m0/button", "off");
    wait_for_state(&cluster, "m0/lamp", "off");
    cluster
}

fn connect(server: &Server) -> Connection {
    Connection::open(server.address()).unwrap()
}

struct Watch(Stream);

impl Watch {
    fn open(connection: Connection, path: &str, headers: &[&str]) -> Watch {
        let pairs = headers.iter().map(|header| header.split_once(": ").unwrap());
        let headers: Vec<_> = pairs.map(|(name, value)| (name.into(), value.into())).collect();
        let request = Request { headers: &headers, ..Request::get(path) };
        let stream = Stream::open(connection, &request).unwrap();
        assert_eq!(stream.status(), 200);
        Watch(stream)
    }

    /// Watches all devices, and skips their first states.
    fn synced(server: &Server) -> Watch {
        let mut watch = Watch::open(connect(server), "/devices?watch", &[]);
        watch.skip_to("synced");
        watch
    }

    /// Returns the name and the data of the next event, or `None` if the stream has ended.
    fn next_event(&mut self) -> Option<(String, Value)> {
        // The server's keepalive comments prevent the connection's timeout.
        let deadline = Instant::now() + wait::TIMEOUT;
        let mut name = String::new();
        loop {
            assert!(Instant::now() < deadline, "no event has arrived");
            let line = match self.0.message() {
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return None,
                line => String::from_utf8(line.unwrap()?).unwrap(),
            };
            match line.split_once(": ") {
                Some(("event", text)) => name = text.to_owned(),
                Some(("data", text)) => return Some((name, serde_json::from_str(text).unwrap())),
                _ => {}
            }
        }
    }

    /// Summarizes the next event, as in `m0/lamp on`, `m0/lamp away` or `delete m0/lamp`.
    fn next_summary(&mut self) -> String {
        let (name, data) = self.next_event().expect("the stream has ended");
        let field = |name: &str| data[name].as_str().unwrap_or_default();
        match name.as_str() {
            "put" if data["wanted"].is_object() => format!("{} waits", field("device")),
            "put" if field("health") == "healthy" => {
                format!("{} {}", field("device"), field("state"))
            }
            "put" => format!("{} {}", field("device"), field("health")),
            _ => format!("{name} {}", field("device")).trim_end().to_owned(),
        }
    }

    #[track_caller]
    fn expect(&mut self, summaries: &[&str]) {
        for summary in summaries {
            assert_eq!(self.next_summary(), *summary);
        }
    }

    fn skip_to(&mut self, summary: &str) {
        while self.next_summary() != summary {}
    }
}

#[test]
fn sends_each_state_and_then_one_event_for_each_change() {
    let board = start_board(&config());
    let mut watch = Watch::open(connect(&board.server), "/devices?watch", &[]);
    watch.expect(&["reset", "m0/button off", "m0/lamp off", "synced"]);

    board.cli.ok("gpio set m0/button 'press 1ms'");
    watch.expect(&["m0/button on", "m0/button off"]);

    board.cli.ok("gpio set m0/lamp on");
    let (_, event) = watch.next_event().unwrap();
    assert_eq!(event["device"], "m0/lamp");
    let shown = board.http("GET", "/devices/m0/lamp", "");
    assert_eq!(event, serde_json::from_slice::<Value>(&shown.body).unwrap());

    board.cli.ok("put devices/m0/lamp/set off");
    watch.expect(&["m0/lamp off"]);
    board.cli.ok("put devices/m0/button/label Doorbell");
    assert_eq!(watch.next_event().unwrap().1["label"]["name"], "Doorbell");

    for path in ["/devices?now", "/devices?watch&local", "/devices/m0/lamp?watch=perhaps"] {
        assert_eq!(board.http("GET", path, "").status, 400, "{path}");
    }
    assert_eq!(board.http("GET", "/devices/lamp?watch", "").status, 404);
}

#[test]
fn a_token_sees_only_its_devices_until_it_is_revoked() {
    let board = start_board(&config());
    let file = board.server.path("token");
    board.cli.ok(format!("access new guest --device m0/lamp --token-file {}", file.display()));
    let header = format!("Authorization: Bearer {}", fs::read_to_string(file).unwrap().trim());

    let hidden = connect(&board.server).send("GET", "/devices/m0/button?watch", &[&header], b"");
    assert_eq!(hidden.status, 404);

    let mut watch = Watch::open(connect(&board.server), "/devices?watch&now", &[&header]);
    watch.expect(&["reset", "m0/lamp off", "synced"]);
    board.set_input("m0/button", "on");
    board.cli.ok("gpio set m0/lamp on");
    watch.expect(&["m0/lamp on"]);

    board.cli.ok("access revoke guest");
    assert_eq!(watch.next_event(), None);
}

#[test]
#[ignore = "slow"]
fn a_watch_follows_the_roles_of_its_user() {
    let board = start_board(&config());
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "user add anna:secret",
        "role add viewer",
        "role grant-permission viewer read devices/m0/lamp",
        "user grant-role anna viewer",
        "auth enable",
    ] {
        board.cli.ok(command);
    }
    let root = board.cli.clone().env("SOLDER_USER", "root:secret");

    let anna = "Authorization: Basic YW5uYTpzZWNyZXQ=";
    let mut watch = Watch::open(connect(&board.server), "/devices?watch", &[anna]);
    watch.expect(&["reset", "m0/lamp off", "synced"]);

    root.ok("role grant-permission viewer read devices/m0/button");
    watch.expect(&["m0/button off"]);
    root.ok("role revoke-permission viewer devices/m0/lamp");
    assert_eq!(watch.next_event(), None);
}

#[test]
#[ignore = "slow"]
fn a_single_device_can_be_added_and_removed() {
    let board = ReloadFixture::start_cluster(3, PUMP);
    board.wait_for_state("pump", "off");
    let mut watches = [0, 1].map(|member| {
        Watch::open(connect(board.cluster.server(member)), "/devices/m0%2Flamp?watch", &[])
    });
    for watch in &mut watches {
        watch.expect(&["delete m0/lamp"]);
    }

    board.reload(&format!("{PUMP}{LAMP}"));
    for watch in &mut watches {
        watch.skip_to("m0/lamp off");
    }

    board.switch_on("pump");
    board.switch_on("lamp");
    for watch in &mut watches {
        watch.expect(&["m0/lamp on"]);
    }

    board.reload(PUMP);
    for watch in &mut watches {
        watch.skip_to("delete m0/lamp");
    }
}

#[test]
#[ignore = "slow"]
fn every_board_sends_one_event_for_a_command_and_two_for_a_press() {
    let cluster = start_three_boards();
    let mut watches = [0, 1, 2].map(|member| Watch::synced(cluster.server(member)));

    for sender in [0, 1] {
        for (command, events) in [
            ("m0/lamp on", &["m0/lamp on"][..]),
            ("m0/lamp toggle", &["m0/lamp off"]),
            ("m0/lamp on --for 1h", &["m0/lamp on"]),
            ("m0/button 'press 1ms'", &["m0/button on", "m0/button off"]),
            ("m0/lamp off", &["m0/lamp off"]),
        ] {
            cluster.cli(sender).ok(format!("gpio set {command}"));
            for watch in &mut watches {
                watch.expect(events);
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn reports_a_board_that_goes_offline_and_returns() {
    let mut cluster = start_three_boards();
    let mut own = Watch::synced(cluster.server(0));
    let mut other = Watch::synced(cluster.server(1));

    cluster.stop(0);
    while own.next_event().is_some() {}
    other.skip_to("m0/lamp away");

    cluster.cli(1).retry("put devices/m0/lamp/set on");
    other.skip_to("m0/lamp waits");
    cluster.spawn(0);
    other.skip_to("m0/lamp on");

    restart(&mut cluster, 1);
    let mut other = Watch::open(connect(cluster.server(1)), "/devices?watch", &[]);
    other.expect(&["reset"]);
    other.skip_to("m0/lamp on");
}

#[test]
#[ignore = "slow"]
fn a_cut_off_board_knows_only_its_own_devices() {
    let mut cluster = start_three_boards();
    let mut own = Watch::synced(cluster.server(0));
    let mut other = Watch::synced(cluster.server(1));

    cluster.pause(0);
    cluster.pause(2);
    other.expect(&["m0/button away"]);
    let (_, lamp) = other.next_event().unwrap();
    assert_eq!(lamp["reason"], "this server is cut off from the cluster");
    let mut late = Watch::open(connect(cluster.server(1)), "/devices?watch", &[]);
    late.expect(&["reset", "m0/button away", "m0/lamp away", "synced"]);

    cluster.resume(0);
    other.skip_to("m0/lamp off");

    cluster.kill(1);
    cluster.cli(0).retry("gpio set m0/lamp on");
    own.expect(&["m0/lamp on"]);
}

#[test]
#[ignore = "slow"]
fn stalled_watches_share_their_state_and_return_their_memory() {
    const DEVICES: usize = 1000;
    const WATCHES: u64 = 100;
    /// A chunk of events, a pointer for each device, and the connection itself.
    const WATCH_BYTES_MAX: u64 = 64 << 10;

    let switches = (0..DEVICES).map(|number| format!("[devices.switch{number}]\nvirtual = true\n"));
    let board = start_board(&(config() + &switches.collect::<String>()));
    let memory = || board.server.usage().anonymous_bytes().unwrap();
    wait::until("all devices are published", || {
        board.http("GET", "/kv/devices/m0/switch999", "").status == 200
    });

    // The first watch loads the devices, which all further watches share.
    let _first = Watch::synced(&board.server);
    let before = memory();

    let open = |_| {
        let connection = Connection::open_with_small_buffer(board.server.address()).unwrap();
        let mut watch = Watch::open(connection, "/devices?watch", &[]);
        watch.expect(&["reset", "m0/button off"]);
        watch
    };
    let mut stalled = Vec::from_iter((0..WATCHES).map(open));
    // All watches take turns, so the others have filled their sockets when this one has finished.
    let _last = Watch::synced(&board.server);
    let growth = memory().saturating_sub(before);
    assert!(growth < WATCHES * WATCH_BYTES_MAX, "{} bytes for each watch", growth / WATCHES);

    stalled.clear();
    wait::until("most of the memory has returned", || memory() <= before + growth / 3);
}

#[test]
#[ignore = "slow"]
fn a_slow_reader_skips_to_the_newest_state() {
    // Together, the events exceed what the kernel buffers for a socket.
    const CHANGES: usize = 100;
    const RULES: usize = 30;
    let board = start_board(&config());
    for rule in 0..RULES {
        let conditions = " while m0/button on".repeat(20);
        board.cli.ok([
            "put",
            &format!("devices/m0/lamp/rule/r{rule}"),
            &format!("paused on{conditions}"),
        ]);
    }

    let connection = Connection::open_with_small_buffer(board.server.address()).unwrap();
    let mut slow = Watch::open(connection, "/devices/m0/lamp?watch", &[]);
    let mut fast = Watch::open(connect(&board.server), "/devices/m0/lamp?watch", &[]);

    let mut writer = connect(&board.server);
    for change in 1..=CHANGES {
        let name = format!("lamp {change}");
        writer.send("PUT", "/kv/devices/m0/lamp/label", &[], name.as_bytes());
        while fast.next_event().unwrap().1["label"]["name"] != name {}
    }

    let mut received = 0;
    while slow.next_event().unwrap().1["label"]["name"] != format!("lamp {CHANGES}") {
        received += 1;
    }
    assert!(received < CHANGES / 2, "the server has queued {received} events");
}
