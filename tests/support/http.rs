//! A small blocking HTTP/1.1 client with what these tests need.
//!
//! It panics if a response of Solder contradicts the OpenAPI description: see `openapi_check`.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use rustix::net::sockopt::set_socket_recv_buffer_size;
use rustix::net::{self, AddressFamily, SocketType};
use serde_json::Value;

use crate::openapi;
use crate::openapi::{ExpectedBody, Operation};

/// Longer than any answer takes, except for one that is meant to wait.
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

    /// Opens a connection. `patience` limits the time to connect and the time to wait for each
    /// answer.
    pub fn open_with_timeout(address: SocketAddr, patience: Duration) -> io::Result<Connection> {
        let mut connection = Connection::over(TcpStream::connect_timeout(&address, patience)?)?;
        connection.set_timeout(patience)?;
        Ok(connection)
    }

    /// Opens a connection with a very small receive buffer, so that the server can soon send
    /// nothing more if the client does not read.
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

    /// Sets how long to wait for the next bytes, and how long until the server takes what is sent.
    pub fn set_timeout(&mut self, patience: Duration) -> io::Result<()> {
        self.socket().set_read_timeout(Some(patience))?;
        self.socket().set_write_timeout(Some(patience))
    }

    pub fn socket(&self) -> &TcpStream {
        self.reader.get_ref()
    }

    /// Turns off the OpenAPI check, for a mock server or an older version of Solder.
    pub fn unchecked(self) -> Connection {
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
        let named =
            request.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-type"));
        if request.body.is_some() && !named {
            bytes.extend_from_slice(b"Content-Type: application/json\r\n");
        }
        if request.body.is_some() || request.method == "POST" {
            write!(bytes, "Content-Length: {}\r\n", request.body.map_or(0, <[u8]>::len))?;
        }
        bytes.extend_from_slice(b"\r\n");
        bytes.extend_from_slice(request.body.unwrap_or_default());
        self.reader.get_mut().write_all(&bytes)
    }

    /// Receives the whole answer to the last request. `bodiless`: the request was a HEAD.
    pub fn read_response(&mut self, bodiless: bool) -> io::Result<Response> {
        let (status, headers) = self.read_head()?;
        let mut answer = Response { status, headers, body: Vec::new(), chunks: Vec::new() };
        let empty = bodiless || status == 204 || status == 304;
        match answer.framing()? {
            _ if empty => (),
            Framing::Length(bytes) => {
                answer.body.resize(bytes, 0);
                self.reader.read_exact(&mut answer.body)?;
            }
            Framing::Chunked => {
                while let Some(chunk) = self.read_chunk()? {
                    answer.chunks.push(chunk.len());
                    answer.body.extend_from_slice(&chunk);
                }
            }
            Framing::UntilClosed => {
                self.reader.read_to_end(&mut answer.body)?;
            }
        }
        if !empty {
            self.check_body(&answer.body);
        }
        Ok(answer)
    }

    /// Receives the status and the headers. It skips those of a `100 Continue`.
    pub fn read_head(&mut self) -> io::Result<(u16, Vec<(String, String)>)> {
        loop {
            let first = self.line()?;
            let status =
                first.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
            let status = status.ok_or_else(|| broken(format!("not a status line: {first:?}")))?;
            let mut headers = Vec::new();
            loop {
                let line = self.line()?;
                if line.is_empty() {
                    break;
                }
                let (name, value) = line
                    .split_once(':')
                    .ok_or_else(|| broken(format!("not a header: {line:?}")))?;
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
            .map_err(|_| broken(format!("not a chunk size: {line:?}")))?;
        let mut chunk = vec![0; size];
        self.reader.read_exact(&mut chunk)?;
        let end = self.line()?;
        if !end.is_empty() {
            return Err(broken(format!("a chunk of {size} bytes goes on with {end:?}")));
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
                broken(format!("not a line: {:?}", String::from_utf8_lossy(&bytes)))
            }
        })?;
        String::from_utf8(line.to_vec()).map_err(|_| broken(format!("not text: {line:?}")))
    }
}

/// For tests of the protocol itself, which expect the server to be there. These methods panic on
/// any I/O error.
impl Connection {
    /// Sends a request with exactly these headers, besides `Host` and `Content-Length`.
    pub fn request(&mut self, method: &str, path: &str, headers: &[&str], body: &[u8]) {
        let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        let length = body.len();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {length}\r\n\r\n"
        );
        self.expect_response(method, path);
        self.socket().write_all(head.as_bytes()).expect("the server reads");
        // A server that rejects a large body does not wait for all of it.
        let _ = self.socket().write_all(body);
    }

    pub fn send(&mut self, method: &str, path: &str, headers: &[&str], body: &[u8]) -> Response {
        self.request(method, path, headers, body);
        self.read_response(method == "HEAD").expect("a response")
    }

    /// The response to an earlier request.
    pub fn receive(&mut self) -> Response {
        self.read_response(false).expect("a response")
    }

    pub fn head(&mut self) -> (u16, Vec<(String, String)>) {
        self.read_head().expect("a status and headers")
    }

    pub fn chunk(&mut self) -> Option<Vec<u8>> {
        self.read_chunk().expect("a chunk")
    }

    pub fn write(&mut self, bytes: &[u8]) {
        self.is_checked = false;
        self.socket().write_all(bytes).expect("the server reads");
    }

    /// A message of a stream that may have several chunks: its line, and the number of chunks.
    pub fn long_message(&mut self) -> (Value, usize) {
        let (mut line, mut chunks) = (Vec::new(), 0);
        while line.last() != Some(&b'\n') {
            line.extend(self.chunk().expect("the stream goes on"));
            chunks += 1;
        }
        assert_eq!(
            line.iter().position(|&byte| byte == b'\n'),
            Some(line.len() - 1),
            "one line a message"
        );
        self.check_body(&line);
        (serde_json::from_slice(&line).unwrap(), chunks)
    }

    /// A message of a stream: one chunk with one line.
    pub fn message(&mut self) -> Value {
        let chunk = self.chunk().expect("the stream goes on");
        assert_eq!(
            chunk.iter().position(|&byte| byte == b'\n'),
            Some(chunk.len() - 1),
            "one line a chunk"
        );
        self.check_body(&chunk);
        serde_json::from_slice(&chunk).unwrap()
    }

    /// Tells whether the connection has ended without the end of a chunked answer, or another
    /// chunk.
    pub fn is_closed(&mut self) -> bool {
        matches!(self.reader.fill_buf(), Ok([]))
    }

    /// Tells whether nothing arrives for a while.
    pub fn is_quiet(&mut self) -> bool {
        assert!(self.reader.buffer().is_empty());
        let socket = self.reader.get_mut();
        socket.set_read_timeout(Some(Duration::from_millis(150))).unwrap();
        let quiet = socket.peek(&mut [0]).is_err();
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
        quiet
    }

    pub fn read_exact(&mut self, bytes: &mut [u8]) {
        self.is_checked = false;
        self.reader.read_exact(bytes).expect("the server sends more");
    }

    /// Reads exactly this many bytes.
    pub fn read(&mut self, bytes: usize) -> Vec<u8> {
        let mut answer = vec![0; bytes];
        self.read_exact(&mut answer);
        answer
    }

    /// Reads up to and including `end`.
    pub fn read_to(&mut self, end: &str) -> String {
        let mut answer = String::new();
        while !answer.ends_with(end) {
            let byte = self.read(1)[0];
            answer.push(char::from(byte));
        }
        answer
    }

    /// Reads an answer with a Content-Length, head and body.
    pub fn read_raw_response(&mut self) -> String {
        let head = self.read_to("\r\n\r\n");
        let length = raw_header(&head, "Content-Length")
            .map_or(0, |length| length.parse().expect("a number"));
        head + &String::from_utf8_lossy(&self.read(length))
    }

    /// Reads to the end of the connection. A reset counts as an end.
    pub fn read_to_end(&mut self) -> String {
        let mut answer = Vec::new();
        let mut piece = [0; 4096];
        loop {
            match self.reader.read(&mut piece) {
                Ok(0) => break,
                Ok(bytes) => answer.extend_from_slice(&piece[..bytes]),
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => break,
                Err(error) => panic!("{error} after {:?}", String::from_utf8_lossy(&answer)),
            }
        }
        String::from_utf8_lossy(&answer).into_owned()
    }
}

/// The value of a header in the text of a response.
pub fn raw_header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines()
        .find_map(|line| line.split_once(": ").filter(|(found, _)| *found == name))
        .map(|(_, value)| value)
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
                length.parse().map_err(|_| broken(format!("Content-Length: {length:?}")))?;
            Ok(Framing::Length(bytes))
        }
    }
}

fn or_panic<T>(checked: Result<T, String>) -> T {
    checked.unwrap_or_else(|problem| {
        panic!("{problem}\nThe response contradicts the OpenAPI description. Fix the server or tests/support/openapi*.rs.")
    })
}

fn broken(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// An answer that consists of messages and may never end. It may also be one that ends, such as an
/// error.
pub struct Stream {
    connection: Connection,
    status: u16,
    chunked: bool,
    /// Received bytes that have not been given as messages yet.
    rest: Vec<u8>,
    ended: bool,
    chunks: u64,
    messages: u64,
}

impl Stream {
    /// Sends the request and waits for the head of the answer. etcd sends the head only with the
    /// first message.
    pub fn open(mut connection: Connection, request: &Request<'_>) -> io::Result<Stream> {
        connection.write_request(request)?;
        let (status, headers) = connection.read_head()?;
        let chunked = matches!(framing(&headers)?, Framing::Chunked);
        let mut stream = Stream {
            connection,
            status,
            chunked,
            rest: Vec::new(),
            ended: false,
            chunks: 0,
            messages: 0,
        };
        if let Framing::Length(bytes) = framing(&headers)? {
            stream.rest.resize(bytes, 0);
            stream.connection.reader.read_exact(&mut stream.rest)?;
            stream.ended = true;
        }
        Ok(stream)
    }

    pub fn status(&self) -> u16 {
        self.status
    }

    pub fn set_timeout(&mut self, patience: Duration) -> io::Result<()> {
        self.connection.set_timeout(patience)
    }

    /// True if each message so far came in a chunk of its own, together with its newline.
    pub fn has_one_message_per_chunk(&self) -> bool {
        self.rest.is_empty() && self.chunks == self.messages
    }

    /// The next line. `None` if the answer has ended in order.
    pub fn message(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                let line = line.trim_ascii();
                if !line.is_empty() {
                    self.messages += 1;
                    self.connection.check_body(line);
                    return Ok(Some(line.to_vec()));
                }
            } else if self.ended {
                let line = std::mem::take(&mut self.rest);
                return Ok((!line.trim_ascii().is_empty()).then(|| line.trim_ascii().to_vec()));
            } else {
                self.more()?;
            }
        }
    }

    fn more(&mut self) -> io::Result<()> {
        if self.chunked {
            match self.connection.read_chunk()? {
                Some(chunk) => {
                    self.chunks += 1;
                    self.rest.extend_from_slice(&chunk);
                }
                None => self.ended = true,
            }
            return Ok(());
        }
        let mut bytes = [0; 4096];
        let read = self.connection.reader.read(&mut bytes)?;
        self.ended = read == 0;
        self.rest.extend_from_slice(&bytes[..read]);
        Ok(())
    }
}

/// Shuts a socket down, which ends everything that another thread does with it.
pub fn cut(socket: &TcpStream) {
    // An error means that the connection is closed already.
    let _ = socket.shutdown(Shutdown::Both);
}
