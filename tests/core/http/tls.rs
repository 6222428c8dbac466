//! HTTPS, which the server offers on the same port as plain HTTP.
//!
//! `HttpFixture` runs the HTTP server with a test handler. `/echo` returns the request body, `/big`
//! returns 1 MiB, and `/ignore` returns `ignored`. The WebSocket route echoes each message.
//! `/watch` waits until the client disconnects, notifies `server.disconnects`, and sends `closed`.
//! `round_trip` sends a request over plain HTTP.

use std::io::{Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use rustix::net::sockopt::set_socket_recv_buffer_size;
use solder_base::tls::{ClientPolicy, Trust};
use solder_http::{CertificateSlot, Limits, Listener, Options};
use test_support::http::raw_header;
use test_support::tls_setup::{TlsStream, client_session, connect_tls, server_certificate};
use test_support::{assert_contains, wait};

use super::fixture::{GET_IGNORE, HttpFixture, assert_served, assert_status};
use super::websockets::UPGRADE_REQUEST;

fn tls_options() -> Options {
    // Without any CAs for clients, the server does not ask for a client certificate.
    let certificate = server_certificate(Vec::new(), ClientPolicy::default());
    Options { certificate: Some(certificate), ..Options::default() }
}

fn read_head(client: &mut TlsStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let mut byte = [0];
        client.read_exact(&mut byte).unwrap();
        head.push(byte[0].into());
    }
    head
}

/// Reads a successful response, and returns its body.
fn read_body(client: &mut TlsStream) -> Vec<u8> {
    let head = read_head(client);
    assert_status(&head, "200 OK");

    let length = raw_header(&head, "Content-Length").unwrap().parse().unwrap();
    let mut body = vec![0; length];
    client.read_exact(&mut body).unwrap();
    body
}

#[track_caller]
fn assert_serves_request(client: &mut TlsStream) {
    client.write_all(GET_IGNORE).unwrap();
    assert_eq!(read_body(client), b"ignored\n");
}

/// The server has already decrypted the second request, so the socket does not signal it.
#[test]
fn serves_two_requests_in_one_tls_record() {
    let server = HttpFixture::with_options(tls_options());
    let mut client = connect_tls(server.address);

    client.write_all(&GET_IGNORE.repeat(2)).unwrap();

    assert_eq!(read_body(&mut client), b"ignored\n");
    assert_eq!(read_body(&mut client), b"ignored\n");
}

#[test]
#[ignore = "slow"]
fn transfers_large_bodies_in_both_directions() {
    let server = HttpFixture::with_options(tls_options());
    let mut client = connect_tls(server.address);

    let body: Vec<u8> = (0..1u32 << 20).map(|index| (index ^ (index >> 8)) as u8).collect();
    let head =
        format!("POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n", body.len());
    client.write_all(head.as_bytes()).unwrap();
    client.write_all(&body).unwrap();
    assert!(read_body(&mut client) == body, "the echo differs");

    // 16 MiB do not fit into the socket buffers. While the client sleeps, the server blocks in the
    // middle of a response.
    client.write_all(&b"GET /big HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(16)).unwrap();
    thread::sleep(Duration::from_secs(1));
    for _ in 0..16 {
        assert!(read_body(&mut client) == [b'x'; 1 << 20], "data was lost or repeated");
    }

    assert_serves_request(&mut client);
    assert_served(&server.round_trip(GET_IGNORE));
}

/// Each client sends one more message than the previous client before it reads the echoes. For some
/// client, the server's socket therefore fills up during the last message.
#[test]
fn flushes_the_last_websocket_message_after_the_socket_was_full() {
    const TEXT_BYTES: u16 = 8 << 10;
    // Text frames with a 16-bit length. Only the client's frame has a mask, which is all zeros.
    let text = [b'x'; TEXT_BYTES as usize];
    let frame = [&b"\x81\xfe"[..], &TEXT_BYTES.to_be_bytes(), &[0; 4], &text].concat();
    let echo = [&b"\x81\x7e"[..], &TEXT_BYTES.to_be_bytes(), &text].concat();

    let server = HttpFixture::with_options(tls_options());
    let mut clients = Vec::new();
    for message_count in 1..=32 {
        let mut client = connect_tls(server.address);
        // Otherwise, the kernel enlarges the buffer until all messages fit.
        set_socket_recv_buffer_size(&client.sock, 32 << 10).unwrap();
        client.write_all(UPGRADE_REQUEST.as_bytes()).unwrap();
        assert_status(&read_head(&mut client), "101 Switching Protocols");

        client.write_all(&frame.repeat(message_count)).unwrap();
        client.flush().unwrap();
        clients.push((message_count, client));
    }

    for (message_count, mut client) in clients {
        let mut received = vec![0; message_count * echo.len()];
        let result = client.read_exact(&mut received);
        assert!(result.is_ok(), "{message_count} messages: {result:?}");
        assert!(received == echo.repeat(message_count), "{message_count} messages");
    }
}

#[test]
fn a_streaming_handler_notices_close_notify() {
    let server = HttpFixture::with_options(tls_options());
    let mut client = connect_tls(server.address);
    client.write_all(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    read_head(&mut client);

    client.conn.send_close_notify();
    client.conn.write_tls(&mut client.sock).unwrap();

    server.disconnects.recv_timeout(wait::TIMEOUT).unwrap();
    // This read fails unless the server sends its own close_notify.
    let mut rest = String::new();
    client.read_to_string(&mut rest).unwrap();
    assert!(rest.ends_with("closed\n\r\n0\r\n\r\n"), "{rest}");
}

#[test]
fn an_https_only_listener_rejects_plain_http() {
    let requires_tls = true;
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), requires_tls).unwrap();
    let server = HttpFixture::with_listener(listener, tls_options());

    let response = server.round_trip(GET_IGNORE);
    assert_status(&response, "400 Bad Request");
    assert_contains(&response, "https://");

    assert_serves_request(&mut connect_tls(server.address));
}

#[test]
#[ignore = "slow"]
fn stalled_handshakes_time_out_and_do_not_block_other_clients() {
    // The valid handshake must also finish in this time, behind 250 others on a low-priority
    // thread.
    let limits = Limits { head_timeout: Duration::from_secs(6), ..Limits::default() };
    let server = HttpFixture::with_options(Options { limits, ..tls_options() });

    let mut hello = Vec::new();
    client_session(Trust::Any.config(None).unwrap()).write_tls(&mut hello).unwrap();
    // This is a TLS handshake record whose five bytes are not a handshake message.
    let invalid_record = b"\x16\x03\x01\x00\x05hello";
    let openings: [&[u8]; 4] = [b"", &hello[..hello.len() / 2], &hello, invalid_record];
    let mut stalled_clients: Vec<_> = (0..500).map(|_| server.connect()).collect();
    for (index, client) in stalled_clients.iter_mut().enumerate() {
        client.write(openings[index % openings.len()]);
    }

    let start = Instant::now();
    assert_serves_request(&mut connect_tls(server.address));
    assert_served(&server.round_trip(GET_IGNORE));
    assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());

    // Each read returns when the server closes the connection.
    for mut client in stalled_clients {
        client.read_to_end();
    }
}

#[test]
fn serves_only_plain_http_until_it_has_a_certificate() {
    let empty_slot = CertificateSlot::default();
    let server =
        HttpFixture::with_options(Options { certificate: Some(empty_slot), ..Options::default() });

    assert!(connect_tls(server.address).write_all(GET_IGNORE).is_err());
    assert_served(&server.round_trip(GET_IGNORE));
}
