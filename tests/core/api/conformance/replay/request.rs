//! Builds the HTTP request for one step of a recorded conformance case.

use std::io;
use std::net::SocketAddr;

use test_support::http::{Connection, Request, Response};

use super::placeholders::Placeholders;
use super::step::{RequestBody, Step};

/// A request that can be moved to another thread.
pub(super) struct OwnedRequest {
    method: String,
    path: String,
    headers: Vec<(String, String)>,
    body: Option<Vec<u8>>,
}

impl OwnedRequest {
    /// Builds the step's request, and expands placeholders such as `{{rev}}`.
    pub(super) fn for_step(step: &Step, placeholders: &mut Placeholders) -> OwnedRequest {
        let mut headers = Vec::new();
        for (name, value) in step.headers() {
            headers.push((name.to_owned(), placeholders.expand_text(value)));
        }
        OwnedRequest {
            method: step.method().to_owned(),
            path: placeholders.expand_text(step.path()),
            headers,
            body: step.request_body().map(|body| expand_body(body, placeholders).into_bytes()),
        }
    }

    pub(super) fn as_request(&self) -> Request<'_> {
        Request {
            method: &self.method,
            path: &self.path,
            headers: &self.headers,
            body: self.body.as_deref(),
        }
    }

    pub(super) fn send(&self, address: SocketAddr) -> io::Result<Response> {
        Connection::open(address)?.call(&self.as_request())
    }
}

fn expand_body(body: RequestBody<'_>, placeholders: &mut Placeholders) -> String {
    match body {
        RequestBody::Text(text) => placeholders.expand_text(text),
        RequestBody::Json(document) => placeholders.expand(document).to_string(),
        RequestBody::JsonLines(documents) => {
            let mut lines = Vec::new();
            for document in documents {
                lines.push(placeholders.expand(document).to_string());
            }
            lines.join("\n")
        }
    }
}
