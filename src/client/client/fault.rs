//! What a failed request means for a retry: whether it has taken effect, and whether to repeat it.
//!
//! etcd's codes do not say that, because a timeout and a missing leader are both UNAVAILABLE. So
//! Solder names the [`ErrorClass`] in a header of each error response. The class is derived from
//! the message only for etcd and proxies, which lack that header, and for a bare [`ClientError`].

use super::error_kind::is_unavailable;
use super::{ClientError, ErrorKind};

/// What has become of a failed request. Only an `Unconfirmed` request may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorClass {
    /// Sending it again would not help.
    Rejected,
    /// The board cannot serve it now. Another board or a later attempt may.
    Unavailable,
    Unconfirmed,
    /// The device has had another command since the ticket of this command was issued.
    Overtaken,
    /// The device's board does not respond.
    BoardOffline,
    /// A limit keeps the output off.
    BlockedByLimit,
}

impl ErrorClass {
    pub const HEADER: &str = "Solder-Error";

    pub const ALL: [ErrorClass; 6] = [
        ErrorClass::Rejected,
        ErrorClass::Unavailable,
        ErrorClass::Unconfirmed,
        ErrorClass::Overtaken,
        ErrorClass::BoardOffline,
        ErrorClass::BlockedByLimit,
    ];

    /// The value of the header.
    pub fn name(self) -> &'static str {
        match self {
            ErrorClass::Rejected => "rejected",
            ErrorClass::Unavailable => "unavailable",
            ErrorClass::Unconfirmed => "unconfirmed",
            ErrorClass::Overtaken => "overtaken",
            ErrorClass::BoardOffline => "board-offline",
            ErrorClass::BlockedByLimit => "blocked-by-limit",
        }
    }

    pub(super) fn parse(name: &str) -> Option<ErrorClass> {
        ErrorClass::ALL.into_iter().find(|class| class.name() == name)
    }

    /// Classifies an error that came without the header. In doubt, it is `Unconfirmed`.
    pub(super) fn of(error: &ClientError) -> ErrorClass {
        let (code, message) = match error {
            ClientError::Refused { code, message } => (*code, message),
            ClientError::Unreachable(_) => return ErrorClass::Unavailable,
            _ => return ErrorClass::Unconfirmed,
        };

        match error.kind() {
            _ if is_unavailable(message) => ErrorClass::Unavailable,
            ErrorKind::HttpStatus(429) => ErrorClass::Unavailable,
            // A proxy can return any status from 500 on after it has forwarded the request.
            ErrorKind::HttpStatus(..500) => ErrorClass::Rejected,
            _ if ClientError::INDEFINITE_CODES.contains(&code) => ErrorClass::Unconfirmed,
            _ => ErrorClass::Rejected,
        }
    }
}

/// A failed request with its class. `ClientError` is a stable API, and has no place for the class.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Fault {
    pub error: ClientError,
    pub class: ErrorClass,
}

impl Fault {
    /// Returns true if another board or a later attempt may succeed.
    pub(super) fn is_temporary(&self) -> bool {
        match (self.class, &self.error) {
            (ErrorClass::Unavailable, ClientError::Refused { .. }) => true,
            (ErrorClass::Unavailable | ErrorClass::Unconfirmed, error) => error.is_temporary(),
            _ => false,
        }
    }
}

impl From<ClientError> for Fault {
    fn from(error: ClientError) -> Fault {
        Fault { class: ErrorClass::of(&error), error }
    }
}
