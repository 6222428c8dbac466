//! Decides whether a request that was sent and failed may be repeated at another endpoint.

use std::time::{Duration, Instant};

use async_io::Timer;

use super::error::Result;
use super::{Client, ClientError, ErrorKind};
use crate::rpc::{Call, Kind};

/// The delay before trying another endpoint.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long `Client::retrying` starts new attempts. An election or a restart takes less.
const OUTAGE_MAX: Duration = Duration::from_secs(10);

impl Client {
    /// Like `call`, but waits for a short outage to end.
    pub(super) async fn call_retrying<C: Call>(&self, request: &C) -> Result<C::Response> {
        self.retrying(C::TARGET.kind, || self.call(request)).await
    }

    /// Repeats `attempt` during a short outage. A write is repeated only if it cannot have taken
    /// effect.
    pub(super) async fn retrying<T, F: Future<Output = Result<T>>>(
        &self,
        kind: Kind,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T> {
        let started = Instant::now();
        loop {
            let failovers = self.failover_count();
            let error = match attempt().await {
                Err(error) if error.is_temporary() => error,
                result => return result,
            };
            // Even without a retry, the next call must not go to a member that has stopped.
            self.fail_over(failovers);

            let had_no_effect = kind == Kind::Read
                || matches!(error, ClientError::Unreachable(_))
                || error.kind() == ErrorKind::NoLeader;
            if !had_no_effect || started.elapsed() >= OUTAGE_MAX {
                return Err(error);
            }
            Timer::after(RETRY_DELAY).await;
        }
    }
}

/// The errors after which a request is repeated. A request that may have taken effect never is.
#[derive(Clone, Copy, Debug)]
pub(super) enum RetryPolicy {
    Never,
    /// For a call of the v3 API: after a rejection for lack of space, since other boards may have
    /// space. A read is also repeated after a transient error.
    Call(Kind),
    /// For a request without side effects: after any transient error.
    IfTransient,
    /// For a request with side effects, such as a device command: only if the server rejected it
    /// as unavailable.
    IfRejected,
}

impl RetryPolicy {
    pub(super) fn allows(self, error: &ClientError) -> bool {
        match self {
            RetryPolicy::Never => false,
            RetryPolicy::Call(kind) => {
                error.kind() == ErrorKind::NoSpace || (kind == Kind::Read && error.is_transient())
            }
            RetryPolicy::IfTransient => error.is_transient(),
            RetryPolicy::IfRejected => {
                let is_unavailable =
                    matches!(error, ClientError::Refused { code: ClientError::UNAVAILABLE, .. });
                // A timeout has the same code, but the request may have taken effect.
                let is_timeout =
                    matches!(error.kind(), ErrorKind::Timeout | ErrorKind::TransferTimeout);
                is_unavailable && !is_timeout
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unavailable(message: &str) -> ClientError {
        ClientError::Refused { code: ClientError::UNAVAILABLE, message: message.into() }
    }

    #[test]
    fn never_repeats_a_write_whose_outcome_is_unknown() {
        for error in [
            unavailable("etcdserver: request timed out"),
            unavailable("etcdserver: request timed out: etcdserver: no leader"),
            unavailable("etcdserver: request timed out, possibly due to connection lost"),
            unavailable("etcdserver: request timed out, leader transfer took too long"),
            ClientError::DeadlineExceeded,
            ClientError::Broken { endpoint: "a:1".into(), what: "closed".into(), unknown: true },
        ] {
            assert!(!RetryPolicy::IfRejected.allows(&error), "{error}");
            assert!(!RetryPolicy::Call(Kind::Write).allows(&error), "{error}");
            assert!(RetryPolicy::Call(Kind::Read).allows(&error), "{error}");
        }
    }

    #[test]
    fn repeats_a_rejected_write() {
        assert!(RetryPolicy::IfRejected.allows(&unavailable("etcdserver: no leader")));

        let full = ClientError::Refused {
            code: ClientError::RESOURCE_EXHAUSTED,
            message: "etcdserver: mvcc: database space exceeded".into(),
        };
        assert!(RetryPolicy::Call(Kind::Write).allows(&full));
        assert!(!RetryPolicy::Never.allows(&full));
    }
}
