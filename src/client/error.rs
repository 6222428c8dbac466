//! Why a call failed.

use std::fmt;

/// The error of a call without a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// The server's error: a gRPC code and etcd's text.
    Refused { code: u32, message: String },
    /// No endpoint could be connected to, so nothing was sent. Each endpoint with its reason.
    Unreachable(Vec<(String, String)>),
    /// The connection broke, or the response was invalid.
    Broken {
        endpoint: String,
        what: String,
        /// A write was under way: it may have taken effect, or may still do so.
        unknown: bool,
    },
    /// No response in time. A write may have taken effect, or may still do so.
    DeadlineExceeded,
    /// The response is larger than the limit.
    TooLarge { bytes_max: usize },
}

impl ClientError {
    /// gRPC's UNAVAILABLE: another member may answer.
    pub const UNAVAILABLE: u32 = 14;
    /// There is no such lease or member.
    pub const NOT_FOUND: u32 = 5;
    /// The revision is compacted, or does not exist yet.
    pub const OUT_OF_RANGE: u32 = 11;
    /// A watch cannot continue, because the cluster was restored from a backup or replaced. Read the keys again, and start a new watch.
    /// The number is gRPC's ABORTED.
    pub const HISTORY_CHANGED: u32 = 10;

    /// Can another member succeed?
    pub fn is_transient(&self) -> bool {
        match self {
            ClientError::Refused { code, .. } => *code == ClientError::UNAVAILABLE,
            ClientError::Unreachable(_) | ClientError::Broken { .. } | ClientError::DeadlineExceeded => true,
            ClientError::TooLarge { .. } => false,
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientError::Refused { message, .. } => f.write_str(message),
            ClientError::Unreachable(tried) => {
                let tried = tried.iter().map(|(endpoint, reason)| format!("{endpoint} ({reason})"));
                write!(f, "cannot connect to {}", tried.collect::<Vec<_>>().join(", "))
            }
            ClientError::Broken { endpoint, what, unknown: false } => {
                write!(f, "the connection to {endpoint} failed: {what}")
            }
            ClientError::Broken { endpoint, what, unknown: true } => write!(
                f,
                "the connection to {endpoint} failed: {what}: whether the request took effect is not known"
            ),
            // etcdctl's text.
            ClientError::DeadlineExceeded => f.write_str("context deadline exceeded"),
            ClientError::TooLarge { bytes_max } => {
                write!(f, "the answer is larger than {bytes_max} bytes: ask for less at once, with a limit")
            }
        }
    }
}

impl std::error::Error for ClientError {}
