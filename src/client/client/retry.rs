//! Decides whether a request that was sent and failed may be repeated.

use std::time::Duration;

use async_io::Timer;

use super::error::Result;
use super::{Client, ErrorClass, ErrorKind, Fault};
use crate::rpc::{Call, Kind};

/// The delay before trying another endpoint.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// No attempt starts in the last tenth of a call's time. It would probably be cut short, and a
/// write would then have an unknown outcome.
const LAST_ATTEMPT_DIVISOR: u32 = 10;

impl Client {
    /// Like `call`, but waits for a short outage to end.
    pub(super) async fn call_retrying<C: Call>(&self, request: &C) -> Result<C::Response> {
        let attempt = |client: Client| async move { client.send_message(C::TARGET, request).await };
        self.retrying(C::TARGET.kind, attempt).await.map_err(|fault| fault.error)
    }

    /// Repeats `attempt` until the client's timeout has passed. `attempt` gets a client with that
    /// deadline. A write is repeated only if it cannot have taken effect.
    pub(super) async fn retrying<T, E: Into<Fault>, F: Future<Output = Result<T, E>>>(
        &self,
        kind: Kind,
        mut attempt: impl FnMut(Client) -> F,
    ) -> Result<T, Fault> {
        let mut client = self.ending_in(self.timeout);
        client.mode.allows_slow_link = true;

        loop {
            let failovers = self.failover_count();
            let fault = match attempt(client.clone()).await.map_err(Into::into) {
                Err(fault) if fault.is_temporary() => fault,
                result => return result,
            };
            // Even without a retry, the next call must not go to a member that has stopped.
            self.fail_over(failovers);

            let had_no_effect = kind == Kind::Read || fault.class == ErrorClass::Unavailable;
            let has_time = client.time_left() > RETRY_DELAY + self.timeout / LAST_ATTEMPT_DIVISOR;
            if !had_no_effect || !has_time {
                return Err(fault);
            }
            Timer::after(RETRY_DELAY).await;
        }
    }
}

/// The errors after which a request is repeated at the next endpoint. A request that may have taken
/// effect never is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RetryPolicy {
    Never,
    /// For a call of the v3 API: after a rejection for lack of space, since other boards may have
    /// space. A read is also repeated after a transient error.
    Call(Kind),
    /// For a request without side effects: after any transient error.
    IfTransient,
    /// For a request with side effects: only if the server could not serve it.
    IfUnavailable,
}

impl RetryPolicy {
    pub(super) fn allows(self, fault: &Fault) -> bool {
        match self {
            RetryPolicy::Never => false,
            RetryPolicy::Call(kind) => {
                let is_full = fault.error.kind() == ErrorKind::NoSpace;
                is_full || (kind == Kind::Read && fault.error.is_transient())
            }
            RetryPolicy::IfTransient => fault.error.is_transient(),
            RetryPolicy::IfUnavailable => fault.class == ErrorClass::Unavailable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::response::parse_error_response;
    use crate::client::{ClientError, Error};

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
            unavailable("etcdserver: leader changed"),
            unavailable("a message of a later version"),
            parse_error_response(502, None, b"<h1>Bad Gateway</h1>"),
            parse_error_response(503, None, b"upstream reset"),
            ClientError::DeadlineExceeded,
            ClientError::Broken { endpoint: "a:1".into(), what: "closed".into(), unknown: true },
        ] {
            let fault = Fault::from(error.clone());
            assert!(!RetryPolicy::IfUnavailable.allows(&fault), "{error}");
            assert!(!RetryPolicy::Call(Kind::Write).allows(&fault), "{error}");
            assert!(RetryPolicy::Call(Kind::Read).allows(&fault), "{error}");

            let error = Error::from(error);
            assert!(error.may_have_applied() && error.is_transient(), "{error}");
        }
    }

    #[test]
    fn repeats_a_rejected_write() {
        for error in [
            unavailable("etcdserver: no leader"),
            parse_error_response(503, None, b"too many connections\n"),
            parse_error_response(429, Some(1), b"slow down"),
        ] {
            assert!(RetryPolicy::IfUnavailable.allows(&error.clone().into()), "{error}");
            assert!(!Error::from(error).may_have_applied());
        }

        let full = Fault::from(ClientError::Refused {
            code: ClientError::RESOURCE_EXHAUSTED,
            message: "etcdserver: mvcc: database space exceeded".into(),
        });
        assert!(RetryPolicy::Call(Kind::Write).allows(&full));
        assert!(!RetryPolicy::Never.allows(&full));
    }
}
