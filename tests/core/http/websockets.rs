//! WebSockets (RFC 6455): the handshake, messages, invalid frames and closing.
//!
//! The test handler echoes each message of up to 64 KiB as text, and closes the socket when it
//! receives `close`.
//!
//! In the raw frames, `\x81` starts a complete text message. The second byte is the length, plus
//! 0x80 if a mask of four bytes follows. A client must mask its frames, and a mask of zeros leaves
//! the text readable.

use std::net::TcpStream;
use std::time::Duration;

use async_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use async_tungstenite::tungstenite::{self, Error, Message, WebSocket};
use solder_http::Limits;
use test_support::http::Connection;

use super::fixture::{HttpFixture, assert_status, without_cors};

/// The key is the example from RFC 6455 section 1.3.
pub(super) const UPGRADE_REQUEST: &str = "GET /websocket HTTP/1.1\r\n\
    Host: localhost\r\n\
    Upgrade: websocket\r\n\
    Connection: Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
    Sec-WebSocket-Version: 13\r\n\r\n";

/// Connects with a WebSocket library.
fn open(server: &HttpFixture) -> WebSocket<TcpStream> {
    let stream = server.connect().socket().try_clone().unwrap();
    let url = format!("ws://{}/websocket", server.address);
    let (socket, _response) = tungstenite::client(url, stream).unwrap();
    socket
}

/// Performs the handshake by hand, so that the test can send raw frames.
fn open_raw(server: &HttpFixture) -> Connection {
    // The server must also accept these spellings of the two headers.
    let request = UPGRADE_REQUEST
        .replace("Upgrade: websocket", "Upgrade: WebSocket")
        .replace("Connection: Upgrade", "Connection: keep-alive, Upgrade");
    // A frame that arrives together with the request must not be lost.
    let text_frame = b"\x81\x82\0\0\0\0hi";
    let mut client = server.connect_and_send([request.as_bytes(), text_frame].concat());

    assert_eq!(
        without_cors(&client.read_until("\r\n\r\n")),
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nConnection: Upgrade\r\n\r\n"
    );
    assert_eq!(client.read(4), b"\x81\x02hi");
    client
}

fn read_close_code(socket: &mut WebSocket<TcpStream>) -> CloseCode {
    match socket.read().unwrap() {
        Message::Close(Some(frame)) => frame.code,
        other => panic!("expected a close frame, got {other:?}"),
    }
}

#[test]
fn exchanges_text_ping_and_binary_messages() {
    let server = HttpFixture::start();
    let mut socket = open(&server);

    for text in ["one", "", &"x".repeat(60_000), "\u{fc}"] {
        socket.send(Message::text(text)).unwrap();
        assert_eq!(socket.read().unwrap(), Message::text(text));
    }

    socket.send(Message::Ping("payload".into())).unwrap();
    assert_eq!(socket.read().unwrap(), Message::Pong("payload".into()));

    socket.send(Message::binary(b"bytes".as_slice())).unwrap();
    assert_eq!(socket.read().unwrap(), Message::text("bytes"));
}

#[test]
fn acknowledges_a_close_frame_from_the_client() {
    let server = HttpFixture::start();
    let mut socket = open(&server);

    socket.close(None).unwrap();

    assert!(socket.read().unwrap().is_close());
    assert!(matches!(socket.read(), Err(Error::ConnectionClosed)));
}

#[test]
fn the_handler_can_close_the_socket() {
    let server = HttpFixture::start();
    let mut socket = open(&server);

    socket.send(Message::text("close")).unwrap();

    assert_eq!(read_close_code(&mut socket), CloseCode::Normal);
    assert!(matches!(socket.read(), Err(Error::ConnectionClosed)));
}

#[test]
fn sends_going_away_when_the_server_stops() {
    let mut server = HttpFixture::start();
    let mut socket = open(&server);
    socket.send(Message::text("x")).unwrap();
    socket.read().unwrap();

    server.signal_stop();

    assert_eq!(read_close_code(&mut socket), CloseCode::Away);
    server.stop();
}

#[test]
fn rejects_oversized_messages() {
    let server = HttpFixture::start();
    let mut socket = open(&server);

    // The server may close the connection before everything is sent.
    let _ = socket.send(Message::text("x".repeat(100_000)));

    match socket.read() {
        Ok(message) => assert!(!message.is_text(), "the server echoed the message"),
        Err(Error::Io(error)) => {
            assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "timed out")
        }
        Err(_) => {}
    }
}

#[test]
fn an_incomplete_message_times_out() {
    let limits = Limits { body_timeout: Duration::from_millis(200), ..Limits::default() };
    let server = HttpFixture::with_limits(limits);
    let mut client = open_raw(&server);

    // A text frame of 100 bytes, masked with zeros. Only three of the bytes are sent.
    client.write(b"\x81\xe4\0\0\0\0abc");

    assert_eq!(client.read_to_end(), "");
}

#[test]
fn invalid_frames_close_the_connection() {
    let server = HttpFixture::start();
    let frames: [&[u8]; 6] = [
        b"\x81\x02hi",                                       // No mask.
        b"\xc1\x82\0\0\0\0hi",                               // A reserved bit is set.
        b"\x83\x82\0\0\0\0hi",                               // Unknown opcode.
        b"\x80\x82\0\0\0\0hi",       // A continuation without a first frame.
        b"\x81\x82\0\0\0\0\xff\xff", // Invalid UTF-8.
        b"\x81\xff\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\0", // The length is u64::MAX.
    ];

    for frame in frames {
        let mut client = open_raw(&server);
        client.write(frame);
        // This times out and panics if the connection stays open.
        client.read_to_end();
    }
}

#[test]
fn rejects_invalid_handshakes() {
    let server = HttpFixture::start();
    assert_status(&server.round_trip(UPGRADE_REQUEST), "101 Switching Protocols");

    for (original, replacement, status) in [
        ("Version: 13", "Version: 8", "426 Upgrade Required"),
        ("Sec-WebSocket-Version: 13\r\n", "", "426 Upgrade Required"),
        ("Connection: Upgrade\r\n", "", "400 Bad Request"),
        ("dGhlIHNhbXBsZSBub25jZQ==", "short", "400 Bad Request"),
        ("Host", "Content-Length: 2\r\nHost", "400 Bad Request"),
        ("GET", "POST", "400 Bad Request"),
        ("Upgrade: websocket", "Upgrade: h2c", "400 Bad Request"),
    ] {
        let request = UPGRADE_REQUEST.replace(original, replacement);
        assert_status(&server.round_trip(request), status);
    }
}
