//! Clients that send their requests slowly, or do not read their responses. The server may keep
//! only a small, fixed amount of memory for each of them.
//!
//! During each test, a `Monitor` measures the server's peak memory and the latency of a normal
//! client. The memory limit is a base amount plus the allowances below.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::{Connection, RESPONSE_TIMEOUT};
use test_support::program::is_etcd;
use test_support::watch::ResumingWatch;
use test_support::{Client, Server};

use super::monitor::Monitor;
use super::{
    BASE_MEMORY_BYTES, connect, lock_out_other_overload_tests, post_without_reading, prefix_range,
};

/// The buffer for a request's headers. An idle connection needs far less.
const BYTES_PER_CONNECTION: u64 = 16 << 10;

/// A connection with a watch (6 KiB), and the rest of a message that its client has not read.
const BYTES_PER_WATCHER: u64 = (6 + 4) << 10;

/// The unread responses of all clients together. Above 4 MiB, the server delays responses and
/// starts to disconnect stalled clients, and above 8 MiB it disconnects them ten times sooner. This
/// allows for those 8 MiB, plus the allocator's overhead.
const UNREAD_RESPONSES_BYTES: u64 = 24 << 20;

/// A range is streamed in slices of about 64 KiB. This covers the slice being sent and the slice
/// being read, with a margin. It is far below the 20 MB of the whole response.
const BYTES_PER_RANGE_READER: u64 = 512 << 10;

#[test]
#[ignore = "slow"]
fn incomplete_requests_use_bounded_memory() {
    const STALLED_CLIENTS: usize = 500;
    const SLOW_CLIENTS: usize = 100;
    const INCOMPLETE_REQUEST: &[u8] =
        b"POST /v3/kv/put HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 900\r\n\r\n{\"key\":";

    let _lock = lock_out_other_overload_tests();
    let server = Server::new().started();
    let monitor = Monitor::start(&server);

    // These clients stall before the request, in its first line, in a header, or in the body.
    let stall_offsets = [0, 20, 55, INCOMPLETE_REQUEST.len()];
    let mut stalled = Vec::new();
    for index in 0..STALLED_CLIENTS {
        let mut socket = connect(server.address(), RESPONSE_TIMEOUT);
        let sent_bytes = stall_offsets[index % stall_offsets.len()];
        socket.write_all(&INCOMPLETE_REQUEST[..sent_bytes]).unwrap();
        stalled.push(socket);
    }

    // These clients send one byte per second.
    let mut slow: Vec<TcpStream> =
        (0..SLOW_CLIENTS).map(|_| connect(server.address(), RESPONSE_TIMEOUT)).collect();
    for &byte in &INCOMPLETE_REQUEST[..6] {
        for socket in &mut slow {
            // The server may have closed the connection.
            let _ = socket.write_all(&[byte]);
        }
        thread::sleep(Duration::from_secs(1));
    }

    let limit = BASE_MEMORY_BYTES + (STALLED_CLIENTS + SLOW_CLIENTS) as u64 * BYTES_PER_CONNECTION;
    monitor.assert_memory_and_latency(
        "500 half-open connections, 100 that send a byte a second",
        limit,
    );
}

#[test]
#[ignore = "slow"]
fn many_stalled_watchers_use_bounded_memory() {
    // With 10 000 watchers, an unoptimized server delays other clients for many seconds.
    let watchers = if is_etcd() || cfg!(debug_assertions) { 1_000 } else { 10_000 };

    StalledWatchers { watchers, puts: 40, value_bytes: 4 << 10 }.assert_bounded_memory();
}

#[test]
#[ignore = "slow"]
fn stalled_watchers_of_large_values_use_bounded_memory() {
    StalledWatchers { watchers: 100, puts: 20, value_bytes: 1 << 20 }.assert_bounded_memory();
}

/// Writes to a prefix whose watchers never read their events.
struct StalledWatchers {
    /// How many stalled watchers to open, if the limit of open files allows it.
    watchers: u64,
    /// How many values of `value_bytes` to write. Each is an event for every watcher.
    puts: usize,
    value_bytes: usize,
}

impl StalledWatchers {
    fn assert_bounded_memory(self) {
        let _lock = lock_out_other_overload_tests();
        let watchers = allowed_connections(self.watchers);
        let mut server = Server::new();
        if !is_etcd() {
            // Leave room for the normal clients.
            server = server.args(format!("--max-connections={}", watchers + 100));
        }
        server.start();

        let mut client = server.client();
        let mut revision = client.put(b"w/0", b"").unwrap();
        let watch = json!({"create_request": prefix_range(b"w/")});
        let mut stalled = open_slow_readers(&server, watchers, "/v3/watch", &watch);
        // One client disconnects with its response unread.
        stalled.pop();
        let mut normal_watcher = ResumingWatch::new(server.address(), b"w/", revision + 1);
        let monitor = Monitor::start(&server);

        let value = vec![b'v'; self.value_bytes];
        for index in 0..self.puts {
            revision = client.put(format!("w/{index}").as_bytes(), &value).unwrap();
        }
        assert_eq!(normal_watcher.wait_for_revision(revision).len(), self.puts);

        // A value is in the write-ahead log, the store, the queue of watch events and a response at
        // the same time, as bytes and as base64. The factor 12 is the allowance for these copies.
        let value_copies = 12 * self.value_bytes as u64;
        monitor.assert_memory_and_latency(
            &format!("{watchers} stalled watchers of {} bytes", self.value_bytes),
            BASE_MEMORY_BYTES
                + UNREAD_RESPONSES_BYTES
                + value_copies
                + watchers * BYTES_PER_WATCHER,
        );
    }
}

/// Raises the limit of open files. Returns `wanted`, or fewer if the limit is still too low.
fn allowed_connections(wanted: u64) -> u64 {
    const OTHER_FILES: u64 = 500;

    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();

    let allowed = limit.current.map_or(wanted, |files| files.saturating_sub(OTHER_FILES));
    if allowed < wanted {
        eprintln!("the limit of open files allows only {allowed} of {wanted} connections");
    }
    wanted.min(allowed)
}

/// Sends the request on `count` connections. Their receive buffers are small, so the responses back
/// up in the server.
fn open_slow_readers(server: &Server, count: u64, path: &str, body: &Value) -> Vec<Connection> {
    let mut connections = Vec::new();
    for _ in 0..count {
        let connection = Connection::open_with_small_buffer(server.address()).unwrap();
        connections.push(post_without_reading(connection, path, body));
    }
    connections
}

#[test]
#[ignore = "slow"]
fn slow_readers_of_a_large_range_use_bounded_memory() {
    const KEYS: usize = 20_000;
    const READERS: u64 = 50;

    let _lock = lock_out_other_overload_tests();
    let server = Server::new().started();
    let mut client = server.client();
    put_keys(&mut client, "r/", KEYS);
    let monitor = Monitor::start(&server);

    // For three seconds, each client reads about 1 KB per second.
    let mut readers = open_slow_readers(&server, READERS, "/v3/kv/range", &prefix_range(b"r/"));
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(3) {
        for reader in &mut readers {
            // The server may have closed the connection.
            let _ = reader.socket().read(&mut [0; 100]);
        }
        thread::sleep(Duration::from_millis(100));
    }

    // A normal client still gets the whole range.
    let range = client.get_prefix(b"r/").unwrap();
    assert_eq!(range.count, KEYS as i64);
    assert_eq!(range.kvs.len(), KEYS);

    let limit = BASE_MEMORY_BYTES + READERS * BYTES_PER_RANGE_READER;
    monitor.assert_memory_and_latency("50 slow readers of a range of 20 MB", limit);
}

/// Writes `count` keys with values of 1000 bytes, in transactions of 100 keys.
fn put_keys(client: &mut Client, prefix: &str, count: usize) {
    let value = b64(&[b'v'; 1000]);
    for first in (0..count).step_by(100) {
        let mut puts = Vec::new();
        for index in first..count.min(first + 100) {
            let key = b64(format!("{prefix}{index:06}").as_bytes());
            puts.push(json!({"request_put": {"key": key, "value": value}}));
        }
        client.call("/v3/kv/txn", &json!({"success": puts})).unwrap();
    }
}
