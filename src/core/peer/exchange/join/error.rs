//! The errors that a joining board reports. Each has a detailed cause for the user, and a kind that
//! tells the caller whether to retry.

use std::io;
use std::time::Duration;

use solder_base::input::Url;

use crate::link::error_text;
use crate::protocol::{Refusal, version};

/// Why a join attempt got no authenticated response.
#[derive(Debug, thiserror::Error)]
#[error("{url}: {cause}")]
pub struct JoinError {
    pub(super) url: Url,
    pub(super) cause: Cause,
}

/// The category of a [`JoinError`], which decides whether to retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinErrorKind {
    /// There was no response, or it was not a join response. A retry may help.
    Unreachable,
    /// The other board does not belong to the URL's cluster.
    WrongCa,
    /// One side does not know the secret.
    BadProof,
    /// Joining this way will not work.
    Refused,
}

impl JoinError {
    pub fn kind(&self) -> JoinErrorKind {
        match self.cause {
            Cause::Connect(_)
            | Cause::Io(_)
            | Cause::NoResponse(_)
            | Cause::NotJoinMessage
            | Cause::UnexpectedMessage => JoinErrorKind::Unreachable,
            Cause::WrongCa => JoinErrorKind::WrongCa,
            Cause::InvalidMemberProof | Cause::SecretRejected(_) => JoinErrorKind::BadProof,
            Cause::NeedsHttps | Cause::TooOld | Cause::Refused(_) | Cause::TokenRejected(_) => {
                JoinErrorKind::Refused
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Cause {
    #[error("joining needs https://. Use a URL from `solder invite`")]
    NeedsHttps,
    #[error(transparent)]
    Connect(io::Error),
    #[error("{}", error_text(.0))]
    Io(#[from] io::Error),
    #[error("no response within {0:?}")]
    NoResponse(Duration),
    #[error("the response is not a join message")]
    NotJoinMessage,
    #[error("unexpected response. The remote board may run a different version")]
    UnexpectedMessage,
    #[error(
        "the remote board does not belong to the URL's cluster. Run `solder invite` on that board \
         to get a new URL, or correct the URL's host"
    )]
    WrongCa,
    #[error(
        "the remote board does not know the URL's secret, or another machine is intercepting the \
         connection. Get a new URL from `solder invite`, and check that its host is correct"
    )]
    InvalidMemberProof,
    #[error("{}", version::TOO_OLD)]
    TooOld,
    #[error(transparent)]
    Refused(Refusal),
    /// Holds the member's explanation.
    #[error("{0}")]
    TokenRejected(String),
    /// Holds the member's explanation.
    #[error("{0}")]
    SecretRejected(String),
}
