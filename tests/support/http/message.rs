//! HTTP requests and responses, and the headers that say where a body ends.

use std::io;
use std::net::SocketAddr;

use serde_json::Value;

use super::invalid_data;

/// A request. A POST with `body: None` has an empty body.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub method: &'a str,
    pub path: &'a str,
    pub headers: &'a [(String, String)],
    pub body: Option<&'a [u8]>,
}

impl<'a> Request<'a> {
    pub fn get(path: &'a str) -> Request<'a> {
        Request { method: "GET", path, headers: &[], body: None }
    }

    pub fn post(path: &'a str, body: &'a [u8]) -> Request<'a> {
        Request { method: "POST", path, headers: &[], body: Some(body) }
    }

    /// Returns the bytes to send to the server at `host`. A body is JSON by default.
    pub(super) fn encode(&self, host: SocketAddr) -> Vec<u8> {
        let mut head = format!("{} {} HTTP/1.1\r\nHost: {host}\r\n", self.method, self.path);
        for (name, value) in self.headers {
            head += &format!("{name}: {value}\r\n");
        }
        if self.body.is_some() && find_header(self.headers, "content-type").is_none() {
            head += "Content-Type: application/json\r\n";
        }

        let body = self.body.unwrap_or_default();
        if self.body.is_some() || self.method == "POST" {
            head += &format!("Content-Length: {}\r\n", body.len());
        }
        head += "\r\n";
        [head.as_bytes(), body].concat()
    }
}

#[derive(Clone, Debug)]
pub struct Response {
    pub status: u16,
    /// In order, with names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// The sizes of the chunks, if the body was chunked.
    pub chunks: Vec<usize>,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        find_header(&self.headers, name)
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap_or("<not UTF-8>")
    }

    /// Parses the body, whatever the status.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    /// Parses the body of a response that must have status 200.
    #[track_caller]
    pub fn ok_json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.text());
        self.json()
    }
}

/// How the end of a response's body is marked.
pub(super) enum Framing {
    Length(usize),
    Chunked,
    UntilClosed,
}

impl Framing {
    pub(super) fn from_headers(headers: &[(String, String)]) -> io::Result<Framing> {
        let encoding = find_header(headers, "transfer-encoding");
        if encoding.is_some_and(|encoding| encoding.eq_ignore_ascii_case("chunked")) {
            return Ok(Framing::Chunked);
        }

        let Some(length) = find_header(headers, "content-length") else {
            return Ok(Framing::UntilClosed);
        };
        let bytes =
            length.parse().map_err(|_| invalid_data(format!("Content-Length: {length:?}")))?;
        Ok(Framing::Length(bytes))
    }
}

pub(crate) fn find_header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let (_, value) = headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name))?;
    Some(value)
}
