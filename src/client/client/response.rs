//! Converts error responses to `ClientError`.

use solder_base::types::{AuthError, append_reason};

use super::error_kind::HTTP_STATUS_PREFIX;
use super::{ClientError, ErrorKind};
use crate::rpc::{self, Failure};

/// Converts an error response to a `ClientError`. Includes the server's message and retry delay, if
/// present.
pub(super) fn parse_error_response(
    status: u16,
    retry_after_s: Option<u32>,
    body: &[u8],
) -> ClientError {
    let mut failure = match rpc::decode::<rpc::StreamMessage<Failure>>(body) {
        Ok(rpc::StreamMessage { error: Some(failure), .. }) => failure,
        _ => rpc::decode(body).unwrap_or_default(),
    };

    let wait = retry_after_s.map(|seconds| format!("try again in {seconds} s"));
    if failure.message.is_empty() {
        let text = String::from_utf8_lossy(&body[..body.len().min(1000)]);
        let wait = wait.map(|wait| format!(" ({wait})")).unwrap_or_default();
        let message = format!("{HTTP_STATUS_PREFIX}{status}{wait}: {}", text.trim());
        return ClientError::Refused { code: ClientError::UNKNOWN, message };
    }

    // Only the server knows how to fix missing permissions or too many wrong passwords, so use its
    // explanation. Explanations of other errors are requested on demand.
    let lacks_login =
        ErrorKind::of_message(&failure.message) == ErrorKind::Auth(AuthError::UserNameEmpty);
    let hint =
        if lacks_login || matches!(status, 401 | 403 | 429) { explanation(body) } else { None };
    if let Some(why) = hint.or(wait) {
        failure.message = append_reason(&failure.message, &why);
    }
    to_client_error(failure)
}

fn explanation(body: &[u8]) -> Option<String> {
    let response: serde_json::Value = serde_json::from_slice(body).ok()?;
    let why = response["explanation"].as_str().or(response["error"]["explanation"].as_str());
    why.map(str::to_owned)
}

pub(super) fn to_client_error(failure: Failure) -> ClientError {
    ClientError::Refused { code: failure.code.unsigned_abs(), message: failure.message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_to_wait_is_told_once() {
        let hint = |status, wait, body: &str| {
            parse_error_response(status, wait, body.as_bytes()).to_string()
        };
        let text = "etcdserver: too many requests";
        let json =
            |more: &str| format!(r#"{{"error":"{text}","code":8,"message":"{text}"{more}}}"#);
        let why = "too many wrong passwords from 10.0.0.7: try again in 12 s";
        let explained = json(&format!(r#","explanation":"{why}""#));
        assert_eq!(hint(429, Some(12), &explained), format!("{text}: {why}"));
        assert_eq!(hint(429, Some(12), &json("")), format!("{text}: try again in 12 s"));
        assert_eq!(hint(429, None, &json("")), text);
        assert_eq!(
            hint(503, Some(3), "down for a moment\n"),
            "the server answered 503 (try again in 3 s): down for a moment"
        );
    }
}
