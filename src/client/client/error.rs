//! The error types, and the gRPC status codes that callers act on.
//!
//! `ClientError` is a failed request. Programs may match all of its variants, so it cannot
//! grow. `Error` adds everything else that can go wrong.

use std::fmt;

use solder_client_base::types::AuthError;

use super::transport::ANOTHER_CA;
use super::{ErrorClass, ErrorKind};

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The cluster rejected a request, or did not respond.
    Request(ClientError),
    /// An address, a file or an argument cannot be used. Nothing was changed.
    Invalid(String),
    /// A key or value was requested as text, but is not UTF-8.
    NotText {
        /// The key, with its other bytes escaped.
        key: String,
    },
    /// The lease has expired or was revoked, and its keys were deleted.
    LeaseLost,
    /// The lock was deleted, or could not be renewed in time.
    LockLost,
    /// There is no such device, or the client may not see it.
    NoSuchDevice(String),
    /// The device's board does not respond. The command will never take effect.
    BoardOffline(String),
    /// A limit keeps the output off. The command will never take effect.
    BlockedByLimit(String),
    /// The command does not fit the device, or the device could not execute it.
    CommandFailed(String),
    /// A device command may have taken effect, or may still do so. Read the device's state before
    /// you repeat a toggle or a pulse.
    OutcomeUnknown(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Request(error) => f.write_str(&explain(error)),
            Error::Invalid(message) => f.write_str(message),
            Error::NotText { key } => {
                write!(f, "the key {key} or its value is not UTF-8 text. Read it as bytes")
            }
            Error::LeaseLost => {
                f.write_str("the lease has expired or was revoked, and its keys were deleted")
            }
            Error::LockLost => f.write_str("the lock was lost, so another client may hold it soon"),
            Error::NoSuchDevice(message) => f.write_str(message),
            Error::BoardOffline(message) => f.write_str(message),
            Error::BlockedByLimit(message) => f.write_str(message),
            Error::CommandFailed(message) => f.write_str(message),
            Error::OutcomeUnknown(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for Error {}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        Error::Request(error)
    }
}

/// `ClientError` keeps etcd's wording, which does not name the likely cause of an outage.
fn explain(error: &ClientError) -> String {
    // The error does not show whether the request was a write.
    const WARNING: &str = "If the request was a write, it may still take effect";

    let problem = match error {
        ClientError::DeadlineExceeded => format!(
            "the cluster did not respond in time. {WARNING}. The board may have stalled, or too \
             many boards may be offline"
        ),
        ClientError::Refused { .. }
            if ErrorClass::of(error) == ErrorClass::Unconfirmed && error.is_temporary() =>
        {
            format!("{error}. {WARNING}")
        }
        _ if error.kind() == ErrorKind::NoLeader => {
            "the cluster has no leader. Too many boards may be offline".to_owned()
        }
        _ => return error.to_string(),
    };
    format!("{problem}. Run `solder status` on a board")
}

impl Error {
    /// Returns true if the cluster was unavailable or busy, so that a later attempt may succeed.
    /// Check [`may_have_applied`](Error::may_have_applied) before you repeat a write.
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::Request(error) if error.is_temporary())
    }

    /// For a failed write or device command, returns true if it may have taken effect, or may still
    /// do so. False means that it was not applied, and never will be.
    pub fn may_have_applied(&self) -> bool {
        match self {
            Error::OutcomeUnknown(_) => true,
            Error::Request(error) => ErrorClass::of(error) == ErrorClass::Unconfirmed,
            _ => false,
        }
    }

    /// Returns true if the credential is missing or no longer valid, or lacks a permission.
    pub fn is_denied(&self) -> bool {
        let Error::Request(error @ ClientError::Refused { code, .. }) = self else { return false };
        matches!(*code, ClientError::PERMISSION_DENIED | ClientError::UNAUTHENTICATED)
            || matches!(
                error.kind(),
                ErrorKind::HttpStatus(401 | 403)
                    | ErrorKind::Auth(AuthError::UserNameEmpty | AuthError::WrongPassword)
            )
    }
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// The server returned an error, with a gRPC code and etcd's message.
    Refused {
        /// The gRPC code, such as [`ClientError::NOT_FOUND`].
        code: u32,
        /// The error for people.
        message: String,
    },
    /// No endpoint accepted a connection, so nothing was sent. Lists each endpoint with its error.
    Unreachable(Vec<(String, String)>),
    /// The connection broke, or the response was invalid.
    Broken {
        /// The address of the board.
        endpoint: String,
        /// What has happened, for people.
        what: String,
        /// True if a write was in flight. It may have taken effect, or may still do so.
        unknown: bool,
    },
    /// No response in time. A write may have taken effect, or may still do so.
    DeadlineExceeded,
    /// The response is larger than the limit.
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientError::Refused { message, .. } => f.write_str(message),
            ClientError::Unreachable(attempts) => {
                write!(f, "cannot connect to {}", list_attempts(attempts))
            }
            ClientError::Broken { endpoint, what, unknown } => write!(
                f,
                "the connection to {endpoint} failed: {what}{}",
                outcome_warning(*unknown)
            ),
            // The text is etcdctl's.
            ClientError::DeadlineExceeded => f.write_str("context deadline exceeded"),
            ClientError::TooLarge { bytes_max } => write!(
                f,
                "the response is larger than {bytes_max} bytes. Set a limit to request less data"
            ),
        }
    }
}

impl std::error::Error for ClientError {}

pub(crate) type Result<T, E = ClientError> = std::result::Result<T, E>;

fn outcome_warning(is_unknown: bool) -> &'static str {
    if is_unknown { ". The request may or may not have taken effect" } else { "" }
}

fn list_attempts(attempts: &[(String, String)]) -> String {
    let descriptions: Vec<String> =
        attempts.iter().map(|(endpoint, reason)| format!("{endpoint} ({reason})")).collect();
    descriptions.join(", ")
}

impl ClientError {
    /// gRPC's UNAVAILABLE: another member may respond.
    pub const UNAVAILABLE: u32 = 14;
    /// There is no such lease or member.
    pub const NOT_FOUND: u32 = 5;
    /// The revision is compacted, or does not exist yet.
    pub const OUT_OF_RANGE: u32 = 11;
    /// A watch cannot continue, because the cluster was restored from a backup or replaced. Read
    /// the keys again, and start a new watch. The number is gRPC's ABORTED.
    pub const HISTORY_CHANGED: u32 = 10;
    /// The error has no specific code, or did not come from the API.
    pub const UNKNOWN: u32 = 2;
    /// The server gave up at the client's deadline.
    pub const DEADLINE_EXCEEDED: u32 = 4;
    /// The user or access token lacks a permission.
    pub const PERMISSION_DENIED: u32 = 7;
    /// The store is full, or a limit was reached.
    pub const RESOURCE_EXHAUSTED: u32 = 8;
    pub(super) const INVALID_ARGUMENT: u32 = 3;
    pub(super) const FAILED_PRECONDITION: u32 = 9;
    pub(super) const UNAUTHENTICATED: u32 = 16;
    const CANCELED: u32 = 1;
    const INTERNAL: u32 = 13;

    /// The codes that a server can return for a request that has taken effect.
    pub(super) const INDEFINITE_CODES: [u32; 5] =
        [Self::CANCELED, Self::UNKNOWN, Self::DEADLINE_EXCEEDED, Self::INTERNAL, Self::UNAVAILABLE];

    /// Returns true if waiting may help. Unlike `is_transient`, that includes a member that is busy
    /// or has given up, and excludes a cluster that has been replaced by one with another CA.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            ClientError::Unreachable(attempts) => {
                !attempts.iter().any(|(_, reason)| reason == ANOTHER_CA)
            }
            ClientError::Refused { code: ClientError::DEADLINE_EXCEEDED, .. } => true,
            _ => self.is_transient() || ErrorClass::of(self) == ErrorClass::Unavailable,
        }
    }

    /// Returns true if a retry at another member may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            ClientError::Refused { code, .. } => *code == ClientError::UNAVAILABLE,
            ClientError::Unreachable(_)
            | ClientError::Broken { .. }
            | ClientError::DeadlineExceeded => true,
            ClientError::TooLarge { .. } => false,
        }
    }
}
