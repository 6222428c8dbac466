//! The client side of `--trace`: asks the server for the timeline of each KV call. Older servers
//! ignore the header.

use std::time::Duration;

use super::ClientError;
use super::connection::Connection;
use super::error::Result;

/// The header that requests a timeline, and that carries it in the response.
pub const TRACE_HEADER: &str = "Solder-Trace";

/// A client that disconnects at its timeout gets no timeline. So the server enforces the timeout of
/// a traced call, and the client waits this much longer for the server's error.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// Formats a `Grpc-Timeout` that is no shorter than `timeout`. gRPC allows eight digits, which is
/// over a day.
pub(super) fn server_timeout(timeout: Duration) -> String {
    format!("{}m", (timeout.as_millis() + 1).min(99_999_999))
}

/// Describes one attempt of a traced call, with the server's timeline or the reason why there is
/// none.
pub(super) fn describe(
    path: &str,
    via: &mut Connection,
    took: Duration,
    result: &Result<Vec<u8>>,
) -> String {
    let lines = via.trace.take().and_then(|json| serde_json::from_str::<Vec<String>>(&json).ok());
    let missing = match result {
        Ok(_) => "this server cannot trace. It runs etcd or an older version of Solder",
        Err(ClientError::Refused { .. }) => {
            "this server cannot trace, or it rejected the credential"
        }
        Err(_) => "the server did not respond",
    };
    let timeline = lines.map_or(format!("No timeline: {missing}"), |lines| lines.join("\n"));
    format!("{path} at {} took {:.2} ms\n{timeline}", via.endpoint, took.as_secs_f64() * 1e3)
}
