//! The server disconnects clients that send or read too slowly.
//!
//! The test handler returns the request body at `/echo`, and an endless response at `/flood`.
//!
//! `head_timeout` limits the time for a whole request head, and `idle_timeout` the time between two
//! requests. `body_timeout` limits the time to send or read each 4 KiB of a body.
//! `server.disconnects` receives a message when the connection of a watch or of `/flood` ends.

use std::io::{Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use solder_http::Limits;
use test_support::http::Connection;

use super::fixture::{GET_IGNORE, HttpFixture, assert_served, assert_status};

/// A timeout that the test lets expire.
const SHORT: Duration = Duration::from_millis(200);
/// A timeout that the client must be able to meet, even on a busy machine.
const MEDIUM: Duration = Duration::from_secs(3);
/// A timeout that never expires in a passing test.
const LONG: Duration = Duration::from_secs(20);

const POST_ECHO: &str = "POST /echo HTTP/1.1\r\nHost: localhost\r\n";

fn long_timeouts() -> Limits {
    Limits { head_timeout: LONG, body_timeout: LONG, idle_timeout: LONG, ..Limits::default() }
}

/// Sends `request`, checks that the `SHORT` timeout closes the connection, and returns what
/// arrived.
fn read_until_timeout(server: &HttpFixture, request: &[u8]) -> String {
    let start = Instant::now();
    let received = server.connect_and_send(request).read_to_end();

    let elapsed = start.elapsed();
    let expected = SHORT / 2..LONG / 2;
    assert!(expected.contains(&elapsed), "{}: closed after {elapsed:?}", request.escape_ascii());
    received
}

/// Sends `bytes` every 20 ms, and checks that the server closes the connection anyway.
#[track_caller]
fn assert_trickle_times_out(client: Connection, bytes: &[u8]) {
    let start = Instant::now();
    while client.socket().write_all(bytes).is_ok() {
        assert!(start.elapsed() < LONG, "the connection is still open");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn head_timeout_closes_silent_and_trickling_connections() {
    let server = HttpFixture::with_limits(Limits { head_timeout: SHORT, ..long_timeouts() });

    assert_eq!(read_until_timeout(&server, b""), "");

    let client = server.connect_and_send("GET / HTTP/1.1\r\nHost: localhost\r\nX: ");
    assert_trickle_times_out(client, b"x");
}

#[test]
#[ignore = "slow"]
fn head_timeout_also_applies_to_the_second_request() {
    let server = HttpFixture::with_limits(Limits { head_timeout: MEDIUM, ..long_timeouts() });
    let mut client = server.connect_and_send(GET_IGNORE);
    client.read_raw_response();

    let start = Instant::now();
    client.write(b"GET / HT");

    assert_eq!(client.read_to_end(), "");
    let elapsed = start.elapsed();
    assert!((MEDIUM / 2..LONG * 3 / 4).contains(&elapsed), "closed after {elapsed:?}");
}

#[test]
#[ignore = "slow"]
fn idle_timeout_closes_idle_connections_but_not_watches() {
    let server = HttpFixture::with_limits(Limits { idle_timeout: SHORT, ..long_timeouts() });

    assert_served(&read_until_timeout(&server, GET_IGNORE));

    let _watcher = server.start_watch();
    assert!(server.disconnects.recv_timeout(4 * SHORT).is_err(), "the watch was closed");
}

#[test]
#[ignore = "slow"]
fn body_timeout_closes_stalled_and_trickling_uploads() {
    let server = HttpFixture::with_limits(Limits { body_timeout: SHORT, ..long_timeouts() });

    // Both ways to announce 100,000 bytes.
    for framing in ["Content-Length: 100000\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n186a0\r\n"]
    {
        let head = format!("{POST_ECHO}{framing}");
        assert_eq!(read_until_timeout(&server, format!("{head}abc").as_bytes()), "");
        assert_trickle_times_out(server.connect_and_send(head), b"x");
    }

    // Complete chunks of one byte do not extend the timeout either.
    let client = server.connect_and_send(format!("{POST_ECHO}Transfer-Encoding: chunked\r\n\r\n"));
    assert_trickle_times_out(client, b"1\r\nx\r\n");
}

#[test]
#[ignore = "slow"]
fn a_steady_upload_may_take_longer_than_the_body_timeout() {
    let server = HttpFixture::with_limits(Limits { body_timeout: MEDIUM, ..long_timeouts() });
    let mut client = server.connect_and_send(format!("{POST_ECHO}Content-Length: 100000\r\n\r\n"));

    // The upload takes twice the timeout, but each write has more than 4 KiB.
    for _ in 0..20 {
        client.write(&[b'x'; 5000]);
        thread::sleep(MEDIUM / 10);
    }

    assert_status(&client.read_raw_response(), "200 OK");
}

/// While another upload waits for its memory, a client must send 256 KiB within each
/// `body_timeout`, instead of 4 KiB. The slow client sends about 50 KB in that time, at the same
/// pace that passes in the previous test.
#[test]
#[ignore = "slow"]
fn a_steady_upload_times_out_if_another_upload_waits_for_its_memory() {
    // Each body exceeds this memory limit. The server admits such a body only while no other body
    // holds memory, so the second upload must wait for the first.
    let limits = Limits { bodies_bytes_max: 100_000, body_timeout: MEDIUM, ..long_timeouts() };
    let server = HttpFixture::with_limits(limits);

    // `100 Continue` shows that the slow client has reserved the memory.
    let head = format!("{POST_ECHO}Expect: 100-continue\r\nContent-Length: 1000000\r\n\r\n");
    let mut slow = server.connect_and_send(head);
    slow.read_until("100 Continue\r\n\r\n");
    slow.write(&[b'x'; 5000]);

    let mut other = server.connect_and_send(format!("{POST_ECHO}Content-Length: 200000\r\n\r\n"));
    let other_upload = thread::spawn(move || {
        other.write(&vec![b'x'; 200_000]);
        other.read_raw_response()
    });

    let mut sent_bytes = 5000;
    while slow.socket().write_all(&[b'x'; 5000]).is_ok() {
        sent_bytes += 5000;
        assert!(sent_bytes < 1_000_000, "the slow upload was allowed to finish");
        thread::sleep(MEDIUM / 10);
    }
    assert_status(&other_upload.join().unwrap(), "200 OK");
}

#[test]
fn body_timeout_closes_a_client_that_does_not_read() {
    let server = HttpFixture::with_limits(Limits { body_timeout: SHORT, ..long_timeouts() });
    let client = server.connect_and_send("GET /flood HTTP/1.1\r\nHost: localhost\r\n\r\n");

    server.disconnects.recv_timeout(LONG / 2).unwrap();

    // Only the data in the socket buffers is left to read.
    let mut total_bytes = 0;
    let mut buffer = vec![0; 1 << 20];
    while let Ok(bytes @ 1..) = client.socket().read(&mut buffer) {
        total_bytes += bytes;
        assert!(total_bytes < 1 << 30, "the connection is still open");
    }
}
