//! Matches the responses on one connection with their requests, and panics if a response
//! contradicts Solder's OpenAPI description.

use std::collections::VecDeque;

use crate::openapi::{self, ExpectedBody, Operation};

pub(super) struct OpenApiCheck {
    is_enabled: bool,
    /// The requests that have no response yet. `None` stands for a request that is not described.
    pending: VecDeque<Option<Operation>>,
    /// The description of the body that is being received.
    expected_body: Option<ExpectedBody>,
}

impl OpenApiCheck {
    pub(super) fn new() -> OpenApiCheck {
        OpenApiCheck {
            is_enabled: openapi::is_enabled(),
            pending: VecDeque::new(),
            expected_body: None,
        }
    }

    /// Stops checking from the next response on.
    pub(super) fn disable(&mut self) {
        self.is_enabled = false;
    }

    pub(super) fn on_request(&mut self, method: &str, path: &str) {
        if self.is_enabled {
            self.pending.push_back(Operation::find(method, path));
        }
    }

    /// Checks the status and headers of the response to the oldest pending request.
    pub(super) fn check_head(&mut self, status: u16, headers: &[(String, String)]) {
        self.expected_body = None;
        let Some(operation) = self.pending.pop_front().flatten() else { return };
        if self.is_enabled && !openapi::is_from_etcd(headers) {
            self.expected_body = or_panic(operation.check_head(status, headers));
        }
    }

    /// Checks a whole body, or one line of a stream.
    pub(super) fn check_body(&self, body: &[u8]) {
        if let Some(expected) = self.expected_body {
            or_panic(expected.check(body));
        }
    }
}

fn or_panic<T>(checked: Result<T, String>) -> T {
    checked.unwrap_or_else(|problem| {
        panic!(
            "{problem}\nThe response contradicts the OpenAPI description. Fix the server, or the \
             description in tests/project/openapi."
        )
    })
}
