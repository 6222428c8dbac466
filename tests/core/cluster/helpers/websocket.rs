//! A minimal WebSocket client for streaming calls (RFC 6455).
//!
//! etcd's JSON API offers streams, such as watches and lease renewals, as one JSON message per
//! frame. The header `Grpc-Metadata-hasleader` makes the server end a stream when it has no leader.

use std::net::SocketAddr;

use test_support::http::Connection;
use test_support::wait::TIMEOUT;

// The first byte of an unfragmented frame.
const TEXT_FRAME: u8 = 0x81;
const CLOSE_FRAME: u8 = 0x88;

// The second byte of a frame has this flag, and the length or this marker for a 16-bit length.
const MASKED: u8 = 0x80;
const LONG_LENGTH: u8 = 126;

pub(crate) struct WebSocket {
    connection: Connection,
}

impl WebSocket {
    /// Starts a call that fails while its member has no leader.
    pub(crate) fn open_requiring_leader(address: SocketAddr, path: &str) -> WebSocket {
        let headers = [
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
            "Grpc-Metadata-hasleader: true",
        ];
        let mut connection = Connection::open_with_timeout(address, TIMEOUT).unwrap();
        connection.request("GET", path, &headers, b"");

        let (status, _) = connection.head();
        assert_eq!(status, 101);
        WebSocket { connection }
    }

    /// Sends a short message. Its mask is zero, which leaves the text unchanged.
    pub(crate) fn send(&mut self, text: &str) {
        let header = [TEXT_FRAME, MASKED | u8::try_from(text.len()).unwrap()];
        let mask = [0; 4];
        self.connection.write(&[&header[..], &mask, text.as_bytes()].concat());
    }

    /// Returns the text of the next frame. A server's frames are not masked.
    pub(crate) fn receive(&mut self) -> String {
        // The first byte is the frame's type, which this ignores. The second byte is its length.
        let length = match self.connection.read(2)[1] {
            LONG_LENGTH => u16::from_be_bytes(self.connection.read(2).try_into().unwrap()),
            length => length.into(),
        };
        String::from_utf8(self.connection.read(length.into())).unwrap()
    }

    /// Checks that the next frame closes the socket, with only a two-byte status.
    pub(crate) fn assert_closed(mut self) {
        assert_eq!(self.connection.read(2), [CLOSE_FRAME, 2]);
    }
}
