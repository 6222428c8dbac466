//! Graceful shutdown: the server finishes running requests, and closes all other connections.
//!
//! `HttpFixture` runs the HTTP server with a test handler, and `stop` returns how long the shutdown
//! took. `/watch` streams until the shutdown begins, and then sends a chunk with `closed`. `/slow`
//! responds 300 ms after the shutdown begins. `/flood` sends data without end.

use std::net::TcpStream;
use std::time::Duration;

use solder_http::Limits;
use test_support::{assert_contains, wait};

use super::fixture::{GET_IGNORE, HttpFixture, body_of};

/// A generous bound for a shutdown that does not hang, even on a busy machine.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_secs(5);

#[test]
fn finishes_running_requests_and_closes_other_connections() {
    let mut server = HttpFixture::start();
    let unused = server.connect();
    let incomplete = server.connect_and_send("GET /ign");
    let mut idle = server.connect_and_send(GET_IGNORE);
    idle.read_raw_response();

    // The handlers of these two requests only finish after the shutdown has started.
    let mut watcher = server.start_watch();
    let mut slow = server.connect_and_send("GET /slow HTTP/1.1\r\nHost: localhost\r\n\r\n");
    server.slow_requests.recv_timeout(wait::TIMEOUT).unwrap();

    let elapsed = server.stop();

    assert!(elapsed < SHUTDOWN_TIME_MAX, "stopped after {elapsed:?}");
    let response = slow.read_to_end();
    assert_contains(&response, "\r\nConnection: close\r\n");
    assert_eq!(body_of(&response), "slow\n");
    assert_eq!(watcher.read_to_end(), "7\r\nclosed\n\r\n0\r\n\r\n");
    for mut client in [unused, incomplete, idle] {
        assert_eq!(client.read_to_end(), "");
    }

    // A process that another test is starting holds a copy of the listener for a moment.
    wait::until("the server no longer listens", || TcpStream::connect(server.address).is_err());
}

#[test]
fn aborts_an_endless_response_after_the_stop_timeout() {
    let stop_timeout = Duration::from_millis(200);
    let mut server = HttpFixture::with_limits(Limits { stop_timeout, ..Limits::default() });
    let mut client = server.connect_and_send("GET /flood HTTP/1.1\r\nHost: localhost\r\n\r\n");
    client.read(1000);

    let elapsed = server.stop();

    assert!((stop_timeout..SHUTDOWN_TIME_MAX).contains(&elapsed), "stopped after {elapsed:?}");
}

#[test]
fn stops_immediately_without_connections() {
    let elapsed = HttpFixture::start().stop();

    assert!(elapsed < SHUTDOWN_TIME_MAX, "stopped after {elapsed:?}");
}
