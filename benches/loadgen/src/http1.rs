//! JSON over HTTP/1.1, with one request at a time.

use crate::Result;
use crate::request::Request;
use crate::socket::{Outcome, Protocol};

pub struct Http1 {
    host: String,
    unsent: Vec<u8>,
    /// The client that waits for a response.
    client: Option<usize>,
}

pub fn write_post(output: &mut Vec<u8>, host: &str, path: &str, body: &str) {
    let length = body.len().to_string();
    let headers = "\r\nContent-Type: application/json\r\nContent-Length: ";
    for part in ["POST ", path, " HTTP/1.1\r\nHost: ", host, headers, &length, "\r\n\r\n", body] {
        output.extend_from_slice(part.as_bytes());
    }
}

impl Protocol for Http1 {
    fn new(endpoint: &str) -> Http1 {
        Http1 { host: endpoint.to_owned(), unsent: Vec::new(), client: None }
    }

    fn request(&mut self, client: usize, request: &Request) {
        let (path, body) = request.json();
        write_post(&mut self.unsent, &self.host, path, &body);
        self.client = Some(client);
    }

    fn send(&mut self, output: &mut Vec<u8>) {
        output.append(&mut self.unsent);
    }

    fn receive(&mut self, input: &[u8], outcomes: &mut Vec<Outcome>) -> Result<usize> {
        let mut headers = [httparse::EMPTY_HEADER; 32];
        let mut head = httparse::Response::new(&mut headers);
        let httparse::Status::Complete(start) = head.parse(input)? else { return Ok(0) };
        let header =
            |name| head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        let body = &input[start..];
        let length = match header("content-length") {
            Some(length) => Some(std::str::from_utf8(length.value)?.trim().parse()?),
            None if header("transfer-encoding").is_some() => chunked_length(body)?,
            None => return Err("the response has neither a length nor chunks".into()),
        };
        let Some(body) = length.and_then(|length| body.get(..length)) else { return Ok(0) };
        let status = head.code.unwrap_or(0);
        if status != 200 {
            // The server may close the connection after an error, so the next request uses a new
            // connection.
            return Err(format!("status {status}: {}", String::from_utf8_lossy(body)).into());
        }
        outcomes.push((self.client.take().ok_or("a response without a request")?, None));
        Ok(start + body.len())
    }

    fn is_drained(&self) -> bool {
        false
    }

    fn reset(&mut self) -> Vec<usize> {
        self.unsent.clear();
        self.client.take().into_iter().collect()
    }
}

/// Returns the length of a chunked body with its trailers, or `None` if the body is incomplete.
fn chunked_length(body: &[u8]) -> Result<Option<usize>> {
    let mut rest = body;
    loop {
        let parsed = httparse::parse_chunk_size(rest).map_err(|_| "invalid chunk size")?;
        let httparse::Status::Complete((start, size)) = parsed else { return Ok(None) };
        if size == 0 {
            let end = rest.windows(4).position(|bytes| bytes == b"\r\n\r\n");
            return Ok(end.map(|end| body.len() - rest.len() + end + 4));
        }
        let Some(next) = rest.get(usize::try_from(size)?.saturating_add(start + 2)..) else {
            return Ok(None);
        };
        rest = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunked_body_ends_after_its_trailers() {
        let body = b"5\r\n0\r\n\r\n\r\n0\r\nName: value\r\n\r\n";
        for length in 0..body.len() {
            assert_eq!(chunked_length(&body[..length]).unwrap(), None);
        }
        assert_eq!(chunked_length(body).unwrap(), Some(body.len()));
    }
}
