//! Methods for tests of the HTTP protocol itself. They panic on any I/O error.
//!
//! A `Connection` normally checks each response against Solder's OpenAPI description. Writing or
//! reading raw bytes turns that check off, because responses can then no longer be matched to
//! requests.

use std::io::{BufRead, Read, Write};
use std::time::Duration;

use serde_json::Value;

use super::{Connection, RESPONSE_TIMEOUT, Response};

impl Connection {
    /// Sends a request with exactly these headers, besides `Host` and `Content-Length`.
    pub fn request(&mut self, method: &str, path: &str, headers: &[&str], body: &[u8]) {
        let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        let length = body.len();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {length}\r\n\r\n"
        );
        self.openapi.on_request(method, path);
        self.socket().write_all(head.as_bytes()).expect("the server reads");
        // A server that rejects a large body does not wait for all of it.
        let _ = self.socket().write_all(body);
    }

    /// Sends a request and reads its response. The response to `HEAD` has no body to read.
    pub fn send(&mut self, method: &str, path: &str, headers: &[&str], body: &[u8]) -> Response {
        self.request(method, path, headers, body);
        self.read_response(method == "HEAD").expect("a response")
    }

    /// The response to an earlier request.
    pub fn receive(&mut self) -> Response {
        let is_head = false;
        self.read_response(is_head).expect("a response")
    }

    pub fn head(&mut self) -> (u16, Vec<(String, String)>) {
        self.read_head().expect("a status and headers")
    }

    /// Returns the next chunk of a chunked body, or `None` at the end of the body.
    pub fn chunk(&mut self) -> Option<Vec<u8>> {
        self.read_chunk().expect("a chunk")
    }

    pub fn write(&mut self, bytes: &[u8]) {
        self.openapi.disable();
        self.socket().write_all(bytes).expect("the server reads");
    }

    /// Reads one JSON message of a stream. Returns it, and the number of chunks that it took.
    pub fn multi_chunk_message(&mut self) -> (Value, usize) {
        let mut line = Vec::new();
        let mut chunk_count = 0;
        while !line.ends_with(b"\n") {
            line.extend(self.chunk().expect("another chunk"));
            chunk_count += 1;
        }
        (self.parse_message(&line), chunk_count)
    }

    /// Reads one JSON message of a stream, which must be exactly one chunk.
    pub fn message(&mut self) -> Value {
        let chunk = self.chunk().expect("another chunk");
        self.parse_message(&chunk)
    }

    fn parse_message(&self, line: &[u8]) -> Value {
        let first_newline = line.iter().position(|&byte| byte == b'\n');
        assert_eq!(first_newline, Some(line.len() - 1), "a message must be exactly one line");
        self.openapi.check_body(line);
        serde_json::from_slice(line).unwrap()
    }

    /// Waits for more data, and returns whether the server has closed the connection instead.
    pub fn is_closed(&mut self) -> bool {
        matches!(self.reader.fill_buf(), Ok([]))
    }

    /// Returns whether nothing arrives for 150 ms.
    pub fn is_quiet(&mut self) -> bool {
        assert!(self.reader.buffer().is_empty());
        let socket = self.reader.get_mut();
        socket.set_read_timeout(Some(Duration::from_millis(150))).unwrap();
        let quiet = socket.peek(&mut [0]).is_err();
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
        quiet
    }

    pub fn read_exact(&mut self, bytes: &mut [u8]) {
        self.openapi.disable();
        self.reader.read_exact(bytes).expect("the server sends more");
    }

    /// Reads exactly this many bytes.
    pub fn read(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.read_exact(&mut bytes);
        bytes
    }

    /// Reads up to and including `end`.
    pub fn read_until(&mut self, end: &str) -> String {
        let mut response = String::new();
        while !response.ends_with(end) {
            let byte = self.read(1)[0];
            response.push(char::from(byte));
        }
        response
    }

    /// Reads the head and body of a response that has a Content-Length.
    pub fn read_raw_response(&mut self) -> String {
        let head = self.read_until("\r\n\r\n");
        let length = raw_header(&head, "Content-Length")
            .map_or(0, |length| length.parse().expect("a number"));
        head + &String::from_utf8_lossy(&self.read(length))
    }

    /// Reads to the end of the connection. A reset counts as an end.
    pub fn read_to_end(&mut self) -> String {
        let mut response = Vec::new();
        let mut piece = [0; 4096];
        loop {
            match self.reader.read(&mut piece) {
                Ok(0) => break,
                Ok(bytes) => response.extend_from_slice(&piece[..bytes]),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => break,
                Err(error) => panic!("{error} after {:?}", String::from_utf8_lossy(&response)),
            }
        }
        String::from_utf8_lossy(&response).into_owned()
    }
}

/// The value of a header in the text of a response.
pub fn raw_header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines()
        .find_map(|line| line.split_once(": ").filter(|(found, _)| *found == name))
        .map(|(_, value)| value)
}
