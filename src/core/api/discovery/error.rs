//! Discovery errors, with the messages and codes of etcd's v2 API. The body must be JSON, or etcd
//! reports "bad discovery endpoint".

use std::borrow::Cow;

use solder_base::types::Error;

use super::{ApiError, Closed, Exchange, ResponseHead, Token, document, status};

/// An error of etcd's v2 API: its HTTP status, its code and its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct V2ErrorKind {
    status: u16,
    code: u64,
    message: &'static str,
}

/// An error response of the discovery service.
pub(super) struct V2Error {
    kind: V2ErrorKind,
    cause: Cow<'static, str>,
    /// The token's newest v2 index, which is 1 plus its number of members. 0 if it is not known.
    index: u64,
}

/// Why a discovery handler failed: it rejected the request, or the connection closed.
#[derive(derive_more::From)]
pub(super) enum DiscoveryError {
    Rejected(V2Error),
    Closed(Closed),
}

pub(super) type DiscoveryResult<T = ()> = Result<T, DiscoveryError>;

impl V2ErrorKind {
    pub(super) const KEY_NOT_FOUND: Self = Self::new(status::NOT_FOUND, 100, "Key not found");
    pub(super) const EXISTS: Self =
        Self::new(status::PRECONDITION_FAILED, 105, "Key already exists");
    pub(super) const READ_ONLY: Self = Self::new(status::FORBIDDEN, 107, "Root is read only");
    pub(super) const METHOD: Self =
        Self::new(status::METHOD_NOT_ALLOWED, 107, "Method Not Allowed");
    pub(super) const INVALID_INDEX: Self =
        Self::new(status::BAD_REQUEST, 203, "The given index in POST form is not a number");
    pub(super) const INVALID_FIELD: Self = Self::new(status::BAD_REQUEST, 209, "Invalid field");
    pub(super) const INVALID_FORM: Self = Self::new(status::BAD_REQUEST, 210, "Invalid POST form");
    /// A temporary error. etcd retries if the request was a read.
    pub(super) const INTERNAL: Self = Self::new(status::UNAVAILABLE, 300, "Raft Internal Error");

    const fn new(status: u16, code: u64, message: &'static str) -> V2ErrorKind {
        V2ErrorKind { status, code, message }
    }

    pub(super) fn with_cause(self, cause: impl Into<Cow<'static, str>>) -> V2Error {
        V2Error { kind: self, cause: cause.into(), index: 0 }
    }
}

impl V2Error {
    pub(super) fn key_not_found(token: &Token, name: &str, index: u64) -> V2Error {
        V2ErrorKind::KEY_NOT_FOUND.with_cause(format!("/{token}/{name}")).at_index(index)
    }

    pub(super) fn at_index(self, index: u64) -> V2Error {
        V2Error { index, ..self }
    }

    pub(super) async fn reply(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let V2ErrorKind { status, code, message } = self.kind;
        let body = document::failure(code, message, &self.cause, self.index);

        let index = self.index.to_string();
        let index_header = ("X-Etcd-Index", index.as_str());
        let headers: &[_] = if self.kind == V2ErrorKind::METHOD {
            &[index_header, ("Allow", "GET, HEAD, PUT")]
        } else {
            &[index_header]
        };

        let head = ResponseHead { status, content_type: "application/json", headers };
        exchange.reply(head, &body).await
    }
}

/// Errors from the store or from Raft are temporary. They get a 5xx status, because etcd retries
/// only after those.
impl From<ApiError> for DiscoveryError {
    fn from(error: ApiError) -> DiscoveryError {
        V2ErrorKind::INTERNAL.with_cause(error.explain_outcome().text().into_owned()).into()
    }
}

impl From<Error> for DiscoveryError {
    fn from(error: Error) -> DiscoveryError {
        ApiError::from(error).into()
    }
}
