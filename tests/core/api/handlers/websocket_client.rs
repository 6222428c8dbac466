//! A minimal WebSocket client (RFC 6455). Unlike a library, it lets tests see individual frames.

use serde_json::Value;
use test_support::http::Connection;

use super::fixture::ApiFixture;

/// The key and its hash are the example from RFC 6455 section 1.3.
pub(super) const UPGRADE_HEADERS: [&str; 4] = [
    "Connection: Upgrade",
    "Upgrade: websocket",
    "Sec-WebSocket-Version: 13",
    "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
];
const KEY_HASH: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

pub(super) const OPCODE_CONTINUATION: u8 = 0;
pub(super) const OPCODE_TEXT: u8 = 1;
pub(super) const OPCODE_CLOSE: u8 = 8;

/// In a frame's first byte: this is the last frame of its message.
const FINAL_BIT: u8 = 0x80;
/// In a frame's second byte: the payload is masked.
const MASK_BIT: u8 = 0x80;

pub(super) struct WebSocketClient {
    connection: Connection,
    response_headers: Vec<(String, String)>,
}

pub(super) struct Frame {
    pub(super) is_final: bool,
    pub(super) opcode: u8,
    pub(super) payload: Vec<u8>,
}

impl WebSocketClient {
    pub(super) fn open(server: &ApiFixture, path: &str) -> WebSocketClient {
        WebSocketClient::open_with_headers(server, path, &[])
    }

    pub(super) fn open_with_headers(
        server: &ApiFixture,
        path: &str,
        headers: &[&str],
    ) -> WebSocketClient {
        let headers = [&UPGRADE_HEADERS, headers].concat();
        let mut connection = server.start_request("GET", path, &headers, "");
        let (status, response_headers) = connection.head();
        assert_eq!(status, 101, "{response_headers:?}");

        let client = WebSocketClient { connection, response_headers };
        assert_eq!(client.response_header("sec-websocket-accept"), Some(KEY_HASH));
        client
    }

    /// Returns a header of the handshake response. `name` must be in lower case.
    pub(super) fn response_header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.response_headers.iter().find(|(other, _)| other == name)?;
        Some(value)
    }

    pub(super) fn send(&mut self, message: Value) {
        let text = message.to_string();
        assert!(text.len() < 126, "this client cannot encode an extended length");

        let mask = [1, 2, 3, 4];
        let mut frame = vec![FINAL_BIT | OPCODE_TEXT, MASK_BIT | text.len() as u8];
        frame.extend(mask);
        frame.extend(text.bytes().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        self.connection.write(&frame);
    }

    /// Receives a JSON message, which must be a single text frame.
    pub(super) fn receive(&mut self) -> Value {
        let frame = self.receive_frame();
        assert!(frame.is_final);
        assert_eq!(frame.opcode, OPCODE_TEXT);
        assert_eq!(frame.payload.last(), Some(&b'}'), "a message has no trailing newline");
        serde_json::from_slice(&frame.payload).unwrap()
    }

    pub(super) fn receive_frame(&mut self) -> Frame {
        let [first_byte, short_length] = self.read_array();
        // 126 and 127 announce a length of 16 or 64 bits. A server never sets the mask bit.
        let length = match short_length {
            126 => u16::from_be_bytes(self.read_array()).into(),
            127 => u64::from_be_bytes(self.read_array()).try_into().unwrap(),
            length => usize::from(length),
        };
        Frame {
            is_final: first_byte & FINAL_BIT != 0,
            opcode: first_byte & 0xf,
            payload: self.connection.read(length),
        }
    }

    fn read_array<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.connection.read_exact(&mut bytes);
        bytes
    }
}
