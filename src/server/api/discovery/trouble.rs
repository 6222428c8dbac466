//! Discovery errors, with the messages and codes of etcd's v2 API. The body must be JSON, or etcd reports "bad
//! discovery endpoint".

use std::borrow::Cow;

use solder_base::types::Error;

use super::{Closed, Exchange, Head, Refusal, Token, document, status};

/// The errors of etcd's v2 API that can occur here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    KeyNotFound,
    Exists,
    ReadOnly,
    Method,
    NotIndex,
    Field,
    Form,
    /// A temporary error. etcd retries if the request was a read.
    Internal,
}

/// An error response of the discovery service.
#[derive(Debug)]
pub(super) struct Trouble {
    kind: Kind,
    cause: Cow<'static, str>,
    /// The token's index, or 0 if it is not known.
    index: u64,
}

/// Why a discovery handler failed: it rejected the request, or the connection closed.
#[derive(derive_more::From)]
pub(super) enum Fault {
    #[from]
    Refused(Trouble),
    Closed,
}

impl Kind {
    pub(super) fn because(self, cause: impl Into<Cow<'static, str>>) -> Trouble {
        Trouble { kind: self, cause: cause.into(), index: 0 }
    }

    /// Returns the HTTP status, and etcd's error code and message.
    fn told(self) -> (u16, u64, &'static str) {
        match self {
            Kind::KeyNotFound => (status::NOT_FOUND, 100, "Key not found"),
            Kind::Exists => (status::PRECONDITION_FAILED, 105, "Key already exists"),
            Kind::ReadOnly => (status::FORBIDDEN, 107, "Root is read only"),
            Kind::Method => (status::METHOD_NOT_ALLOWED, 107, "Method Not Allowed"),
            Kind::NotIndex => (status::BAD_REQUEST, 203, "The given index in POST form is not a number"),
            Kind::Field => (status::BAD_REQUEST, 209, "Invalid field"),
            Kind::Form => (status::BAD_REQUEST, 210, "Invalid POST form"),
            Kind::Internal => (status::UNAVAILABLE, 300, "Raft Internal Error"),
        }
    }
}

impl Trouble {
    pub(super) fn no_key(token: &Token, name: &str, index: u64) -> Trouble {
        Kind::KeyNotFound.because(format!("/{token}/{name}")).at(index)
    }

    pub(super) fn at(self, index: u64) -> Trouble {
        Trouble { index, ..self }
    }

    pub(super) async fn reply(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let (status, code, message) = self.kind.told();
        let body = document::failure(code, message, &self.cause, self.index);
        let index = self.index.to_string();
        let headers = [("X-Etcd-Index", &*index), ("Allow", "GET, HEAD, PUT")];
        let told = if self.kind == Kind::Method { 2 } else { 1 };
        exchange
            .reply(Head { status, content_type: "application/json", headers: &headers[..told] }, &body)
            .await
    }
}

/// Errors from the store or from Raft are temporary. They get a 5xx status, because etcd retries only after those.
impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Fault {
        Kind::Internal.because(refusal.message).into()
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Fault {
        Refusal::from(error).into()
    }
}

impl From<Closed> for Fault {
    fn from(_: Closed) -> Fault {
        Fault::Closed
    }
}
