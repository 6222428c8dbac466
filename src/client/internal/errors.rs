//! The cause of a failed request.

use super::ErrorKind;
use crate::client::ClientError;

#[doc(hidden)]
impl ClientError {
    /// The cause of the error, where its variant and code are not specific enough.
    pub fn kind(&self) -> ErrorKind {
        match self {
            ClientError::Refused { message, .. } => ErrorKind::of_message(message),
            ClientError::Unreachable(attempts) => {
                let reasons: Vec<&str> =
                    attempts.iter().map(|(_, reason)| reason.as_str()).collect();
                ErrorKind::of_connections(&reasons)
            }
            ClientError::Broken { what, .. } => ErrorKind::of_connections(&[what]),
            ClientError::DeadlineExceeded | ClientError::TooLarge { .. } => ErrorKind::Other,
        }
    }
}
