//! Sends requests to an [`ApiFixture`] over HTTPS, where the server requires a credential.

use std::io::{self, Read, Write};

use test_support::http::raw_header;
use test_support::tls_setup::{TlsStream, connect_tls};

use super::fixture::ApiFixture;

/// The beginning of a response. That is all of a short response, or the first message of a stream.
#[derive(Debug)]
pub(crate) struct HttpsResponse {
    pub(crate) status: u16,
    head: String,
    /// Includes the chunk sizes, if the body is chunked.
    pub(crate) body: String,
}

impl HttpsResponse {
    /// `name` is case-sensitive.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        raw_header(&self.head, name)
    }
}

impl ApiFixture {
    pub(crate) fn send_https(
        &self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: &str,
    ) -> HttpsResponse {
        send_over(&mut connect_tls(self.address), method, path, headers, body)
    }

    /// Sends a request with `credential` in its `Authorization` header.
    pub(crate) fn send_https_as(
        &self,
        credential: &str,
        method: &str,
        path: &str,
        body: &str,
    ) -> HttpsResponse {
        self.send_https(method, path, &[&format!("Authorization: {credential}")], body)
    }
}

pub(crate) fn send_over(
    stream: &mut TlsStream,
    method: &str,
    path: &str,
    headers: &[&str],
    body: &str,
) -> HttpsResponse {
    let mut request =
        format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n");
    for header in headers {
        request += &format!("{header}\r\n");
    }
    request += &format!("Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).unwrap();

    let text =
        read_start_of_response(stream).unwrap_or_else(|error| panic!("{method} {path}: {error}"));
    let (head, body) = text.split_once("\r\n\r\n").expect(&text);
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    HttpsResponse { status, head: head.to_owned(), body: body.to_owned() }
}

/// Reads until a part of the body has arrived, or the connection closes. A watch never ends, so
/// this cannot wait for the whole body.
fn read_start_of_response(stream: &mut TlsStream) -> io::Result<String> {
    let mut text = String::new();
    let mut buffer = [0; 4096];
    while text.split_once("\r\n\r\n").is_none_or(|(_head, body)| body.is_empty()) {
        match stream.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => text += &String::from_utf8_lossy(&buffer[..length]),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
            Err(error) => return Err(error),
        }
    }
    Ok(text)
}
