//! The request headers that make the server end a request while the client is still waiting.
//! `Grpc-Timeout` sets a deadline. `Grpc-Metadata-hasleader` ends a stream when there is no leader.

use std::pin::Pin;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::{or, pending};
use solder_base::types::Error;
use solder_http::Requester;

use super::errors::{ApiError, ApiResult};
use super::text::bad_request;
use crate::Api;

/// The deadline and the leader requirement from a request's headers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Deadline {
    /// The client would rather try another member than use one without a leader.
    pub(crate) requires_leader: bool,
    expires_at: Option<Instant>,
}

impl Deadline {
    pub(crate) fn from_headers(requester: &Requester<'_>) -> ApiResult<Deadline> {
        let timeout = requested_timeout(requester)?;
        // etcd clients send this metadata to require a leader.
        let requires_leader = requester.header("grpc-metadata-hasleader") == Some(b"true");
        // A timeout that overflows the clock counts as no timeout.
        let expires_at = timeout.and_then(|time| Instant::now().checked_add(time));

        Ok(Deadline { requires_leader, expires_at })
    }

    /// Returns whether the request has a timeout.
    pub(crate) fn has_timeout(self) -> bool {
        self.expires_at.is_some()
    }

    /// Returns whether the client's timeout has expired.
    #[cfg(feature = "grpc")]
    pub(crate) fn has_passed(self) -> bool {
        self.expires_at.is_some_and(|expires_at| Instant::now() >= expires_at)
    }

    /// Returns after the client's timeout.
    pub(crate) async fn timeout(self) -> ApiError {
        match self.expires_at {
            Some(expires_at) => {
                Timer::at(expires_at).await;
            }
            None => pending().await,
        }

        ApiError::deadline_exceeded()
    }

    /// Returns a future that completes when a stream or a waiting call has to end. Returns `None`
    /// if the request has neither header, so that it needs no allocation.
    pub(crate) fn expiry(self, api: &Api) -> Option<Pin<Box<dyn Future<Output = ApiError> + '_>>> {
        if !self.requires_leader && !self.has_timeout() {
            return None;
        }

        let leader_lost = async move {
            if self.requires_leader {
                api.member.health().wait_leader_lost().await
            } else {
                pending().await
            }
            ApiError::from(Error::NoLeader)
        };
        Some(Box::pin(or(leader_lost, self.timeout())))
    }
}

/// Reads the `Grpc-Timeout` header. An empty header and a timeout of zero both mean no timeout.
fn requested_timeout(requester: &Requester<'_>) -> ApiResult<Option<Duration>> {
    let header = requester.header("grpc-timeout").unwrap_or_default();
    if header.is_empty() {
        return Ok(None);
    }

    match parse_timeout(header) {
        Some(timeout) if timeout.is_zero() => Ok(None),
        Some(timeout) => Ok(Some(timeout)),
        None => {
            let text = String::from_utf8_lossy(header);
            Err(bad_request(format!("invalid grpc-timeout: {text}")))
        }
    }
}

/// Parses a gRPC timeout, which is a number and a unit: `5S`, `100m`.
fn parse_timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    let unit_ns: u64 = match unit {
        b'H' => 3_600_000_000_000,
        b'M' => 60_000_000_000,
        b'S' => 1_000_000_000,
        b'm' => 1_000_000,
        b'u' => 1000,
        b'n' => 1,
        _ => return None,
    };

    let number: i64 = str::from_utf8(digits).ok()?.parse().ok()?;
    let timeout_ns = match u64::try_from(number) {
        Ok(number) => number.saturating_mul(unit_ns),
        // A negative timeout has already expired. Zero would mean no timeout.
        Err(_) => 1,
    };
    Some(Duration::from_nanos(timeout_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_number_and_a_unit() {
        let cases = [
            ("5S", 5000),
            ("100m", 100),
            ("2M", 120_000),
            ("1H", 3_600_000),
            ("7000u", 7),
            ("0m", 0),
        ];

        for (text, ms) in cases {
            assert_eq!(parse_timeout(text.as_bytes()), Some(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn clamps_huge_and_negative_timeouts() {
        let huge = parse_timeout(b"99999999999999H").unwrap();

        assert!(huge > Duration::from_secs(1 << 30));
        assert_eq!(parse_timeout(b"-5S"), Some(Duration::from_nanos(1)));
    }

    #[test]
    fn rejects_malformed_timeouts() {
        for bad in ["", "S", "5", "5s", "5 S", "1.5S", "99999999999999999999S"] {
            assert_eq!(parse_timeout(bad.as_bytes()), None, "{bad}");
        }
    }
}
