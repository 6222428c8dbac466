//! The work of idle members, counted in wake-ups and in rebuilds of the service keys.

use std::fmt::Write as _;
use std::net::TcpListener;
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde_json::json;
use tempfile::TempDir;
use test_support::client::{b64, prefix_end};
use test_support::cluster::{Cluster, unsigned};
use test_support::http::{Connection, Request};
use test_support::program::skip_on_etcd;
use test_support::server::Server;
use test_support::wait::{TIMEOUT, until, until_ok};

/// Long enough to contain one round of the periodic tasks.
const SAMPLE: Duration = Duration::from_secs(6);

/// A busy machine adds wake-ups, so the limits have a margin, and the test passes if any sample
/// stays within them. A learner that woke for every tick would exceed its limit. So would any
/// member whose main thread stayed in `async_io::block_on`.
#[test]
fn idle_members_rarely_wake() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    let (learner, _) = cluster.join_learner();
    let members = [cluster.leader(), cluster.follower(), learner];
    // After a burst of requests, the members must return to their idle way of sleeping.
    (0..300).for_each(|number| cluster.put(members[0], "key", &number.to_string()));
    let limits_per_minute = [3000, 2500, 800];
    until_ok(TIMEOUT, || {
        let wakeups = || members.map(|member| cluster.server(member).usage().wakeups());
        let (start, before) = (Instant::now(), wakeups());
        thread::sleep(SAMPLE);
        let (after, elapsed_ms) = (wakeups(), start.elapsed().as_millis() as u64);
        // A thread that exits takes its count with it, which spoils the sample.
        let rates = [0, 1, 2]
            .map(|at| after[at].checked_sub(before[at]).map(|count| count * 60_000 / elapsed_ms));
        let is_quiet = rates
            .iter()
            .zip(limits_per_minute)
            .all(|(rate, limit)| rate.is_some_and(|rate| rate <= limit));
        if is_quiet {
            Ok(())
        } else {
            Err(format!("wake-ups per minute of leader, follower and learner: {rates:?}"))
        }
    });
}

/// Sends five requests at a time, with pauses so that the server stays idle. All but the first
/// arrive soon after the server has started to wait. A main thread that discarded those events
/// would spin, which costs about 200 wake-ups.
fn assert_sparse_requests_rarely_wake(server: &Server, mut request: impl FnMut()) {
    let wakeups = [(); 16].map(|()| {
        // The server measures its load over 250 ms. This pause keeps the samples in separate
        // measurements.
        thread::sleep(Duration::from_millis(600));
        let before = server.usage().wakeups();
        (0..5).for_each(|_| request());
        server.usage().wakeups().saturating_sub(before)
    });
    // A busy machine may stretch one sample over many ticks.
    assert!(
        wakeups.iter().filter(|count| **count > 120).count() <= 1,
        "wake-ups per sample: {wakeups:?}"
    );
}

#[test]
fn requests_to_an_idle_member_need_few_wake_ups() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();
    let mut connection = Connection::open(server.address()).expect("a connection");
    assert_sparse_requests_rarely_wake(&server, || {
        assert_eq!(connection.call(&Request::get("/version")).expect("a response").status, 200);
    });
}

#[cfg(feature = "grpc")]
#[test]
fn http2_frames_to_an_idle_member_need_few_wake_ups() {
    if skip_on_etcd() {
        return;
    }
    let server = Server::new().started();
    let mut connection = Connection::open(server.address()).expect("a connection");
    // The preface and an empty SETTINGS frame.
    connection.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0");
    assert_sparse_requests_rarely_wake(&server, || {
        // A PING frame, whose payload the server sends back.
        connection.write(b"\0\0\x08\x06\0\0\0\0\0any text");
        connection.read_to("any text");
    });
}

#[test]
fn checks_that_change_nothing_rebuild_no_keys() {
    const SERVICES: usize = 50;
    if skip_on_etcd() {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    let port = listener.local_addr().expect("bound").port();
    let mut config = String::new();
    for number in 0..SERVICES {
        let settings =
            format!("port = {port}\ncheck = \"tcp:127.0.0.1:{port}\"\ninterval = 1\nfailures = 10");
        writeln!(config, "[service.s{number}]\n{settings}").expect("memory");
    }
    let folder = TempDir::new().expect("a temporary directory");
    let file = folder.path().join("solder.toml");
    fs::write(&file, config).expect("a file");
    let config_flag = format!("--config-file={}", file.display());
    let server =
        Server::new().args(["--no-mdns", "--dns=off", "--log-level=debug", &config_flag]).started();
    let accept_checks = || listener.incoming().map_while(Result::ok).count();
    let range = json!({"key": b64(b"services/"), "range_end": b64(&prefix_end(b"services/")), "count_only": true});
    until("all services are published", || {
        accept_checks();
        let (_, answer) =
            super::members::post(server.address(), "/v3/kv/range", &range.to_string());
        unsigned(&answer["count"]) == SERVICES as u64
    });
    let rebuilds = || server.log().matches("rebuilding the keys").count();
    let (before, mut checks) = (rebuilds(), 0);
    assert!(before > 0, "the log reports rebuilds");
    until("every service is checked three more times", || {
        checks += accept_checks();
        checks >= 3 * SERVICES
    });
    assert_eq!(rebuilds(), before);
}
