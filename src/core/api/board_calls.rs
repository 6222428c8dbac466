//! The requests that one board's API server sends to another over the peer connections. Unlike
//! requests to a client URL, they need no access token and no public listener.
//!
//! Each request is a topic (`board_calls` in `solder_member`) whose response is a
//! `Result<Value, RemoteError>`. The sender checks its client's permissions, so the handlers check
//! none.

use std::rc::Rc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use solder_base::types::NodeId;
use solder_member::Member;
use solder_replica::BoardCallError;

use super::Api;
use super::codec::{ApiError, ApiResult, Code};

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

/// The response is what `/page/board` returns.
pub(super) const STATUS: &str = "status";
/// The request is a `RelayRequest` as JSON text, and the response is a `RelayResponse`.
pub(super) const MAINTENANCE: &str = "maintenance";
/// The response is the board's `AnonymousClients`.
pub(super) const ANONYMOUS_CLIENTS: &str = "anonymous-clients";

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
    topic: &str,
    request: impl Serialize,
    timeout: Duration,
) -> Result<Value, CallFailure> {
    let result: Result<Value, RemoteError> =
        member.board_calls().call_topic(target, topic, request, timeout).await?;
    Ok(result?)
}

/// Serves a topic for as long as `api` exists. The handler must be safe to repeat.
pub fn serve_topic<Request: DeserializeOwned + 'static>(
    api: &Rc<Api>,
    topic: &'static str,
    handler: impl AsyncFn(&Api, Request) -> ApiResult<Value> + Copy + 'static,
) {
    let weak_api = Rc::downgrade(api);
    api.member.board_calls().serve_topic(topic, move |request| {
        let api = weak_api.upgrade();
        async move {
            let api = api?;
            let result = handler(&api, request).await;
            Some(result.map_err(|error| RemoteError::from(api.explain(error))))
        }
    });
}

/// The error for a request that this version does not know.
pub(super) fn unsupported() -> ApiError {
    CallFailure::from(BoardCallError::Unsupported).into()
}
