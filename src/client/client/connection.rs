//! One HTTP/1.1 client connection. It sends a request and reads the response before it sends the
//! next request.
//!
//! This file does the I/O. `head` parses the status line and headers of a response, and `body`
//! finds the end of its body.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_io::Async;
use futures_lite::AsyncWriteExt as _;
use futures_lite::future::poll_once;
use rustix::net::sockopt;
use solder_client_base::input::chunked::BadChunk;
use solder_client_base::secret::SecretUrl;
use solder_client_base::signal::within;

use super::body::{Framing, Progress};
use super::head::{ProtocolError, ResponseHead};
use super::response::parse_error_response;
use super::transport::{Socket, Transport};
use super::{ClientError, Endpoint, ErrorClass, Fault, Security};
use crate::rpc::Kind;

/// The size of the read buffer on the stack. It holds the data of one full TLS record.
const READ_BYTES: usize = 16 * 1024;

/// TCP keepalive settings, which detect a dead server.
#[derive(Clone, Copy, Debug)]
pub struct Keepalive {
    /// The idle time before the first probe, and the interval between probes.
    pub time: Duration,
    /// The connection is considered dead if a probe gets no response for this long.
    pub timeout: Duration,
}

/// The content type of the v3 API.
pub(super) const JSON: &str = "application/json";

/// An HTTP request. If `content_type` is empty, `headers` must describe any body.
pub(super) struct Request<'a> {
    pub(super) method: &'a str,
    pub(super) path: &'a str,
    pub(super) headers: &'a [(&'a str, &'a str)],
    pub(super) content_type: &'a str,
    pub(super) body: &'a [u8],
}

impl Request<'_> {
    /// Serializes the request line, the headers and the body. A `Host` header replaces `host`.
    fn encode(&self, host: &str, authorization: Option<&str>) -> Vec<u8> {
        let Request { method, path, headers, content_type, body } = *self;

        let is_host = |name: &str| name.eq_ignore_ascii_case("host");
        let host = headers.iter().find(|(name, _)| is_host(name)).map_or(host, |(_, value)| value);

        let mut head = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n");
        for (name, value) in headers.iter().filter(|(name, _)| !is_host(name)) {
            head += &format!("{name}: {value}\r\n");
        }
        if let Some(authorization) = authorization {
            head += &format!("Authorization: {authorization}\r\n");
        }
        if !content_type.is_empty() {
            head += &format!("Content-Type: {content_type}\r\nContent-Length: {}\r\n", body.len());
        }
        head += "\r\n";

        let mut encoded = head.into_bytes();
        encoded.extend_from_slice(body);
        encoded
    }
}

/// An open connection, and the state of the response that is being read from it.
pub(super) struct Connection {
    pub(super) endpoint: Arc<Endpoint>,
    /// The `Retry-After` header of the last response, if it had one.
    retry_after_s: Option<u32>,
    /// The `Solder-Error` header of the last response, if it had one.
    error_class: Option<ErrorClass>,
    /// The server's timeline of the last request, if the response had a `Solder-Trace` header.
    pub(super) trace: Option<String>,
    /// The `Location` header of the last response, if it had one.
    pub(super) location: Option<SecretUrl>,
    pub(super) transport: Transport,
    /// Overrides the endpoint's `Authorization` header.
    pub(super) authorization: Option<String>,
    /// Received bytes that have not been parsed yet.
    input: Vec<u8>,
    /// The framing of the current response.
    framing: Framing,
    /// The connection can be used for another request.
    is_reusable: bool,
}

impl Connection {
    /// Connects to the endpoint. `timeout` includes name resolution and the TLS handshake.
    pub(super) async fn open(
        endpoint: &Arc<Endpoint>,
        timeout: Duration,
        keepalive: Keepalive,
    ) -> io::Result<Connection> {
        // The state of a handshake is large, and would otherwise be part of every call's future.
        let connecting = Box::pin(connect(endpoint, keepalive));
        let transport = match within(timeout, connecting).await {
            Some(connected) => connected?,
            None => return Err(io::Error::new(ErrorKind::TimedOut, "timed out")),
        };

        Ok(Connection {
            endpoint: endpoint.clone(),
            retry_after_s: None,
            error_class: None,
            trace: None,
            location: None,
            transport,
            authorization: None,
            input: Vec::new(),
            framing: Framing::Done,
            is_reusable: true,
        })
    }

    /// Returns true if the connection can be reused: it is open and has no unexpected input.
    pub(super) fn can_reuse(&mut self) -> bool {
        let is_drained = self.input.is_empty() && matches!(self.framing, Framing::Done);
        self.is_reusable && is_drained && self.transport.is_idle()
    }

    /// The error for a failure of this connection. If `kind` is `Write`, it says that the outcome
    /// is unknown.
    pub(super) fn broken(&self, what: String, kind: Kind) -> ClientError {
        ClientError::Broken {
            endpoint: self.endpoint.to_string(),
            what,
            unknown: kind == Kind::Write,
        }
    }

    /// The error for the last response, which had this status and body.
    pub(super) fn refused(&self, status: u16, body: &[u8]) -> Fault {
        let error = parse_error_response(status, self.retry_after_s, body);
        match self.error_class {
            Some(class) => Fault { error, class },
            None => error.into(),
        }
    }

    /// Sends a request, reads the head of its response, and returns the status code. `read_chunk`
    /// reads the body.
    pub(super) async fn send(&mut self, request: &Request<'_>) -> io::Result<u16> {
        let head = match self.write_request(request).await {
            Ok(()) => self.read_head().await?,
            // A server rejects a request that is too large without reading all of it.
            Err(error) => match poll_once(self.read_head()).await {
                Some(Ok(head)) => ResponseHead { is_reusable: false, ..head },
                _ => return Err(error),
            },
        };
        self.framing = head.framing;
        self.is_reusable = head.is_reusable;
        self.retry_after_s = head.retry_after_s;
        self.error_class = head.error_class;
        self.trace = head.trace;
        self.location = head.location;
        Ok(head.status)
    }

    async fn write_request(&mut self, request: &Request<'_>) -> io::Result<()> {
        let endpoint_authorization = self.endpoint.security().and_then(Security::authorization);
        let authorization = self.authorization.as_deref().or(endpoint_authorization);
        let encoded = request.encode(&self.endpoint.host(), authorization);

        let stream = self.transport.stream();
        stream.write_all(&encoded).await?;
        stream.flush().await
    }

    /// Reads the head of the final response, skipping interim responses.
    async fn read_head(&mut self) -> io::Result<ResponseHead> {
        loop {
            let Some(head) = ResponseHead::parse(&self.input)? else {
                self.read_some().await?;
                continue;
            };

            self.input.drain(..head.length_bytes);
            if !head.is_interim() {
                return Ok(head);
            }
        }
    }

    /// Appends the next piece of the body to `out`. Returns false if the body is now complete.
    /// Cancel-safe.
    pub(super) async fn read_chunk(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        let mut consumed = 0;
        let has_more = loop {
            match self.framing.next(&self.input[consumed..]) {
                Ok(Progress::Consumed { bytes, data_bytes }) => {
                    consumed += bytes;
                    out.extend_from_slice(&self.input[consumed - data_bytes..consumed]);
                }
                Ok(Progress::End) => {
                    self.framing = Framing::Done;
                    break Ok(false);
                }
                // Never wait after consuming input: a cancellation would lose `consumed`.
                Ok(Progress::NeedMore) if consumed > 0 => break Ok(true),
                Ok(Progress::NeedMore) => self.read_some_body().await?,
                Err(BadChunk) => break Err(ProtocolError::BadChunk.into()),
            }
        };

        self.input.drain(..consumed);
        if self.input.is_empty() {
            // Free the buffer, because the connection may now be idle for a long time.
            self.input = Vec::new();
        }
        has_more
    }

    /// Like `read_some`, but a closed connection ends the body if the framing allows that.
    async fn read_some_body(&mut self) -> io::Result<()> {
        match self.read_some().await {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof && self.framing.allows_eof() => {
                self.framing = Framing::Done;
                self.is_reusable = false;
                Ok(())
            }
            result => result,
        }
    }

    /// Appends at least one byte to `input`. Holds no read buffer while waiting, because a watch
    /// waits most of the time.
    async fn read_some(&mut self) -> io::Result<()> {
        let closed =
            || io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection");

        match poll_fn(|context| self.poll_read(context)).await {
            Ok(0) => Err(closed()),
            // rustls describes a missing `close_notify` for programmers.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(closed()),
            result => result.map(drop),
        }
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut buffer = [0; READ_BYTES];
        let stream = Pin::new(self.transport.stream());
        let bytes = ready!(stream.poll_read(context, &mut buffer))?;

        self.input.extend_from_slice(&buffer[..bytes]);
        Poll::Ready(Ok(bytes))
    }
}

/// Connects to the first address of the endpoint that accepts a connection.
async fn open_socket(endpoint: &Endpoint, keepalive: Keepalive) -> io::Result<Box<dyn Socket>> {
    if let Some(path) = endpoint.socket_path() {
        return Ok(Box::new(Async::<UnixStream>::connect(path).await?));
    }

    let mut last_error =
        io::Error::new(ErrorKind::NotFound, "the host name resolves to no address");
    for address in endpoint.resolve().await? {
        match Async::<TcpStream>::connect(address).await {
            Ok(socket) => {
                configure_socket(socket.get_ref(), keepalive)?;
                return Ok(Box::new(socket));
            }
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Connects, and performs the TLS handshake if the endpoint uses HTTPS.
async fn connect(endpoint: &Endpoint, keepalive: Keepalive) -> io::Result<Transport> {
    let socket = open_socket(endpoint, keepalive).await?;
    if !endpoint.is_tls() {
        return Ok(Transport::Plain(socket));
    }

    let Some(security) = endpoint.security() else {
        return Err(io::Error::other(
            "https needs the server's CA certificate. Run `solder login`, or pass the file with \
             --cacert",
        ));
    };
    Transport::connect_tls(socket, endpoint.name(), security).await
}

/// Disables Nagle's algorithm, and enables TCP keepalive to detect a dead server while the
/// connection is idle.
fn configure_socket(stream: &TcpStream, keepalive: Keepalive) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;

    // The kernel takes whole seconds, at least 1.
    let time = keepalive.time.max(Duration::from_secs(1));
    sockopt::set_tcp_keepidle(stream, time)?;
    sockopt::set_tcp_keepintvl(stream, time)?;

    let timeout_ms = keepalive.time.saturating_add(keepalive.timeout).as_millis();
    sockopt::set_tcp_user_timeout(stream, u32::try_from(timeout_ms).unwrap_or(u32::MAX))?;
    Ok(())
}
