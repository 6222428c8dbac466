//! Constructors for the API errors that always have the same message.
//!
//! Messages that start with `etcdserver:`, `mutex:` or `election:` follow etcd, whose clients match
//! on the text.

use solder_client::internal::ErrorClass;

use super::errors::{ApiError, Code};

impl ApiError {
    pub(crate) fn method_not_allowed() -> ApiError {
        ApiError::new(Code::Unimplemented, "Method Not Allowed")
    }

    pub(crate) fn not_found() -> ApiError {
        ApiError::new(Code::NotFound, "Not Found")
    }

    pub(crate) fn unimplemented() -> ApiError {
        ApiError::new(Code::Unimplemented, "not implemented by this version of solder")
    }

    pub(crate) fn wrong_ca() -> ApiError {
        ApiError::new(
            Code::PermissionDenied,
            "nothing was saved, because the key in that data directory does not belong to a \
             member of the cluster being saved. Give a member's data directory with \
             --with-authority=DIR",
        )
    }

    pub(crate) fn no_ca_key() -> ApiError {
        ApiError::new(
            Code::FailedPrecondition,
            "this member has no CA key, so it cannot save the cluster's invitations. Choose a \
             voter with --endpoints",
        )
    }

    pub(crate) fn bad_member_urls() -> ApiError {
        ApiError::new(Code::InvalidArgument, "etcdserver: given member URLs are invalid")
    }

    pub(crate) fn no_settings() -> ApiError {
        ApiError::new(
            Code::InvalidArgument,
            "no setting to change. Give heartbeatInterval, electionTimeout (in milliseconds), \
             voters, replaceAfter (in seconds), maxLearners or size",
        )
    }

    pub(crate) fn bad_sort_option() -> ApiError {
        ApiError::new(Code::InvalidArgument, "etcdserver: invalid sort option")
    }

    pub(crate) fn malformed_body() -> ApiError {
        ApiError::new(Code::InvalidArgument, "the chunked request body is malformed")
    }

    /// The memory budget for request bodies is exhausted.
    pub(crate) fn busy() -> ApiError {
        ApiError::new(Code::Unavailable, "too many requests have large bodies: try again later")
            .with_class(ErrorClass::Unavailable)
    }

    pub fn bad_escape() -> ApiError {
        ApiError::new(
            Code::InvalidArgument,
            "the path contains a % that is not followed by two hex digits",
        )
    }

    pub fn bad_revision() -> ApiError {
        ApiError::new(Code::InvalidArgument, "rev must be a revision number")
    }

    pub(crate) fn bad_etag() -> ApiError {
        ApiError::new(
            Code::InvalidArgument,
            "If-Match accepts only `*` or entity tags such as \"7\", and If-None-Match only `*`. \
             Do not send both headers",
        )
    }

    /// The caller's key was deleted while the caller waited for a lock.
    pub(crate) fn session_expired() -> ApiError {
        ApiError::new(Code::Unknown, "mutex: session is expired")
    }

    /// The caller is not the leader of an election. This is unrelated to the Raft leader.
    pub(crate) fn not_leader() -> ApiError {
        ApiError::new(Code::Unknown, "election: not leader")
    }

    /// An election has no candidates.
    pub(crate) fn no_leader() -> ApiError {
        ApiError::new(Code::Unknown, "election: no leader")
    }

    /// An election request does not name the leader's key.
    pub(crate) fn missing_leader() -> ApiError {
        ApiError::new(Code::Unknown, "\"leader\" field must be provided")
    }

    pub(crate) fn too_many_waiters() -> ApiError {
        ApiError::new(
            Code::Unavailable,
            "too many lock and election calls are waiting on this board. Try another board",
        )
    }

    pub fn stopped() -> ApiError {
        ApiError::new(Code::Unavailable, "etcdserver: server stopped")
    }

    pub(crate) fn bad_cluster_size() -> ApiError {
        ApiError::new(Code::InvalidArgument, "size must be a whole number from 1 to 9")
    }

    pub(crate) fn remote_token_denied() -> ApiError {
        ApiError::new(
            Code::PermissionDenied,
            "only local clients can create discovery tokens. Use a loopback address, or start the \
             board with --discovery-public",
        )
    }

    pub(crate) fn cross_site_token() -> ApiError {
        ApiError::new(
            Code::PermissionDenied,
            "web pages from other sites cannot create discovery tokens",
        )
    }

    pub(crate) fn too_many_logins() -> ApiError {
        ApiError::new(
            Code::ResourceExhausted,
            "etcdserver: too many requests: this board checks one password at a time: try again \
             later",
        )
        .with_class(ErrorClass::Unavailable)
    }

    pub(crate) fn tokens_busy() -> ApiError {
        ApiError::new(
            Code::Unavailable,
            "too many discovery tokens are being created. Try again later",
        )
    }
}
