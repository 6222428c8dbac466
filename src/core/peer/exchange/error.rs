//! Errors from requesting the member list, the CA key or a certificate.

use std::io;
use std::time::Duration;

use solder_base::input::Url;

use crate::link::DialError;
use crate::protocol::Refusal;

/// No board fulfilled a request. The text lists the failure of each attempt.
#[derive(Debug, thiserror::Error)]
#[error("{}", join_failures(.0))]
pub struct ExchangeError(pub(super) Vec<AttemptError>);

fn join_failures(failures: &[AttemptError]) -> String {
    let texts: Vec<String> = failures.iter().map(ToString::to_string).collect();
    texts.join("; ")
}

/// Why one attempt failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttemptError {
    #[error("this board knows no other voter to ask for {item}")]
    NoVoter { item: &'static str },
    #[error("{}", error.describe(url))]
    Connection { url: Url, error: DialError },
    #[error("{url}: {refusal}")]
    Refused { url: Url, refusal: Refusal },
    #[error("{url}: no response within {timeout:?}")]
    NoResponse { url: Url, timeout: Duration },
    #[error("{url}: the response is not a member list")]
    NotMemberList { url: Url },
}

impl AttemptError {
    pub(super) fn io(url: &Url, error: io::Error) -> AttemptError {
        AttemptError::Connection { url: url.clone(), error: DialError::Io(error) }
    }
}
