//! Converts error responses to `ClientError`.
//!
//! The body of an API error is a `Failure` in JSON: a gRPC code and etcd's message. Solder may add
//! an `explanation`. Any other body, such as the error page of a proxy, is quoted in the error.

use solder_client_base::types::{AuthError, append_reason};

use super::error_kind::HTTP_STATUS_PREFIX;
use super::{ClientError, ErrorKind};
use crate::rpc::{self, Failure, StreamMessage};

/// How much of a body is quoted in an error. A whole error page would flood the terminal.
const QUOTED_BYTES_MAX: usize = 1000;

const HTTP_UNAUTHORIZED: u16 = 401;
const HTTP_FORBIDDEN: u16 = 403;
const HTTP_TOO_MANY_REQUESTS: u16 = 429;

/// The statuses with which a busy server or a proxy asks for another attempt.
pub(super) const HTTP_TEMPORARY: [u16; 4] = [HTTP_TOO_MANY_REQUESTS, 502, 503, 504];

/// Converts an error response to a `ClientError`. Includes the server's message and retry delay, if
/// present.
pub(super) fn parse_error_response(
    status: u16,
    retry_after_s: Option<u32>,
    body: &[u8],
) -> ClientError {
    let mut failure = decode_failure(body);
    let retry_hint = retry_after_s.map(|seconds| format!("try again in {seconds} s"));
    if failure.message.is_empty() {
        return http_error(status, retry_hint.as_deref(), body);
    }

    let explanation =
        if needs_explanation(status, &failure) { decode_explanation(body) } else { None };
    if let Some(reason) = explanation.or(retry_hint) {
        failure.message = append_reason(&failure.message, &reason);
    }
    to_client_error(failure)
}

/// Decodes the error of a stream or of a single call. Its message is empty if the body is neither.
fn decode_failure(body: &[u8]) -> Failure {
    match rpc::decode::<StreamMessage<Failure>>(body) {
        Ok(StreamMessage { error: Some(failure), .. }) => failure,
        _ => rpc::decode(body).unwrap_or_default(),
    }
}

/// Builds the error for a response that is not an API error.
fn http_error(status: u16, retry_hint: Option<&str>, body: &[u8]) -> ClientError {
    let quoted_bytes = body.len().min(QUOTED_BYTES_MAX);
    let text = String::from_utf8_lossy(&body[..quoted_bytes]);

    let message = match retry_hint {
        Some(hint) => format!("{HTTP_STATUS_PREFIX}{status} ({hint}): {}", text.trim()),
        None => format!("{HTTP_STATUS_PREFIX}{status}: {}", text.trim()),
    };
    let is_temporary = HTTP_TEMPORARY.contains(&status);
    let code = if is_temporary { ClientError::UNAVAILABLE } else { ClientError::UNKNOWN };
    ClientError::Refused { code, message }
}

/// Only the server knows how to fix missing permissions or too many wrong passwords, so these
/// errors include its explanation. Explanations of other errors are requested on demand.
fn needs_explanation(status: u16, failure: &Failure) -> bool {
    let lacks_login =
        ErrorKind::of_message(&failure.message) == ErrorKind::Auth(AuthError::UserNameEmpty);
    lacks_login || matches!(status, HTTP_UNAUTHORIZED | HTTP_FORBIDDEN | HTTP_TOO_MANY_REQUESTS)
}

fn decode_explanation(body: &[u8]) -> Option<String> {
    let response: serde_json::Value = serde_json::from_slice(body).ok()?;
    let in_call_error = response["explanation"].as_str();
    let in_stream_error = response["error"]["explanation"].as_str();
    in_call_error.or(in_stream_error).map(str::to_owned)
}

pub(super) fn to_client_error(failure: Failure) -> ClientError {
    ClientError::Refused { code: failure.code.unsigned_abs(), message: failure.message }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(status: u16, retry_after_s: Option<u32>, body: &str) -> String {
        parse_error_response(status, retry_after_s, body.as_bytes()).to_string()
    }

    #[test]
    fn mentions_the_retry_delay_once() {
        let text = "etcdserver: too many requests";
        let explanation = "too many wrong passwords from 10.0.0.7: try again in 12 s";
        let fields = format!(r#""error":"{text}","code":8,"message":"{text}""#);
        let unexplained = format!("{{{fields}}}");
        let explained = format!(r#"{{{fields},"explanation":"{explanation}"}}"#);

        assert_eq!(message(429, Some(12), &explained), format!("{text}: {explanation}"));
        assert_eq!(message(429, Some(12), &unexplained), format!("{text}: try again in 12 s"));
        assert_eq!(message(429, None, &unexplained), text);
    }

    #[test]
    fn quotes_a_body_that_is_not_an_api_error() {
        assert_eq!(
            message(503, Some(3), "down for a moment\n"),
            "the server answered 503 (try again in 3 s): down for a moment"
        );
    }
}
