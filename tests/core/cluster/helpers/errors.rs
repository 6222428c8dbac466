//! etcd's errors. Clients match their messages, so the messages are part of the protocol.

/// An error as the HTTP API reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ApiError<'a> {
    pub(crate) http_status: u16,
    pub(crate) grpc_code: i64,
    pub(crate) message: &'a str,
}

pub(crate) const INVALID_MEMBER_URLS: ApiError<'_> = ApiError {
    http_status: 400,
    grpc_code: 3,
    message: "etcdserver: given member URLs are invalid",
};
pub(crate) const DEADLINE_EXCEEDED: ApiError<'_> =
    ApiError { http_status: 504, grpc_code: 4, message: "context deadline exceeded" };
pub(crate) const MEMBER_NOT_FOUND: ApiError<'_> =
    ApiError { http_status: 404, grpc_code: 5, message: "etcdserver: member not found" };
pub(crate) const NO_SPACE: ApiError<'_> = ApiError {
    http_status: 429,
    grpc_code: 8,
    message: "etcdserver: mvcc: database space exceeded",
};
pub(crate) const CORRUPT: ApiError<'_> =
    ApiError { http_status: 500, grpc_code: 15, message: "etcdserver: corrupt cluster" };

pub(crate) const BAD_TRANSFEREE: ApiError<'_> =
    failed_precondition("etcdserver: bad leader transferee");
pub(crate) const LEARNER_NOT_READY: ApiError<'_> = failed_precondition(
    "etcdserver: can only promote a learner member which is in sync with leader",
);
pub(crate) const NOT_A_LEARNER: ApiError<'_> =
    failed_precondition("etcdserver: can only promote a learner member");
pub(crate) const NOT_LEADER: ApiError<'_> = failed_precondition("etcdserver: not leader");
pub(crate) const PEER_URL_EXISTS: ApiError<'_> =
    failed_precondition("etcdserver: Peer URLs already exists");
pub(crate) const TOO_MANY_LEARNERS: ApiError<'_> =
    failed_precondition("etcdserver: too many learner members in cluster");

pub(crate) const NO_LEADER: ApiError<'_> = unavailable("etcdserver: no leader");
pub(crate) const TIMED_OUT: ApiError<'_> = unavailable("etcdserver: request timed out");
pub(crate) const UNHEALTHY: ApiError<'_> = unavailable("etcdserver: unhealthy cluster");
pub(crate) const UNSUPPORTED_FOR_LEARNER: ApiError<'_> =
    unavailable("etcdserver: rpc not supported for learner");

const fn failed_precondition(message: &str) -> ApiError<'_> {
    ApiError { http_status: 400, grpc_code: 9, message }
}

const fn unavailable(message: &str) -> ApiError<'_> {
    ApiError { http_status: 503, grpc_code: 14, message }
}
