//! Tests the event stream while a device changes all the time.

use std::net::TcpListener;
use std::time::{Duration, Instant};
use std::{iter, thread};

use test_support::{Cluster, Server, wait};

use super::client::{guest_headers, next_event, open_events};
use super::fixtures::send;
use crate::devices::fixture::set_config;

const CONFIG: &str = "gpio = 'simulated'
    [devices]
    busy = { line = 'GPIO17', direction = 'output' }
    quiet = { line = 'GPIO18', direction = 'output' }";

/// Much shorter than the time for which the stream collects changes.
const TOGGLE_INTERVAL: Duration = Duration::from_millis(10);

/// Runs `test` while the output `hall/busy` toggles.
fn while_toggling(server: &Server, test: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let test = scope.spawn(test);
        let started = Instant::now();
        while !test.is_finished() && started.elapsed() < 2 * wait::TIMEOUT {
            send(server, "PUT", "/devices/hall/busy", "toggle");
            thread::sleep(TOGGLE_INTERVAL);
        }
    });
}

#[test]
fn token_gets_only_keep_alives_while_a_hidden_device_changes() {
    let server = Server::new().args(["--name=hall"]).config(CONFIG).started();
    server.cli().retry("gpio set busy on");
    let headers = guest_headers(&server, "--device hall/quiet");
    let mut events = open_events(&server, "devices", &headers);
    next_event(&mut events, "alive");

    while_toggling(&server, || {
        let lines = iter::from_fn(|| events.message().unwrap());
        let names = lines
            .map(|line| String::from_utf8(line).unwrap())
            .filter(|line| line.starts_with("event: "));
        assert_eq!(Vec::from_iter(names.take(2)), ["event: alive"; 2]);
    });
}

#[test]
#[ignore = "waits for two rounds of probes"]
fn cut_off_board_notices_a_silent_service_while_a_device_changes() {
    let mut cluster = Cluster::named(&["hall", "attic", "shed"]);
    set_config(cluster.server_mut("hall"), CONFIG);
    let mut cluster = cluster.bootstrap();

    // The first probe fills the backlog, so later probes get no response.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    rustix::net::listen(&listener, 0).unwrap();
    cluster.put("hall", "services/web/nas", &listener.local_addr().unwrap().to_string());

    cluster.kill("attic");
    cluster.kill("shed");
    let server = cluster.server("hall");
    server.wait_for_condition("no-quorum");

    while_toggling(server, || {
        let mut events = open_events(server, "boards,devices,services", &[]);
        let mut is_healthy =
            || next_event(&mut events, "services")["items"][0]["instance"]["healthy"] == true;
        assert!(is_healthy());
        wait::until("the service fails", || !is_healthy());
    });
}
