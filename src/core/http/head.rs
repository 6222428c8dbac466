//! Parses a request head (request line and headers), and derives body framing and keep-alive from
//! it. Does no I/O.
//!
//! ```text
//!   POST /v3/kv/range?a=b HTTP/1.1\r\n     method, path, query, version
//!   Host: board:2379\r\n                   headers
//!   Content-Length: 2\r\n
//!   \r\n
//!   {}                                     body, not part of it
//! ```
//!
//! To prevent request smuggling, anything that two parsers could read differently is rejected,
//! never repaired (RFC 9112 section 11.2):
//!
//! - a line ending other than CR LF, or a folded line
//! - a Content-Length that is signed, repeated, or combined with Transfer-Encoding
//! - a transfer coding other than `chunked`
//! - a missing or repeated `Host`

use std::mem::MaybeUninit;
use std::ops::Range;

use httparse::{Error, Header, ParserConfig, Status};

use super::limits::HEADERS_MAX;
use super::name_filter::NameFilter;

/// A byte range within the head.
type Span = Range<u32>;

/// The length of the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    Length(u64),
    Chunked,
}

/// A parsed head. It stores only offsets, so its methods take the bytes from which it was parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHead {
    method: Span,
    path: Span,
    query: Option<Span>,
    headers: Span,
    name_filter: NameFilter,
    pub framing: Framing,
    /// Clients of HTTP/1.0 do not understand chunks.
    pub is_http_1_0: bool,
    /// The client wants the connection to stay open.
    pub keep_alive: bool,
    /// The client sends the body only after `100 Continue`.
    pub expects_continue: bool,
}

/// Why a head is refused. The connection is closed afterwards, because it is unknown where the next
/// request begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadError {
    Malformed(&'static str),
    TooLarge,
    Version,
    Expectation,
}

/// Parses the bytes received so far. `None`: more are needed. The result does not depend on how the
/// bytes are split up.
pub fn parse_head(bytes: &[u8], head_bytes_max: usize) -> Result<Option<RequestHead>, HeadError> {
    let bytes = &bytes[..bytes.len().min(head_bytes_max)];
    let mut headers = [MaybeUninit::uninit(); HEADERS_MAX];
    let mut request = httparse::Request::new(&mut []);
    let parsed = ParserConfig::default().parse_request_with_uninit_headers(
        &mut request,
        bytes,
        &mut headers,
    );

    match parsed.map_err(convert_error)? {
        Status::Complete(length) => validate_head(&bytes[..length], &request).map(Some),
        Status::Partial if bytes.len() == head_bytes_max => Err(HeadError::TooLarge),
        Status::Partial => Ok(None),
    }
}

fn convert_error(error: Error) -> HeadError {
    match error {
        Error::TooManyHeaders => HeadError::TooLarge,
        Error::Version => HeadError::Version,
        Error::HeaderName => HeadError::Malformed("a header's name is malformed"),
        Error::HeaderValue => HeadError::Malformed("a header's value is malformed"),
        Error::NewLine => HeadError::Malformed("a line does not end with CR LF"),
        Error::Status | Error::Token => HeadError::Malformed("the request line is malformed"),
    }
}

/// Validates a syntactically complete head, and records the offsets of its parts.
fn validate_head(
    head: &[u8],
    request: &httparse::Request<'_, '_>,
) -> Result<RequestHead, HeadError> {
    let (Some(method), Some(target), Some(version)) =
        (request.method, request.path, request.version)
    else {
        return Err(HeadError::Malformed("the request line is malformed"));
    };
    if !lines_end_with_cr_lf(head) {
        return Err(HeadError::Malformed("a line does not end with CR LF"));
    }

    let is_http_1_0 = version == 0;
    let control = ControlHeaders::parse(request.headers, is_http_1_0)?;
    let (path, query) = split_target(method, target, control.host)?;

    // The request line ends with the version, after the target.
    let target_end = span(head, query.unwrap_or(path)).end as usize;
    let line_end = head[target_end..].iter().position(|&byte| byte == b'\n');
    let headers_start = target_end + line_end.map_or(0, |end| end + 1);

    let mut name_filter = NameFilter::default();
    for header in request.headers.iter() {
        name_filter.insert(header.name);
    }

    Ok(RequestHead {
        method: span(head, method),
        path: span(head, path),
        query: query.map(|query| span(head, query)),
        headers: offset(headers_start)..offset(head.len()),
        name_filter,
        framing: control.framing()?,
        is_http_1_0,
        keep_alive: if is_http_1_0 { control.keep_alive && !control.close } else { !control.close },
        expects_continue: control.expects_continue && !is_http_1_0,
    })
}

/// httparse accepts a bare LF as a line end, and a CR only before an LF. So this check is complete.
fn lines_end_with_cr_lf(head: &[u8]) -> bool {
    memchr::memchr_iter(b'\n', head).all(|end| end > 0 && head[end - 1] == b'\r')
}

/// Returns the byte range of `part`, which must be a slice of `head`.
fn span(head: &[u8], part: &str) -> Span {
    let start = part.as_ptr() as usize - head.as_ptr() as usize;
    offset(start)..offset(start + part.len())
}

fn offset(at: usize) -> u32 {
    u32::try_from(at).expect("a head is bounded far below 4 GiB")
}

/// The path and the query of the target.
fn split_target<'a>(
    method: &str,
    target: &'a str,
    host: Option<&[u8]>,
) -> Result<(&'a str, Option<&'a str>), HeadError> {
    let local = match strip_scheme(target) {
        Some(absolute) => {
            let end = absolute.find(['/', '?']).unwrap_or(absolute.len());
            let (authority, local) = absolute.split_at(end);
            // RFC 9112 section 3.2.2 ignores a `Host` that differs from the target's authority.
            // Refusing it is safer.
            if !host.is_some_and(|host| host.eq_ignore_ascii_case(authority.as_bytes())) {
                return Err(HeadError::Malformed(
                    "the request target and the Host header name different hosts",
                ));
            }
            local
        }
        None if target.starts_with('/') || (target == "*" && method == "OPTIONS") => target,
        None => return Err(HeadError::Malformed("the request target is not a path")),
    };

    match local.split_once('?') {
        Some((path, query)) => Ok((path, Some(query))),
        None => Ok((local, None)),
    }
}

fn strip_scheme(target: &str) -> Option<&str> {
    if target.starts_with('/') {
        return None;
    }

    let (scheme, rest) = target.split_once("://")?;
    let is_http = scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    is_http.then_some(rest)
}

/// The values of the headers that affect framing, connection handling and validation.
#[derive(Default)]
struct ControlHeaders<'a> {
    host: Option<&'a [u8]>,
    length: Option<u64>,
    chunked: bool,
    close: bool,
    keep_alive: bool,
    expects_continue: bool,
    has_origin: bool,
}

impl<'a> ControlHeaders<'a> {
    fn parse(headers: &[Header<'a>], is_http_1_0: bool) -> Result<ControlHeaders<'a>, HeadError> {
        let mut control = ControlHeaders::default();
        for header in headers {
            control.add(header)?;
        }

        if control.host.is_none() && !is_http_1_0 {
            return Err(HeadError::Malformed("there is no Host header"));
        }
        if control.chunked && is_http_1_0 {
            return Err(HeadError::Malformed("HTTP/1.0 does not support Transfer-Encoding"));
        }
        Ok(control)
    }

    fn add(&mut self, header: &Header<'a>) -> Result<(), HeadError> {
        let is = |name: &str| header.name.eq_ignore_ascii_case(name);
        let reject = |reason| Err(HeadError::Malformed(reason));

        // Comparing lengths first rules out most names.
        match header.name.len() {
            4 if is("host") => {
                if self.host.replace(header.value).is_some() {
                    return reject("there are two Host headers");
                }
                if !is_host(header.value) {
                    return reject("the Host header is malformed");
                }
            }
            6 if is("expect") => {
                if !header.value.eq_ignore_ascii_case(b"100-continue") {
                    return Err(HeadError::Expectation);
                }
                self.expects_continue = true;
            }
            6 if is("origin") => {
                if self.has_origin {
                    return reject("there are two Origin headers");
                }
                self.has_origin = true;
            }
            10 if is("connection") => {
                self.close |= has_token(header.value, "close");
                self.keep_alive |= has_token(header.value, "keep-alive");
            }
            14 if is("content-length") => {
                let Some(length) = parse_decimal(header.value) else {
                    return reject("the Content-Length is not a number");
                };
                if self.length.replace(length).is_some() {
                    return reject("there are two Content-Length headers");
                }
            }
            17 if is("transfer-encoding") => {
                if self.chunked || !header.value.eq_ignore_ascii_case(b"chunked") {
                    return reject("the Transfer-Encoding is not chunked");
                }
                self.chunked = true;
            }
            _ => {}
        }
        Ok(())
    }

    fn framing(&self) -> Result<Framing, HeadError> {
        match (self.length, self.chunked) {
            (Some(_), true) => Err(HeadError::Malformed(
                "the request has both Content-Length and Transfer-Encoding",
            )),
            (None, true) => Ok(Framing::Chunked),
            (length, false) => Ok(Framing::Length(length.unwrap_or(0))),
        }
    }
}

/// Checks that `value` is a host with an optional port, and has no character at which another
/// parser could split it.
fn is_host(value: &[u8]) -> bool {
    value.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:[]%".contains(byte))
}

/// Parses a number that consists only of digits. Returns `None` on overflow.
fn parse_decimal(digits: &[u8]) -> Option<u64> {
    // `parse` alone would also accept a plus sign.
    if !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Does a list such as `Connection: keep-alive, Upgrade` contain this token?
pub(super) fn has_token(list: &[u8], token: &str) -> bool {
    list.split(|&byte| byte == b',')
        .any(|word| word.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}

/// These methods need the bytes from which the head was parsed.
impl RequestHead {
    /// The length of the head in bytes, with the empty lines that may precede it.
    pub fn length(&self) -> usize {
        self.headers.end as usize
    }

    pub fn method<'b>(&self, head: &'b [u8]) -> &'b str {
        text(head, &self.method)
    }

    /// The path without the query, still percent-encoded.
    pub fn path<'b>(&self, head: &'b [u8]) -> &'b str {
        match text(head, &self.path) {
            "" => "/",
            path => path,
        }
    }

    /// The text after the question mark, still percent-encoded.
    pub fn query<'b>(&self, head: &'b [u8]) -> Option<&'b str> {
        self.query.as_ref().map(|query| text(head, query))
    }

    /// The value of the first header with this name, ignoring case.
    pub fn header<'b>(&self, head: &'b [u8], name: &str) -> Option<&'b [u8]> {
        if !self.name_filter.may_contain(name) {
            return None;
        }

        let name = name.as_bytes();
        let mut rest = bytes(head, &self.headers);
        // Every request looks up several headers, so skip other lines without parsing them.
        while let Some(end) = memchr::memchr(b'\n', rest) {
            let line = &rest[..end];
            rest = &rest[end + 1..];
            if line.get(name.len()) == Some(&b':') && line[..name.len()].eq_ignore_ascii_case(name)
            {
                return Some(line[name.len() + 1..].trim_ascii());
            }
        }
        None
    }
}

fn bytes<'b>(head: &'b [u8], span: &Span) -> &'b [u8] {
    &head[span.start as usize..span.end as usize]
}

fn text<'b>(head: &'b [u8], span: &Span) -> &'b str {
    str::from_utf8(bytes(head, span)).expect("the parser has validated the text")
}
