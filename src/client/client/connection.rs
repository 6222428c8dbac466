//! One HTTP/1.1 client connection. It sends a request and reads the response before it sends the
//! next request.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::Duration;

use async_io::Async;
use futures_lite::AsyncWriteExt as _;
use rustix::net::sockopt;
use solder_base::input::chunked::BadChunk;
use solder_base::signal::within;

use super::body::{Framing, Progress};
use super::transport::Transport;
use super::{ClientError, Endpoint, Security};
use crate::rpc::Kind;

const HEAD_BYTES_MAX: usize = 64 * 1024;
const HEADERS_MAX: usize = 64;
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

/// An HTTP request. An empty `content_type` means that it has no body.
pub(super) struct Request<'a> {
    pub(super) method: &'a str,
    pub(super) path: &'a str,
    pub(super) headers: &'a [(&'a str, &'a str)],
    pub(super) content_type: &'a str,
    pub(super) body: &'a [u8],
}

/// The head of a response.
#[derive(Debug)]
pub(super) struct ResponseHead {
    pub(super) status: u16,
    retry_after_s: Option<u32>,
    trace: Option<String>,
    framing: Framing,
    is_reusable: bool,
}

/// Why a response is not valid HTTP.
#[derive(Debug, thiserror::Error)]
enum ProtocolError {
    #[error("the server does not speak HTTP/1.1")]
    NotHttp,
    #[error("the response has no status")]
    NoStatus,
    #[error("the response headers are too long")]
    HeadTooLong,
    #[error("the Content-Length is not a number")]
    BadLength,
    #[error("an invalid chunk")]
    BadChunk,
}

impl From<ProtocolError> for io::Error {
    fn from(error: ProtocolError) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, error)
    }
}

pub(super) struct Connection {
    pub(super) endpoint: Endpoint,
    /// The `Retry-After` header of the last response, if it had one.
    pub(super) retry_after_s: Option<u32>,
    /// The `Solder-Trace` header of the last response, if it had one.
    pub(super) trace: Option<String>,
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
    /// Connects to the endpoint, trying each address that its name resolves to.
    pub(super) async fn open(
        endpoint: &Endpoint,
        timeout: Duration,
        keepalive: Keepalive,
    ) -> io::Result<Connection> {
        let open = async {
            let mut last_error =
                io::Error::new(ErrorKind::NotFound, "the host name resolves to no address");
            for address in endpoint.resolve().await? {
                match Async::<TcpStream>::connect(address).await {
                    Ok(socket) => return wrap_transport(endpoint, socket).await,
                    Err(error) => last_error = error,
                }
            }
            Err(last_error)
        };
        let timed_out = || io::Error::new(ErrorKind::TimedOut, "timed out");
        let transport = within(timeout, open).await.ok_or_else(timed_out)??;
        configure_socket(transport.socket(), keepalive)?;
        Ok(Connection {
            endpoint: endpoint.clone(),
            retry_after_s: None,
            trace: None,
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

    /// Sends a request, reads the head of its response, and returns the status code. `read_chunk`
    /// reads the body.
    pub(super) async fn send(&mut self, request: &Request<'_>) -> io::Result<u16> {
        let mut out = format!(
            "{} {} HTTP/1.1\r\nHost: {}\r\n",
            request.method,
            request.path,
            self.endpoint.host()
        );
        for (name, value) in request.headers {
            out += &format!("{name}: {value}\r\n");
        }
        let own = self.authorization.as_deref();
        let authorization =
            own.or_else(|| self.endpoint.security().and_then(Security::authorization));
        if let Some(authorization) = authorization {
            out += &format!("Authorization: {authorization}\r\n");
        }
        if !request.content_type.is_empty() {
            let (kind, bytes) = (request.content_type, request.body.len());
            out += &format!("Content-Type: {kind}\r\nContent-Length: {bytes}\r\n");
        }
        out += "\r\n";
        let mut out = out.into_bytes();
        out.extend_from_slice(request.body);
        self.transport.stream().write_all(&out).await?;
        self.transport.stream().flush().await?;
        drop(out);
        let head = self.read_head().await?;
        (self.framing, self.is_reusable, self.retry_after_s) =
            (head.framing, head.is_reusable, head.retry_after_s);
        self.trace = head.trace;
        Ok(head.status)
    }

    /// Skips interim responses (`100 Continue`).
    async fn read_head(&mut self) -> io::Result<ResponseHead> {
        loop {
            match parse_head(&self.input)? {
                Some((used, head)) => {
                    self.input.drain(..used);
                    if head.status >= 200 {
                        return Ok(head);
                    }
                }
                None if self.input.len() > HEAD_BYTES_MAX => {
                    return Err(ProtocolError::HeadTooLong.into());
                }
                None => self.read_some().await?,
            }
        }
    }

    /// Appends the next piece of the body to `out`; false at its end. Cancel-safe.
    pub(super) async fn read_chunk(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        let mut used = 0;
        let more = loop {
            match self.framing.next(&self.input[used..]) {
                Ok(Progress::Consumed { bytes, data_bytes }) => {
                    used += bytes;
                    out.extend_from_slice(&self.input[used - data_bytes..used]);
                }
                Ok(Progress::End) => break Ok(false),
                Ok(Progress::NeedMore) if used > 0 => break Ok(true),
                Ok(Progress::NeedMore) => match self.read_some().await {
                    Err(error)
                        if error.kind() == ErrorKind::UnexpectedEof
                            && self.framing.allows_eof() =>
                    {
                        self.framing = Framing::Done;
                        self.is_reusable = false;
                    }
                    read => read?,
                },
                Err(BadChunk) => break Err(ProtocolError::BadChunk.into()),
            }
        };
        self.input.drain(..used);
        if self.input.is_empty() {
            self.input = Vec::new();
        }
        if let Ok(false) = more {
            self.framing = Framing::Done;
        }
        more
    }

    /// Allocates nothing while waiting, because a watch waits most of the time.
    async fn read_some(&mut self) -> io::Result<()> {
        let Connection { transport, input, .. } = self;
        let read = poll_fn(|context| {
            let mut buffer = [0; READ_BYTES];
            let bytes = ready!(Pin::new(transport.stream()).poll_read(context, &mut buffer))?;
            input.extend_from_slice(&buffer[..bytes]);
            Poll::Ready(Ok::<_, io::Error>(bytes))
        });
        match read.await? {
            0 => Err(io::Error::new(ErrorKind::UnexpectedEof, "the server closed the connection")),
            _ => Ok(()),
        }
    }
}

async fn wrap_transport(endpoint: &Endpoint, socket: Async<TcpStream>) -> io::Result<Transport> {
    if !endpoint.is_tls() {
        return Ok(Transport::Plain(socket));
    }
    let security = endpoint.security().ok_or_else(|| {
        io::Error::other(
            "https needs the server's CA certificate. Run `solder login`, or pass the file with --cacert",
        )
    })?;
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

/// The head at the start of `input`, and its length; `None` while it is incomplete.
fn parse_head(input: &[u8]) -> Result<Option<(usize, ResponseHead)>, ProtocolError> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let used = match response.parse(input) {
        Ok(httparse::Status::Complete(used)) => used,
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(_) => return Err(ProtocolError::NotHttp),
    };
    let status = response.code.ok_or(ProtocolError::NoStatus)?;
    let close = has_token(response.headers, "connection", "close") || response.version == Some(0);
    let framing = match status {
        100..200 | 204 | 304 => Framing::Done,
        _ if has_token(response.headers, "transfer-encoding", "chunked") => {
            Framing::Chunked(Default::default())
        }
        _ => match header_value(response.headers, "content-length") {
            Some(length) => Framing::Length(length.parse().map_err(|_| ProtocolError::BadLength)?),
            None => Framing::UntilClosed,
        },
    };
    let is_reusable = !close && !matches!(framing, Framing::UntilClosed);
    // The date form of `Retry-After` is ignored, because a board's clock may not be set.
    let retry_after_s =
        header_value(response.headers, "retry-after").and_then(|seconds| seconds.parse().ok());
    let trace = header_value(response.headers, super::TRACE_HEADER).map(str::to_owned);
    Ok(Some((used, ResponseHead { status, retry_after_s, trace, framing, is_reusable })))
}

fn header_value<'a>(headers: &[httparse::Header<'a>], name: &str) -> Option<&'a str> {
    let header = headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
    str::from_utf8(header.value).ok().map(str::trim)
}

fn has_token(headers: &[httparse::Header<'_>], name: &str, token: &str) -> bool {
    let named = |value: &str| value.split(',').any(|part| part.trim().eq_ignore_ascii_case(token));
    header_value(headers, name).is_some_and(named)
}
