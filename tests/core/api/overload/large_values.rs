//! Hundreds of clients that use large values at the same time, with the memory of a small board.
//! The server must queue their requests and serve them all.
//!
//! During each test, a `Monitor` measures the server's peak memory and the latency of a normal
//! client.

use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::Server;
use test_support::client::b64;
use test_support::fault::MemoryLimit;
use test_support::http::Connection;
use test_support::program::is_etcd;
use test_support::watch::ResumingWatch;

use super::monitor::Monitor;
use super::{connect, lock_out_other_overload_tests, post_without_reading, prefix_range};

const CLIENTS: usize = 256;
/// Just below the default request limit of 1.5 MiB.
const VALUE_BYTES: usize = 1_400_000;

/// All clients share one encoded value, so that the test itself needs little memory.
static VALUE_BASE64: LazyLock<String> = LazyLock::new(|| b64(&vec![b'v'; VALUE_BYTES]));

/// What the manual promises for Solder's own memory.
const PROCESS_LIMIT_BYTES: u64 = 64 << 20;

/// The limit of the control group, which also counts socket buffers and cached file pages.
const CGROUP_LIMIT_BYTES: u64 = 96 << 20;

/// The last of hundreds of queued requests can wait this long on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// How long the server lets a large request wait for memory, before it responds with status 503.
const SERVER_QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs root"]
fn serves_many_readers() {
    let _lock = lock_out_other_overload_tests();
    let limited = LimitedServer::start();
    let address = limited.server.address();
    for index in 0..3 {
        put_large_value(address, &format!("r/{index}"));
    }
    let monitor = Monitor::start(&limited.server);

    // Each client reads one value. More would take minutes in an unoptimized build.
    let range = json!({"key": b64(b"r/1")}).to_string();
    run_clients(CLIENTS, |index| match index % 4 {
        0 => get(address, "/kv/r/1").assert_ok_with_min_bytes(VALUE_BYTES),
        1 => get(address, "/kv/r/2?prefix").assert_ok_with_min_bytes(VALUE_BYTES),
        _ => post(address, "/v3/kv/range", &[&range]).assert_ok_with_min_bytes(VALUE_BASE64.len()),
    });

    limited.check_memory(monitor, "256 clients read values of 1.4 MB");
}

#[test]
#[ignore = "needs root"]
fn serves_many_writers() {
    let _lock = lock_out_other_overload_tests();
    let limited = LimitedServer::start();
    let address = limited.server.address();
    let monitor = Monitor::start(&limited.server);

    run_clients(CLIENTS, |index| put_large_value(address, &format!("w/{}", index % 20)));

    limited.check_memory(monitor, "256 clients write values of 1.4 MB");
}

#[test]
#[ignore = "needs root"]
fn stalled_watchers_do_not_block_other_clients() {
    let _lock = lock_out_other_overload_tests();
    let limited = LimitedServer::start();
    let address = limited.server.address();
    let first_revision = limited.server.client().put(b"l/0", b"").unwrap();

    let watch = json!({"create_request": prefix_range(b"l/")});
    let mut stalled = Vec::new();
    for _ in 0..CLIENTS {
        stalled.push(post_without_reading(Connection::open(address).unwrap(), "/v3/watch", &watch));
    }
    let mut normal_watcher = ResumingWatch::new(address, b"l/", first_revision + 1);
    let monitor = Monitor::start(&limited.server);

    // These events back up in the stalled watches. Other clients can still read and write.
    for index in 0..5 {
        put_large_value(address, &format!("l/{index}"));
    }
    run_clients(32, |index| match index % 2 {
        0 => get(address, "/kv/l/1").assert_ok_with_min_bytes(VALUE_BYTES),
        _ => put_large_value(address, &format!("other/{index}")),
    });

    // The monitor writes too, so the revision of the last event has to be looked up.
    let last_revision = limited.server.client().get(b"l/4").unwrap().kvs[0].mod_revision;
    assert_eq!(normal_watcher.wait_for_revision(last_revision).len(), 5);
    limited.check_memory(monitor, "256 watchers of values of 1.4 MB do not read");
}

/// A server that is configured like a board with 512 MB, in a control group with a memory limit.
struct LimitedServer {
    // This field is dropped first, because only an empty control group can be removed.
    server: Server,
    cgroup: MemoryLimit,
}

impl LimitedServer {
    fn start() -> LimitedServer {
        let cgroup = MemoryLimit::new(CGROUP_LIMIT_BYTES);
        let mut server = Server::new().wrapper(cgroup.wrapper());
        if !is_etcd() {
            server = server.args("--max-connections=600 --pending-bytes-max=4MiB");
        }
        LimitedServer { server: server.started(), cgroup }
    }

    /// Stops the monitor. Checks the server's peak memory, alone and with its socket buffers.
    fn check_memory(&self, monitor: Monitor, workload: &str) {
        let process_bytes = monitor.assert_memory_and_latency(workload, PROCESS_LIMIT_BYTES);

        if let Some(socket_bytes) = self.cgroup.peak_socket_bytes() {
            println!("{workload}: {} KB in buffers of sockets", socket_bytes / 1024);
            assert!(
                is_etcd() || process_bytes + socket_bytes <= CGROUP_LIMIT_BYTES,
                "{workload}: {process_bytes} bytes in the process, and {socket_bytes} in sockets"
            );
        }
    }
}

/// Runs `client` in `count` threads, each with its own index. Panics if any of them panics.
fn run_clients(count: usize, client: impl Fn(usize) + Sync) {
    let client = &client;
    thread::scope(|scope| {
        for index in 0..count {
            scope.spawn(move || client(index));
        }
    });
}

/// What a client keeps of a large response.
#[derive(Debug)]
struct ResponseSummary {
    status_line: String,
    /// The size of the headers and the body.
    bytes: usize,
}

impl ResponseSummary {
    #[track_caller]
    fn assert_ok_with_min_bytes(&self, bytes_min: usize) {
        assert!(self.status_line.contains(" 200 ") && self.bytes >= bytes_min, "{self:?}");
    }
}

fn get(address: SocketAddr, path: &str) -> ResponseSummary {
    send(address, &format!("GET {path}"), &[])
}

/// The body is given in parts, so that the large value is never copied.
fn post(address: SocketAddr, path: &str, body_parts: &[&str]) -> ResponseSummary {
    send(address, &format!("POST {path}"), body_parts)
}

/// Sends a request on a new connection, and reads the response to its end.
fn send(address: SocketAddr, method_and_path: &str, body_parts: &[&str]) -> ResponseSummary {
    let mut socket = connect(address, REQUEST_TIMEOUT);
    let length: usize = body_parts.iter().map(|part| part.len()).sum();
    let headers = format!("Host: {address}\r\nConnection: close\r\nContent-Length: {length}\r\n");
    write!(socket, "{method_and_path} HTTP/1.1\r\n{headers}\r\n").unwrap();
    for part in body_parts {
        socket.write_all(part.as_bytes()).unwrap();
    }

    let mut reader = BufReader::with_capacity(32 << 10, socket);
    let mut status_line = String::new();
    reader.read_line(&mut status_line).unwrap();
    let bytes = io::copy(&mut reader, &mut io::sink()).unwrap() as usize;
    ResponseSummary { status_line, bytes }
}

/// Puts the large value. On a busy machine, the request can time out in the server's queue. Only
/// then is it repeated, so an earlier rejection fails the test.
fn put_large_value(address: SocketAddr, key: &str) {
    let body_start = format!(r#"{{"key":"{}","value":""#, b64(key.as_bytes()));
    let deadline = Instant::now() + REQUEST_TIMEOUT;

    loop {
        let sent_at = Instant::now();
        let response = post(address, "/v3/kv/put", &[&body_start, &VALUE_BASE64, "\"}"]);

        let has_timed_out =
            response.status_line.contains(" 503 ") && sent_at.elapsed() >= SERVER_QUEUE_TIMEOUT;
        if !has_timed_out || Instant::now() >= deadline {
            return response.assert_ok_with_min_bytes(1);
        }
    }
}
