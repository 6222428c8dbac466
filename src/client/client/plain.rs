//! Sends a single HTTP request outside the v3 API, on a dedicated connection. Discovery services
//! need this, because they use etcd's v2 protocol.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use solder_client_base::secret::SecretUrl;
use solder_client_base::signal::within;

use super::connection::{Connection, Request};
use super::failover::reason;
use super::{Endpoint, ErrorKind, Keepalive};

/// Limits the memory that a server can make the client use for a response.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// The kernel rejects keepalive times above nine hours.
const KEEPALIVE_MAX: Duration = Duration::from_hours(1);

/// An HTTP request for `ask_plain`.
#[derive(Clone, Copy, Debug)]
pub struct PlainRequest<'a> {
    pub method: &'a str,
    pub path: &'a str,
    pub content_type: &'a str,
    pub body: &'a str,
}

/// The response to a `PlainRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlainAnswer {
    pub status: u16,
    pub body: Vec<u8>,
}

/// The result of `send_for_head`.
#[derive(Debug)]
pub struct PlainHead {
    pub status: u16,
    pub location: Option<SecretUrl>,
}

/// Why a `PlainRequest` got no complete response.
#[derive(Debug)]
pub struct PlainError {
    endpoint: String,
    cause: ExchangeError,
}

impl fmt::Display for PlainError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.endpoint, self.cause)
    }
}

impl std::error::Error for PlainError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.cause)
    }
}

impl PlainError {
    /// The problem, without the endpoint.
    pub(super) fn reason(&self) -> String {
        self.cause.to_string()
    }

    pub fn kind(&self) -> ErrorKind {
        match &self.cause {
            ExchangeError::Io(error) => ErrorKind::of_connections(&[&reason(error)]),
            ExchangeError::Timeout(_) | ExchangeError::TooLarge => ErrorKind::Other,
        }
    }
}

#[derive(Debug)]
enum ExchangeError {
    Io(io::Error),
    Timeout(Duration),
    TooLarge,
}

impl fmt::Display for ExchangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExchangeError::Io(error) => f.write_str(&reason(error)),
            ExchangeError::Timeout(timeout) => write!(f, "no response within {timeout:?}"),
            ExchangeError::TooLarge => {
                write!(f, "the response is larger than {RESPONSE_BYTES_MAX} bytes")
            }
        }
    }
}

impl std::error::Error for ExchangeError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            ExchangeError::Io(source) => Some(source),
            _ => None,
        }
    }
}

impl From<io::Error> for ExchangeError {
    fn from(error: io::Error) -> ExchangeError {
        ExchangeError::Io(error)
    }
}

/// Sends the request and reads the response. `timeout` includes connecting. An error is one line
/// that names the endpoint and the problem.
pub async fn ask_plain(
    endpoint: &Endpoint,
    request: PlainRequest<'_>,
    timeout: Duration,
) -> Result<PlainAnswer, String> {
    send_plain(endpoint, request, timeout).await.map_err(|error| error.to_string())
}

/// Like `ask_plain`, with a typed error.
pub async fn send_plain(
    endpoint: &Endpoint,
    request: PlainRequest<'_>,
    timeout: Duration,
) -> Result<PlainAnswer, PlainError> {
    send_plain_as(endpoint, None, request, timeout).await
}

/// Like `send_plain`. `authorization` is a header value that overrides the endpoint's credentials.
pub async fn send_plain_as(
    endpoint: &Endpoint,
    authorization: Option<&str>,
    request: PlainRequest<'_>,
    timeout: Duration,
) -> Result<PlainAnswer, PlainError> {
    send_plain_with(endpoint, authorization, &[], request, timeout).await
}

pub(super) async fn send_plain_with(
    endpoint: &Endpoint,
    authorization: Option<&str>,
    headers: &[(&str, &str)],
    request: PlainRequest<'_>,
    timeout: Duration,
) -> Result<PlainAnswer, PlainError> {
    let PlainRequest { method, path, content_type, body } = request;
    let http_request = Request { method, path, headers, content_type, body: body.as_bytes() };

    let exchange = Box::pin(fetch(endpoint, authorization, &http_request, timeout));
    with_timeout(timeout, exchange)
        .await
        .map_err(|cause| PlainError { endpoint: endpoint.to_string(), cause })
}

/// Sends a GET and returns the status code. Does not follow redirects or read the body.
pub async fn ask_status(endpoint: &Endpoint, path: &str, timeout: Duration) -> Result<u16, String> {
    let head = send_for_head(endpoint, "GET", path, &[("Connection", "close")], b"", timeout);
    Ok(head.await?.status)
}

/// Like `ask_status`, with any method, headers and body. The caller must have validated them, and
/// must set `Content-Length`.
pub async fn send_for_head(
    endpoint: &Endpoint,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
    timeout: Duration,
) -> Result<PlainHead, String> {
    let request = Request { method, path, headers, content_type: "", body };

    match with_timeout(timeout, send(endpoint, None, &request, timeout)).await {
        Ok((status, connection)) => Ok(PlainHead { status, location: connection.location }),
        Err(error) => Err(error.to_string()),
    }
}

/// Connects, sends the request, and reads the whole response.
async fn fetch(
    endpoint: &Endpoint,
    authorization: Option<&str>,
    request: &Request<'_>,
    timeout: Duration,
) -> Result<PlainAnswer, ExchangeError> {
    let (status, mut connection) = send(endpoint, authorization, request, timeout).await?;

    let mut body = Vec::new();
    while connection.read_chunk(&mut body).await? {
        if body.len() > RESPONSE_BYTES_MAX {
            return Err(ExchangeError::TooLarge);
        }
    }
    Ok(PlainAnswer { status, body })
}

/// Connects and sends the request. Returns the status code, and the connection to read the body
/// from.
async fn send(
    endpoint: &Endpoint,
    authorization: Option<&str>,
    request: &Request<'_>,
    timeout: Duration,
) -> Result<(u16, Connection), ExchangeError> {
    let time = timeout.min(KEEPALIVE_MAX);
    let keepalive = Keepalive { time, timeout: time };
    let mut connection = Connection::open(&Arc::new(endpoint.clone()), timeout, keepalive).await?;
    connection.authorization = authorization.map(str::to_owned);
    let status = connection.send(request).await?;
    Ok((status, connection))
}

async fn with_timeout<T>(
    timeout: Duration,
    exchange: impl Future<Output = Result<T, ExchangeError>>,
) -> Result<T, ExchangeError> {
    within(timeout, exchange).await.ok_or(ExchangeError::Timeout(timeout))?
}
