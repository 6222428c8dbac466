//! The client side of `--trace`: asks the server for the timeline of each KV call.
//!
//! A *timeline* lists the steps that the server took for a request. It arrives in a response
//! header, as a JSON array of lines. etcd ignores the request for it.

use std::time::Duration;

use super::connection::Connection;
use super::{ClientError, Fault};

/// The header that requests a timeline, and that carries it in the response.
pub const TRACE_HEADER: &str = "Solder-Trace";

/// A client that disconnects at its timeout gets no timeline. So the server enforces the timeout of
/// a traced call, and the client waits this much longer for the server's error.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// gRPC allows eight digits in a timeout, which is over a day.
const GRPC_TIMEOUT_MS_MAX: u128 = 99_999_999;

/// Formats a `Grpc-Timeout` that is no shorter than `timeout`.
pub(super) fn server_timeout(timeout: Duration) -> String {
    let timeout_ms = (timeout.as_millis() + 1).min(GRPC_TIMEOUT_MS_MAX);
    format!("{timeout_ms}m")
}

/// Describes one attempt of a traced call, with the server's timeline or the reason why there is
/// none.
pub(super) fn describe(
    path: &str,
    connection: &mut Connection,
    elapsed: Duration,
    result: &Result<Vec<u8>, Fault>,
) -> String {
    let timeline = match take_timeline(connection) {
        Some(lines) => lines.join("\n"),
        None => format!("No timeline: {}", missing_timeline_reason(result)),
    };

    let elapsed_ms = elapsed.as_secs_f64() * 1e3;
    format!("{path} at {} took {elapsed_ms:.2} ms\n{timeline}", connection.endpoint)
}

fn take_timeline(connection: &mut Connection) -> Option<Vec<String>> {
    let json = connection.trace.take()?;
    serde_json::from_str(&json).ok()
}

fn missing_timeline_reason(result: &Result<Vec<u8>, Fault>) -> &'static str {
    match result.as_ref().map_err(|fault| &fault.error) {
        Ok(_) => "this server cannot trace. It may run etcd",
        Err(ClientError::Refused { .. }) => {
            "this server cannot trace, or it rejected the credential"
        }
        Err(_) => "the server did not respond",
    }
}
