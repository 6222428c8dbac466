//! Decides whether a request that was sent and failed may be repeated at another endpoint.

use super::{ClientError, ErrorKind};
use crate::rpc::Kind;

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
