//! A small blocking HTTP/1.1 client with only what these tests need.
//!
//! It panics if a response of Solder contradicts the OpenAPI description: see
//! [`crate::openapi`].

mod raw;
mod stream;

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use rustix::net::sockopt::set_socket_recv_buffer_size;
use rustix::net::{self, AddressFamily, SocketType};
use serde_json::Value;

pub use self::raw::raw_header;
pub use self::stream::Stream;
use crate::openapi;
use crate::openapi::{ExpectedBody, Operation};

/// Longer than any response takes, unless the request is meant to block.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// A connection that is kept open for the next request.
pub struct Connection {
    reader: BufReader<TcpStream>,
    /// False once the test has sent or read raw bytes, because responses can then no longer be
    /// matched to requests.
    is_checked: bool,
    /// The requests that have no response yet. `None` stands for a request that is not described.
    pending: VecDeque<Option<Operation>>,
    /// The description of the body that is being received.
    expected: Option<ExpectedBody>,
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
}

impl Connection {
    pub fn open(address: SocketAddr) -> io::Result<Connection> {
        Connection::open_with_timeout(address, RESPONSE_TIMEOUT)
    }

    /// Opens a connection. `timeout` limits the time to connect and the time to wait for each
    /// response.
    pub fn open_with_timeout(address: SocketAddr, timeout: Duration) -> io::Result<Connection> {
        let mut connection = Connection::over(TcpStream::connect_timeout(&address, timeout)?)?;
        connection.set_timeout(timeout)?;
        Ok(connection)
    }

    /// Opens a connection with a very small receive buffer, so that the server blocks soon if the
    /// client does not read.
    pub fn open_with_small_buffer(address: SocketAddr) -> io::Result<Connection> {
        let socket = net::socket_with(
            AddressFamily::INET,
            SocketType::STREAM,
            net::SocketFlags::CLOEXEC,
            None,
        )?;
        set_socket_recv_buffer_size(&socket, 2048)?;
        net::connect(&socket, &address)?;
        Connection::over(TcpStream::from(socket))
    }

    fn over(socket: TcpStream) -> io::Result<Connection> {
        socket.set_nodelay(true)?;
        let mut connection = Connection {
            reader: BufReader::new(socket),
            is_checked: openapi::is_enabled(),
            pending: VecDeque::new(),
            expected: None,
        };
        connection.set_timeout(RESPONSE_TIMEOUT)?;
        Ok(connection)
    }

    /// Sets the timeout of each read and write.
    pub fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.socket().set_read_timeout(Some(timeout))?;
        self.socket().set_write_timeout(Some(timeout))
    }

    pub fn socket(&self) -> &TcpStream {
        self.reader.get_ref()
    }

    /// Turns off the OpenAPI check, for a mock server or an older version of Solder.
    pub fn without_openapi_check(self) -> Connection {
        Connection { is_checked: false, ..self }
    }

    fn expect_response(&mut self, method: &str, path: &str) {
        if self.is_checked {
            self.pending.push_back(Operation::find(method, path));
        }
    }

    fn check_head(&mut self, status: u16, headers: &[(String, String)]) {
        let operation = self.pending.pop_front().flatten();
        let operation = operation.filter(|_| self.is_checked && !openapi::is_from_etcd(headers));
        self.expected =
            operation.and_then(|operation| or_panic(operation.check_head(status, headers)));
    }

    /// Checks a whole body, or one line of a stream.
    fn check_body(&self, body: &[u8]) {
        if let Some(expected) = self.expected {
            or_panic(expected.check(body));
        }
    }

    pub fn call(&mut self, request: &Request<'_>) -> io::Result<Response> {
        self.write_request(request)?;
        self.read_response(request.method == "HEAD")
    }

    pub fn write_request(&mut self, request: &Request<'_>) -> io::Result<()> {
        let address = self.socket().peer_addr()?;
        self.expect_response(request.method, request.path);
        let mut bytes =
            format!("{} {} HTTP/1.1\r\nHost: {address}\r\n", request.method, request.path)
                .into_bytes();
        for (name, value) in request.headers {
            write!(bytes, "{name}: {value}\r\n")?;
        }
        let has_content_type =
            request.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-type"));
        if request.body.is_some() && !has_content_type {
            bytes.extend_from_slice(b"Content-Type: application/json\r\n");
        }
        if request.body.is_some() || request.method == "POST" {
            write!(bytes, "Content-Length: {}\r\n", request.body.map_or(0, <[u8]>::len))?;
        }
        bytes.extend_from_slice(b"\r\n");
        bytes.extend_from_slice(request.body.unwrap_or_default());
        self.reader.get_mut().write_all(&bytes)
    }

    /// Receives the whole response to the last request. The response to HEAD has no body.
    pub fn read_response(&mut self, is_head: bool) -> io::Result<Response> {
        let (status, headers) = self.read_head()?;
        let mut response = Response { status, headers, body: Vec::new(), chunks: Vec::new() };
        let empty = is_head || status == 204 || status == 304;
        match response.framing()? {
            _ if empty => (),
            Framing::Length(bytes) => {
                response.body.resize(bytes, 0);
                self.reader.read_exact(&mut response.body)?;
            }
            Framing::Chunked => {
                while let Some(chunk) = self.read_chunk()? {
                    response.chunks.push(chunk.len());
                    response.body.extend_from_slice(&chunk);
                }
            }
            Framing::UntilClosed => {
                self.reader.read_to_end(&mut response.body)?;
            }
        }
        if !empty {
            self.check_body(&response.body);
        }
        Ok(response)
    }

    /// Receives the status and the headers. It skips those of a `100 Continue`.
    pub fn read_head(&mut self) -> io::Result<(u16, Vec<(String, String)>)> {
        loop {
            let first = self.line()?;
            let status =
                first.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
            let status =
                status.ok_or_else(|| invalid_data(format!("not a status line: {first:?}")))?;
            let mut headers = Vec::new();
            loop {
                let line = self.line()?;
                if line.is_empty() {
                    break;
                }
                let (name, value) = line
                    .split_once(':')
                    .ok_or_else(|| invalid_data(format!("not a header: {line:?}")))?;
                headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
            }
            if status != 100 {
                self.check_head(status, &headers);
                return Ok((status, headers));
            }
        }
    }

    /// Receives the next chunk. `None` after the last one.
    pub fn read_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let line = self.line()?;
        let size = line.split(';').next().unwrap_or_default().trim();
        let size = usize::from_str_radix(size, 16)
            .map_err(|_| invalid_data(format!("not a chunk size: {line:?}")))?;
        let mut chunk = vec![0; size];
        self.reader.read_exact(&mut chunk)?;
        let end = self.line()?;
        if !end.is_empty() {
            return Err(invalid_data(format!("a chunk of {size} bytes is followed by {end:?}")));
        }
        Ok((size > 0).then_some(chunk))
    }

    fn line(&mut self) -> io::Result<String> {
        let mut bytes = Vec::new();
        (&mut self.reader).take(1 << 16).read_until(b'\n', &mut bytes)?;
        let line = bytes.strip_suffix(b"\r\n").ok_or_else(|| {
            if bytes.is_empty() {
                io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection")
            } else {
                invalid_data(format!("not a line: {:?}", String::from_utf8_lossy(&bytes)))
            }
        })?;
        String::from_utf8(line.to_vec()).map_err(|_| invalid_data(format!("not text: {line:?}")))
    }
}

enum Framing {
    Length(usize),
    Chunked,
    UntilClosed,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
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

    fn framing(&self) -> io::Result<Framing> {
        framing(&self.headers)
    }
}

fn header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers
        .iter()
        .find(|(other, _)| other.eq_ignore_ascii_case(name))
        .map(|(_, value)| value.as_str())
}

fn framing(headers: &[(String, String)]) -> io::Result<Framing> {
    if header(headers, "transfer-encoding")
        .is_some_and(|coding| coding.eq_ignore_ascii_case("chunked"))
    {
        return Ok(Framing::Chunked);
    }
    match header(headers, "content-length") {
        None => Ok(Framing::UntilClosed),
        Some(length) => {
            let bytes =
                length.parse().map_err(|_| invalid_data(format!("Content-Length: {length:?}")))?;
            Ok(Framing::Length(bytes))
        }
    }
}

fn or_panic<T>(checked: Result<T, String>) -> T {
    checked.unwrap_or_else(|problem| {
        panic!("{problem}\nThe response contradicts the OpenAPI description. Fix the server, or the description in tests/api/openapi.")
    })
}

fn invalid_data(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

/// Shuts a socket down, which interrupts any thread that is using it.
pub fn shut_down(socket: &TcpStream) {
    // An error means that the connection is closed already.
    let _ = socket.shutdown(Shutdown::Both);
}
