//! Sends a single HTTP request outside the v3 API, on a dedicated connection. Discovery services
//! need this, because they use etcd's v2 protocol.

use std::io;
use std::time::Duration;

use solder_base::signal::within;

use super::connection::{Connection, Request};
use super::core::reason;
use super::{Endpoint, Keepalive};

/// The largest response.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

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

/// Sends the request and reads the response. `timeout` includes connecting. An error is one line
/// that names the endpoint and the problem.
pub async fn ask_plain(
    endpoint: &Endpoint,
    request: PlainRequest<'_>,
    timeout: Duration,
) -> Result<PlainAnswer, String> {
    let PlainRequest { method, path, content_type, body } = request;
    let http_request = Request { method, path, headers: &[], content_type, body: body.as_bytes() };
    let exchange = within(timeout, async {
        let (status, mut connection) = send(endpoint, &http_request, timeout).await?;
        let mut body = Vec::new();
        while connection.read_chunk(&mut body).await? {
            if body.len() > RESPONSE_BYTES_MAX {
                return Err(io::Error::other(format!(
                    "the response is larger than {RESPONSE_BYTES_MAX} bytes"
                )));
            }
        }
        Ok(PlainAnswer { status, body })
    });
    describe_error(exchange.await, timeout).map_err(|error| format!("{endpoint}: {error}"))
}

/// Sends a GET and returns the status code. Does not follow redirects or read the body.
pub async fn ask_status(endpoint: &Endpoint, path: &str, timeout: Duration) -> Result<u16, String> {
    let headers = &[("Connection", "close")];
    let request = Request { method: "GET", path, headers, content_type: "", body: b"" };
    describe_error(within(timeout, send(endpoint, &request, timeout)).await, timeout)
        .map(|(status, _)| status)
}

async fn send(
    endpoint: &Endpoint,
    request: &Request<'_>,
    timeout: Duration,
) -> io::Result<(u16, Connection)> {
    let keepalive = Keepalive { time: timeout, timeout };
    let mut connection = Connection::open(endpoint, timeout, keepalive).await?;
    Ok((connection.send(request).await?, connection))
}

/// Turns an I/O error, or a timeout (`None`), into an error message.
fn describe_error<T>(result: Option<io::Result<T>>, timeout: Duration) -> Result<T, String> {
    result.ok_or_else(|| format!("no response within {timeout:?}"))?.map_err(|error| reason(&error))
}
