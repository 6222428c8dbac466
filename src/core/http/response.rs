//! Serializes the status line and headers of an HTTP/1.1 response. Does no I/O.

use std::io::Write;

use http::StatusCode;

use super::ResponseHead;

/// The CORS headers that every response carries, as in etcd. `guard` decides which web pages are
/// actually allowed.
const CORS_HEADERS: &[u8] =
    b"Access-Control-Allow-Headers: accept, content-type, authorization\r\n\
Access-Control-Allow-Methods: POST, GET, OPTIONS, PUT, DELETE\r\n\
Access-Control-Allow-Origin: *\r\n";

pub(super) const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// How the client finds the end of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResponseFraming {
    Length(usize),
    Chunked,
    /// There is no body, or the body ends when the connection closes.
    Implicit,
}

/// The value of the `Connection` header. With `Omit` there is no such header, so the HTTP version's
/// default applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionHeader {
    Omit,
    Close,
    KeepAlive,
    Upgrade,
}

pub(super) fn write_head(
    out: &mut Vec<u8>,
    head: &ResponseHead<'_>,
    framing: ResponseFraming,
    connection: ConnectionHeader,
) {
    match head.status {
        200 => out.extend_from_slice(b"HTTP/1.1 200 OK\r\n"),
        status => write_line(out, format_args!("HTTP/1.1 {status} {}\r\n", reason(status))),
    }

    out.extend_from_slice(CORS_HEADERS);
    if !head.content_type.is_empty() {
        write_header(out, "Content-Type", head.content_type);
    }
    for (name, value) in head.headers {
        write_header(out, name, value);
    }

    match framing {
        ResponseFraming::Length(bytes) => {
            write_line(out, format_args!("Content-Length: {bytes}\r\n"))
        }
        ResponseFraming::Chunked => out.extend_from_slice(b"Transfer-Encoding: chunked\r\n"),
        ResponseFraming::Implicit => {}
    }

    // An empty line ends the head.
    out.extend_from_slice(match connection {
        ConnectionHeader::Omit => b"\r\n",
        ConnectionHeader::Close => b"Connection: close\r\n\r\n",
        ConnectionHeader::KeepAlive => b"Connection: keep-alive\r\n\r\n",
        ConnectionHeader::Upgrade => b"Connection: Upgrade\r\n\r\n",
    });
}

/// Writes a complete response whose body is one line, and which closes the connection.
pub(super) fn write_error(out: &mut Vec<u8>, head: &ResponseHead<'_>, line: &[u8]) {
    write_head(out, head, ResponseFraming::Length(line.len() + 1), ConnectionHeader::Close);
    out.extend_from_slice(line);
    out.push(b'\n');
}

/// Appends formatted text. It adds no line ending.
pub(super) fn write_line(out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to memory cannot fail");
}

/// Writes a header, replacing control characters with spaces. A newline in a value could inject
/// headers or a response.
fn write_header(out: &mut Vec<u8>, name: &str, value: &str) {
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b": ");

    let start = out.len();
    out.extend_from_slice(value.as_bytes());
    for byte in &mut out[start..] {
        if byte.is_ascii_control() && *byte != b'\t' {
            *byte = b' ';
        }
    }

    out.extend_from_slice(b"\r\n");
}

/// Returns the reason phrase of a status (RFC 9110 section 15).
fn reason(status: u16) -> &'static str {
    match status {
        // The `http` crate still has the phrase of RFC 7231.
        413 => "Content Too Large",
        // This status is nginx's. gRPC gateways use it for a cancelled call.
        499 => "Client Closed Request",
        _ => StatusCode::from_u16(status)
            .ok()
            .and_then(|code| code.canonical_reason())
            .unwrap_or("Unknown"),
    }
}
