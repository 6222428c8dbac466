//! Reason phrases for HTTP status codes.

use http::StatusCode;

/// The reason phrase of each status that this server sends (RFC 9110 section 15; 499 is nginx's, which gRPC gateways use for a cancelled call).
pub(super) fn reason(status: u16) -> &'static str {
    match status {
        // The `http` crate still has the phrase of RFC 7231.
        413 => "Content Too Large",
        499 => "Client Closed Request",
        _ => StatusCode::from_u16(status).ok().and_then(|code| code.canonical_reason()).unwrap_or("Unknown"),
    }
}
