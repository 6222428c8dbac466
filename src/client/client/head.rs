//! Parses the head of an HTTP response: its status line and headers. It works on byte slices and
//! does no I/O.

use std::fmt;
use std::io::{self, ErrorKind};

use httparse::{EMPTY_HEADER, Header, Response, Status};
use solder_client_base::input::chunked::ChunkedDecoder;
use solder_client_base::secret::SecretUrl;

use super::body::Framing;
use super::{ErrorClass, TRACE_HEADER};

/// Limits the memory that a server can make the client use for a head that never ends.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// Headers are parsed into an array of this length on the stack.
const HEADERS_MAX: usize = 64;

/// The parts of a response's head that the client uses.
#[derive(Debug)]
pub(super) struct ResponseHead {
    /// The length of the head itself.
    pub(super) length_bytes: usize,
    pub(super) status: u16,
    pub(super) retry_after_s: Option<u32>,
    pub(super) error_class: Option<ErrorClass>,
    /// The server's timeline of the request, from the `Solder-Trace` header.
    pub(super) trace: Option<String>,
    pub(super) location: Option<SecretUrl>,
    pub(super) framing: Framing,
    /// The server keeps the connection open after this response.
    pub(super) is_reusable: bool,
}

/// Why a response is not valid HTTP.
#[derive(Debug)]
pub(super) enum ProtocolError {
    NotHttp,
    NoStatus,
    HeadTooLong,
    BadLength,
    BadChunk,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProtocolError::NotHttp => f.write_str("the server does not speak HTTP/1.1"),
            ProtocolError::NoStatus => f.write_str("the response has no status"),
            ProtocolError::HeadTooLong => f.write_str("the response headers are too long"),
            ProtocolError::BadLength => f.write_str("the Content-Length is not a number"),
            ProtocolError::BadChunk => f.write_str("an invalid chunk"),
        }
    }
}

impl std::error::Error for ProtocolError {}

impl From<ProtocolError> for io::Error {
    fn from(error: ProtocolError) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, error)
    }
}

impl ResponseHead {
    /// Parses the head at the start of `input`. Returns `None` while it is incomplete.
    pub(super) fn parse(input: &[u8]) -> Result<Option<ResponseHead>, ProtocolError> {
        let mut header_buffer = [EMPTY_HEADER; HEADERS_MAX];
        let mut response = Response::new(&mut header_buffer);
        let length_bytes = match response.parse(input) {
            Ok(Status::Complete(length_bytes)) => length_bytes,
            Ok(Status::Partial) if input.len() > HEAD_BYTES_MAX => {
                return Err(ProtocolError::HeadTooLong);
            }
            Ok(Status::Partial) => return Ok(None),
            Err(_) => return Err(ProtocolError::NotHttp),
        };
        let status = response.code.ok_or(ProtocolError::NoStatus)?;
        let headers = response.headers;

        let framing = body_framing(status, headers)?;
        let is_http_1_0 = response.version == Some(0);
        let will_close = has_token(headers, "connection", "close") || is_http_1_0;
        let is_reusable = !will_close && !matches!(framing, Framing::UntilClosed);

        // The date form of `Retry-After` is ignored, because a board's clock may not be set.
        let retry_after_s =
            header_value(headers, "retry-after").and_then(|seconds| seconds.parse().ok());
        let error_class = header_value(headers, ErrorClass::HEADER).and_then(ErrorClass::parse);
        let trace = header_value(headers, TRACE_HEADER).map(str::to_owned);
        let location = header_value(headers, "location").map(SecretUrl::from);

        Ok(Some(ResponseHead {
            length_bytes,
            status,
            retry_after_s,
            error_class,
            trace,
            location,
            framing,
            is_reusable,
        }))
    }

    /// Returns true for a response that precedes the final response, such as `100 Continue`.
    pub(super) fn is_interim(&self) -> bool {
        self.status < 200
    }
}

/// Determines how the end of the body is marked.
fn body_framing(status: u16, headers: &[Header<'_>]) -> Result<Framing, ProtocolError> {
    // Interim responses, No Content and Not Modified never have a body.
    if matches!(status, 100..200 | 204 | 304) {
        return Ok(Framing::Done);
    }
    if has_token(headers, "transfer-encoding", "chunked") {
        return Ok(Framing::Chunked(ChunkedDecoder::default()));
    }

    let Some(length) = header_value(headers, "content-length") else {
        return Ok(Framing::UntilClosed);
    };
    let length = length.parse().map_err(|_| ProtocolError::BadLength)?;
    Ok(Framing::Length(length))
}

fn header_value<'a>(headers: &[Header<'a>], name: &str) -> Option<&'a str> {
    let header = headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
    str::from_utf8(header.value).ok().map(str::trim)
}

/// Returns true if the comma-separated list in the header `name` contains `token`.
fn has_token(headers: &[Header<'_>], name: &str, token: &str) -> bool {
    let Some(list) = header_value(headers, name) else { return false };
    list.split(',').any(|item| item.trim().eq_ignore_ascii_case(token))
}
