//! Limits on the number of connections, and on the size of request heads and bodies.
//!
//! The test handler reads up to 1 MiB of body at `/echo`, and does not read the body at `/ignore`.
//!
//! `HttpFixture` runs the HTTP server alone. `GET_IGNORE` is a valid request, whose response
//! `assert_served` checks. `bodies_bytes_max` is the memory for all large bodies together. The
//! server sends `100 Continue` only after it has reserved memory for a body.

use std::io::Write;

use solder_http::Limits;
use test_support::http::RESPONSE_TIMEOUT;
use test_support::{assert_contains, golden, wait};

use super::fixture::{GET_IGNORE, HttpFixture, assert_served, assert_status, body_of};

const HEAD_BYTES_MAX: usize = 16 * 1024;
const POST_ECHO: &str = "POST /echo HTTP/1.1\r\nHost: localhost\r\n";

/// Limits whose timeouts do not expire during a test.
fn long_timeouts() -> Limits {
    Limits {
        head_timeout: RESPONSE_TIMEOUT,
        body_timeout: RESPONSE_TIMEOUT,
        idle_timeout: RESPONSE_TIMEOUT,
        ..Limits::default()
    }
}

#[test]
fn incomplete_requests_on_500_connections_do_not_block_other_clients() {
    let server = HttpFixture::start();
    let request = format!("{POST_ECHO}Content-Length: 1000000\r\n\r\nabc");
    let mut stalled_clients = Vec::new();
    for index in 0..500 {
        // Each client stalls at a different point, from the first byte up to the start of the body.
        let length = index * request.len() / 500;
        stalled_clients.push(server.connect_and_send(&request[..length]));
    }

    let mut client = server.connect();
    for _ in 0..100 {
        client.write(GET_IGNORE);
        assert_served(&client.read_raw_response());
    }
}

#[test]
fn connections_over_the_limit_carry_one_request_until_others_close() {
    let server = HttpFixture::with_limits(Limits { connections_max: 2, ..long_timeouts() });
    let mut clients = [server.connect_and_send(GET_IGNORE), server.connect_and_send(GET_IGNORE)];
    for client in &mut clients {
        client.read_raw_response();
    }

    let response = server.connect_and_send(GET_IGNORE).read_to_end();
    assert_served(&response);
    assert_contains(&response, "\r\nConnection: close\r\n");

    // Sixteen such requests may be in progress.
    let head = format!("{POST_ECHO}Expect: 100-continue\r\nContent-Length: 5\r\n\r\n");
    let mut slow_clients = [&head; 16].map(|head| server.connect_and_send(head));
    for client in &mut slow_clients {
        client.read_until("100 Continue\r\n\r\n");
    }
    let response = server.round_trip(GET_IGNORE);
    assert_status(&response, "503 Service Unavailable");
    golden::assert_message("body", body_of(&response));

    drop(clients);
    wait::until("a request is served", || server.round_trip(GET_IGNORE).ends_with("ignored\n"));
}

#[test]
fn large_bodies_wait_for_memory_and_small_bodies_do_not() {
    let server = HttpFixture::with_limits(Limits { bodies_bytes_max: 100_000, ..long_timeouts() });
    let large_head = format!("{POST_ECHO}Expect: 100-continue\r\nContent-Length: 200000\r\n\r\n");

    // A single body may exceed the limit for all bodies together.
    let mut first = server.connect_and_send(&large_head);
    first.read_until("100 Continue\r\n\r\n");
    let mut second = server.connect_and_send(&large_head);

    // A body of up to 8 KiB needs no reservation, so it does not queue behind `second`.
    let mut small = server.connect();
    for _ in 0..10 {
        small.write(format!("{POST_ECHO}Content-Length: 5\r\n\r\nhello").as_bytes());
        assert_eq!(body_of(&small.read_raw_response()), "hello");
    }
    assert!(second.is_quiet(), "the second client got `100 Continue` too early");

    // `second` gets the memory when `first` has received its response.
    for mut client in [first, second] {
        client.write(&vec![b'x'; 200_000]);
        client.read_until("HTTP/1.1 200 OK\r\n");
    }
}

/// Returns a head with `count` headers, including `Host`.
fn head_with_headers(count: usize) -> String {
    format!("GET /fits HTTP/1.1\r\nHost: localhost\r\n{}\r\n", "X: y\r\n".repeat(count - 1))
}

fn head_of_size(bytes: usize) -> String {
    let start = "GET /fits HTTP/1.1\r\nHost: localhost\r\nX: ";
    let end = "\r\n\r\n";
    format!("{start}{}{end}", "y".repeat(bytes - start.len() - end.len()))
}

#[test]
fn limits_heads_to_16_kib_and_100_headers() {
    let server = HttpFixture::start();
    assert_contains(&server.round_trip(head_of_size(HEAD_BYTES_MAX)), "GET /fits");
    assert_contains(&server.round_trip(head_with_headers(100)), "GET /fits");

    for request in [
        head_of_size(HEAD_BYTES_MAX + 1),
        head_with_headers(101),
        head_with_headers(100_001),
        // The server must not wait for the end of these heads.
        head_of_size(HEAD_BYTES_MAX + 8).replace("\r\n\r\n", ""),
        format!("GET /{} HTTP/1.1\r\n", "x".repeat(1 << 20)),
        "G".repeat(17_000),
        "\r\n".repeat(9000),
    ] {
        let mut client = server.connect();
        // The server may close the connection before everything is sent.
        let _ = client.socket().write_all(request.as_bytes());
        assert_status(&client.read_to_end(), "431 Request Header Fields Too Large");
    }
}

#[test]
fn rejects_an_oversized_body_as_soon_as_it_is_announced() {
    let server = HttpFixture::start();

    for framing in [
        // The sizes are 1 GiB, `u64::MAX`, and 1 GiB in hex.
        "Content-Length: 1073741824\r\n\r\nabc",
        "Content-Length: 18446744073709551615\r\n\r\nabc",
        "Transfer-Encoding: chunked\r\n\r\n40000000\r\n",
    ] {
        let mut client = server.connect_and_send(format!("{POST_ECHO}{framing}"));
        assert_status(&client.read_to_end(), "413 Content Too Large");
    }
}

#[test]
fn rejects_an_endless_chunked_body() {
    let server = HttpFixture::start();
    let head = format!("{POST_ECHO}Transfer-Encoding: chunked\r\n\r\n");
    let mut client = server.connect_and_send(head);

    let chunk = format!("8000\r\n{}\r\n", "x".repeat(0x8000));
    while client.socket().write_all(chunk.as_bytes()).is_ok() {}

    assert_status(&client.read_to_end(), "413 Content Too Large");
}

#[test]
fn closes_the_connection_instead_of_skipping_a_large_unread_body() {
    let server = HttpFixture::start();

    let head = "POST /ignore HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1073741824\r\n\r\n";
    let response = server.connect_and_send(head).read_to_end();

    assert_contains(&response, "\r\nConnection: close\r\n");
}
