//! A small blocking HTTP/1.1 client with only what these tests need.
//!
//! It panics if a response of Solder contradicts the OpenAPI description: see
//! [`crate::openapi`].

mod message;
mod openapi_check;
mod raw;
mod stream;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use rustix::net::sockopt::set_socket_recv_buffer_size;
use rustix::net::{self, AddressFamily, SocketType};

use self::message::Framing;
pub(crate) use self::message::find_header;
pub use self::message::{Request, Response};
use self::openapi_check::OpenApiCheck;
pub use self::raw::raw_header;
pub use self::stream::Stream;

/// Longer than any response takes, unless the request is meant to block.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

const LINE_BYTES_MAX: u64 = 1 << 16;

const CONTINUE: u16 = 100;
const NO_CONTENT: u16 = 204;
const NOT_MODIFIED: u16 = 304;

/// A connection that is kept open for the next request.
pub struct Connection {
    reader: BufReader<TcpStream>,
    openapi: OpenApiCheck,
}

impl Connection {
    pub fn open(address: SocketAddr) -> io::Result<Connection> {
        Connection::open_with_timeout(address, RESPONSE_TIMEOUT)
    }

    /// Opens a connection. `timeout` limits the time to connect and the time to wait for each
    /// response.
    pub fn open_with_timeout(address: SocketAddr, timeout: Duration) -> io::Result<Connection> {
        let mut connection =
            Connection::from_socket(TcpStream::connect_timeout(&address, timeout)?)?;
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
        Connection::from_socket(TcpStream::from(socket))
    }

    fn from_socket(socket: TcpStream) -> io::Result<Connection> {
        socket.set_nodelay(true)?;
        let mut connection =
            Connection { reader: BufReader::new(socket), openapi: OpenApiCheck::new() };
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
    pub fn without_openapi_check(mut self) -> Connection {
        self.openapi.disable();
        self
    }

    pub fn call(&mut self, request: &Request<'_>) -> io::Result<Response> {
        self.write_request(request)?;
        self.read_response(request.method == "HEAD")
    }

    pub fn write_request(&mut self, request: &Request<'_>) -> io::Result<()> {
        let address = self.socket().peer_addr()?;
        self.openapi.on_request(request.method, request.path);
        self.reader.get_mut().write_all(&request.encode(address))
    }

    /// Receives the whole response to the last request. The response to HEAD has no body.
    pub fn read_response(&mut self, is_head: bool) -> io::Result<Response> {
        let (status, headers) = self.read_head()?;
        let framing = Framing::from_headers(&headers)?;
        let mut response = Response { status, headers, body: Vec::new(), chunks: Vec::new() };
        if is_head || status == NO_CONTENT || status == NOT_MODIFIED {
            return Ok(response);
        }

        match framing {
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
        self.openapi.check_body(&response.body);
        Ok(response)
    }

    /// Receives the status and the headers. It skips those of a `100 Continue`.
    pub fn read_head(&mut self) -> io::Result<(u16, Vec<(String, String)>)> {
        loop {
            let status = self.read_status()?;
            let headers = self.read_headers()?;
            if status != CONTINUE {
                self.openapi.check_head(status, &headers);
                return Ok((status, headers));
            }
        }
    }

    fn read_status(&mut self) -> io::Result<u16> {
        let line = self.read_line()?;
        let digits = line.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3));
        let status = digits.and_then(|digits| digits.parse().ok());
        status.ok_or_else(|| invalid_data(format!("not a status line: {line:?}")))
    }

    fn read_headers(&mut self) -> io::Result<Vec<(String, String)>> {
        let mut headers = Vec::new();
        loop {
            let line = self.read_line()?;
            if line.is_empty() {
                return Ok(headers);
            }
            let Some((name, value)) = line.split_once(':') else {
                return Err(invalid_data(format!("not a header: {line:?}")));
            };
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
    }

    /// Receives the next chunk. `None` after the last one.
    pub fn read_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let line = self.read_line()?;
        let size = line.split(';').next().unwrap_or_default().trim();
        let size = usize::from_str_radix(size, 16)
            .map_err(|_| invalid_data(format!("not a chunk size: {line:?}")))?;
        let mut chunk = vec![0; size];
        self.reader.read_exact(&mut chunk)?;
        let end = self.read_line()?;
        if !end.is_empty() {
            return Err(invalid_data(format!("a chunk of {size} bytes is followed by {end:?}")));
        }
        Ok((size > 0).then_some(chunk))
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut bytes = Vec::new();
        (&mut self.reader).take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes)?;
        if bytes.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the server closed the connection",
            ));
        }

        let Some(line) = bytes.strip_suffix(b"\r\n") else {
            return Err(invalid_data(format!("not a line: {:?}", String::from_utf8_lossy(&bytes))));
        };
        String::from_utf8(line.to_vec()).map_err(|_| invalid_data(format!("not text: {line:?}")))
    }
}

fn invalid_data(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

/// Shuts a socket down, which interrupts any thread that is using it.
pub fn shut_down(socket: &TcpStream) {
    // An error means that the connection is closed already.
    let _ = socket.shutdown(Shutdown::Both);
}
