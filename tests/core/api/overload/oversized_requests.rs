//! Requests that are far too large or too deeply nested. The server must reject them without
//! buffering them or overflowing its stack.
//!
//! During each test, a `Monitor` measures the server's peak memory and the latency of a normal
//! client.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use test_support::http::{Connection, RESPONSE_TIMEOUT, Request};
use test_support::program::is_etcd;
use test_support::{Server, require};

use super::monitor::Monitor;
use super::{BASE_MEMORY_BYTES, connect, lock_out_other_overload_tests};

/// The memory for one request: `--max-request-bytes` (1.5 MiB) with some margin, once as bytes and
/// once as parsed values.
const REQUEST_MEMORY_BYTES: u64 = 2 * (2 << 20);

const MIB: usize = 1 << 20;
const GIB: usize = 1 << 30;

#[test]
#[ignore = "slow"]
fn rejects_bodies_of_a_gigabyte() {
    let _lock = lock_out_other_overload_tests();
    let server = Server::new().started();
    let monitor = Monitor::start(&server);

    // Each framing is a header, and one megabyte of the body in that encoding.
    let spaces = vec![b' '; MIB];
    let chunk_of_spaces = [format!("{MIB:x}\r\n").as_bytes(), &spaces, b"\r\n"].concat();
    let framings = [
        (format!("Content-Length: {GIB}"), spaces),
        ("Transfer-Encoding: chunked".to_owned(), chunk_of_spaces),
    ];
    let mut paths = vec!["/v3/kv/put"];
    // etcd reads the body of a stream to its end, however long it is.
    if !is_etcd() {
        paths.extend(["/v3/watch", "/v3/lease/keepalive", "/kv/large", "/nope"]);
    }

    for path in paths {
        for (header, megabyte) in &framings {
            let address = server.address();
            let mut socket = connect(address, RESPONSE_TIMEOUT);
            write!(socket, "POST {path} HTTP/1.1\r\nHost: {address}\r\n{header}\r\n\r\n").unwrap();
            write_until_closed(&mut socket, megabyte, GIB / MIB);

            let status_line = read_status_line(&mut socket);
            // Any error will do, or a reset connection. What matters is the memory limit below.
            assert!(!status_line.contains(" 200 "), "{path} with {header}: {status_line}");
        }
    }

    monitor
        .assert_memory_and_latency("bodies of 1 GB", BASE_MEMORY_BYTES + 2 * REQUEST_MEMORY_BYTES);
}

/// Writes `bytes` up to `count` times, and stops early if the server closes the connection.
fn write_until_closed(socket: &mut TcpStream, bytes: &[u8], count: usize) {
    for _ in 0..count {
        if let Err(error) = socket.write_all(bytes) {
            // Linux resets a closed connection only when more data arrives, which a zero window
            // prevents. The write then times out.
            let is_closed = error.kind() != ErrorKind::WouldBlock || has_peer_closed(socket);
            assert!(is_closed, "the server neither reads nor closes");
            return;
        }
    }
}

fn has_peer_closed(socket: &TcpStream) -> bool {
    let mut fds = [PollFd::new(socket, PollFlags::RDHUP)];
    poll(&mut fds, Some(&Timespec::default())).unwrap() > 0
}

/// Returns the first line of the response. It is empty if the connection was reset before that.
fn read_status_line(socket: &mut TcpStream) -> String {
    let mut line = Vec::new();
    let mut byte = [0];
    while socket.read_exact(&mut byte).is_ok() && byte != *b"\n" {
        line.push(byte[0]);
    }
    String::from_utf8_lossy(&line).into_owned()
}

const JSON_DEPTH: usize = 100_000;

/// The deepest nesting of transactions that fits into a request.
const TXN_DEPTH: usize = 30_000;

#[test]
#[ignore = "slow"]
fn survives_deeply_nested_json() {
    let _lock = lock_out_other_overload_tests();
    // etcd exits on such a document.
    require::solder();
    let server = Server::new().started();
    let monitor = Monitor::start(&server);

    let closed_arrays = nest("[", "", "]", JSON_DEPTH);
    let unclosed_arrays = "[".repeat(JSON_DEPTH);
    let unclosed_objects = r#"{"a":"#.repeat(JSON_DEPTH) + "1";
    let unclosed_unknown_field = with_unknown_field(&unclosed_arrays);
    let malformed_bodies =
        [&closed_arrays, &unclosed_arrays, &unclosed_objects, &unclosed_unknown_field];
    for path in
        ["/v3/kv/range", "/v3/kv/txn", "/v3/lease/grant", "/v3/watch", "/v3/lease/keepalive"]
    {
        for body in malformed_bodies {
            assert_status(&server, path, body, &[400]);
        }
    }

    let nested_txn = r#"{"success":[{"request_txn":"#;
    let closed_txns = nest(nested_txn, "{}", "}]}", TXN_DEPTH);
    let unclosed_txns = r#"{"success":[{"requestTxn":"#.repeat(TXN_DEPTH);
    let mismatched_txns = nest(nested_txn, r#"{"compare":[{"key":["#, "]}]}}]}", TXN_DEPTH);
    for transaction in [closed_txns, unclosed_txns, mismatched_txns] {
        assert_status(&server, "/v3/kv/txn", &transaction, &[400]);
    }

    // The server may skip an unknown field that is well-formed.
    let closed_objects = nest(r#"{"x":"#, "{}", "}", JSON_DEPTH);
    for value in [closed_arrays, closed_objects] {
        assert_status(&server, "/v3/kv/range", &with_unknown_field(&value), &[200, 400]);
    }

    monitor.assert_memory_and_latency(
        "JSON nested 100 000 deep",
        BASE_MEMORY_BYTES + REQUEST_MEMORY_BYTES,
    );
}

fn nest(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

/// Returns a range request with this value in a field that the API does not have.
fn with_unknown_field(value: &str) -> String {
    format!(r#"{{"key":"aw==","x":{value}}}"#)
}

/// Posts `body` on a new connection, since the server may close it after a malformed request.
#[track_caller]
fn assert_status(server: &Server, path: &str, body: &str, allowed_statuses: &[u16]) {
    let context = format!("{path} with {}...", &body[..40]);
    let mut connection = Connection::open(server.address()).unwrap();

    let response = connection.call(&Request::post(path, body.as_bytes())).expect(&context);

    let status = response.status;
    assert!(allowed_statuses.contains(&status), "{context}: {status} {}", response.text());
}
