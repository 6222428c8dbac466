//! The requests that one board's API server sends to another over the peer connections. Unlike
//! requests to a client URL, they need no access token and no public listener.
//!
//! A request is a `BoardCall` or an extension's own enum in JSON, and its response is a
//! `Result<Value, RemoteError>`. Boards of different versions exchange them, so names and fields
//! must not change.
//!
//! A new call between members is not a `BoardCall`, but a topic (`board_calls` in
//! `solder_cluster`).

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use solder_base::types::NodeId;
use solder_cluster::member::Member;
use solder_replica::BoardCallError;

use super::codec::{ApiError, Code};

/// The codes that an error keeps on its way between boards. Any other code becomes `Unknown`.
const RELAYED_CODES: [Code; 7] = [
    Code::InvalidArgument,
    Code::DeadlineExceeded,
    Code::FailedPrecondition,
    Code::OutOfRange,
    Code::Unimplemented,
    Code::Unavailable,
    Code::DataLoss,
];

/// A request to another board. Every request is safe to repeat.
#[derive(Serialize, Deserialize)]
pub(super) enum BoardCall {
    /// What `/page/board` returns.
    OwnStatus,
    /// A `RelayRequest` as JSON text. The response is a `RelayResponse`.
    Maintenance(String),
    /// The board's `AnonymousClients`.
    AnonymousClients,
}

/// An `ApiError` of another board.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct RemoteError {
    code: i32,
    message: String,
}

impl From<ApiError> for RemoteError {
    fn from(error: ApiError) -> RemoteError {
        RemoteError { code: error.code as i32, message: error.text().into_owned() }
    }
}

/// Why a request to another board has failed.
#[derive(Debug, thiserror::Error)]
pub enum CallFailure {
    #[error(transparent)]
    Undelivered(#[from] BoardCallError),
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("it sent an invalid response: {0}")]
    InvalidResponse(#[from] serde_json::Error),
}

impl From<CallFailure> for ApiError {
    fn from(failure: CallFailure) -> ApiError {
        let code = match &failure {
            CallFailure::Undelivered(BoardCallError::Unsupported) => Code::Unimplemented,
            CallFailure::Undelivered(BoardCallError::UnknownMember) => Code::InvalidArgument,
            CallFailure::Undelivered(_) => Code::Unavailable,
            CallFailure::Remote(error) => {
                let known = RELAYED_CODES.into_iter().find(|&code| code as i32 == error.code);
                known.unwrap_or(Code::Unknown)
            }
            CallFailure::InvalidResponse(_) => Code::Unknown,
        };
        ApiError::new(code, failure.to_string())
    }
}

/// Sends a request to a member, and returns its response.
pub(super) async fn send(
    member: &Member,
    target: NodeId,
    call: &impl Serialize,
    timeout: Duration,
) -> Result<Value, CallFailure> {
    let body = serde_json::to_string(call).expect("a request has only text and numbers");
    let response = member.board_calls().call(target, body, timeout).await?;

    let result: Result<Value, RemoteError> = serde_json::from_str(&response)?;
    Ok(result?)
}

/// The error for a request that this version does not know.
pub(super) fn unsupported() -> ApiError {
    CallFailure::from(BoardCallError::Unsupported).into()
}
