//! API errors. This file maps each error to its gRPC code, its HTTP status and etcd's message.

use std::borrow::Cow;
use std::fmt::Display;
use std::mem;
use std::time::Duration;

use solder_auth::AccessError;
use solder_base::types::{AuthError, Error, UNKNOWN_OUTCOME, append_reason, limits};
use solder_client::internal::ErrorClass;
use solder_client::rpc::{self, ParseError};
use solder_http::{BodyError, Closed};
use solder_join::InviteError;
use solder_join::certificates::RenewalError;

const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// HTTP status codes.
pub mod status {
    pub const OK: u16 = 200;
    pub const ACCEPTED: u16 = 202;
    pub const CREATED: u16 = 201;
    pub const MOVED_PERMANENTLY: u16 = 301;
    pub const NOT_MODIFIED: u16 = 304;
    pub const BAD_REQUEST: u16 = 400;
    pub const UNAUTHORIZED: u16 = 401;
    pub const FORBIDDEN: u16 = 403;
    pub const NOT_FOUND: u16 = 404;
    pub const METHOD_NOT_ALLOWED: u16 = 405;
    pub const PRECONDITION_FAILED: u16 = 412;
    pub const UNSUPPORTED_MEDIA_TYPE: u16 = 415;
    pub(super) const TOO_MANY_REQUESTS: u16 = 429;
    pub(super) const CLIENT_CLOSED_REQUEST: u16 = 499;
    pub(super) const INTERNAL_SERVER_ERROR: u16 = 500;
    pub(super) const NOT_IMPLEMENTED: u16 = 501;
    pub const UNAVAILABLE: u16 = 503;
    pub(super) const GATEWAY_TIMEOUT: u16 = 504;
}

/// gRPC's codes. They display as in the label `grpc_code` of etcd's metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum Code {
    #[display("OK")]
    Ok = 0,
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl Code {
    pub(crate) const ALL: [Code; 15] = [
        Code::Ok,
        Code::Canceled,
        Code::Unknown,
        Code::InvalidArgument,
        Code::DeadlineExceeded,
        Code::NotFound,
        Code::PermissionDenied,
        Code::ResourceExhausted,
        Code::FailedPrecondition,
        Code::OutOfRange,
        Code::Unimplemented,
        Code::Internal,
        Code::Unavailable,
        Code::DataLoss,
        Code::Unauthenticated,
    ];

    /// Returns the HTTP status, as grpc-gateway's `HTTPStatusFromCode` does.
    pub fn status(self) -> u16 {
        match self {
            Code::Ok => status::OK,
            Code::Canceled => status::CLIENT_CLOSED_REQUEST,
            Code::Unknown | Code::Internal | Code::DataLoss => status::INTERNAL_SERVER_ERROR,
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
                status::BAD_REQUEST
            }
            Code::DeadlineExceeded => status::GATEWAY_TIMEOUT,
            Code::NotFound => status::NOT_FOUND,
            Code::PermissionDenied => status::FORBIDDEN,
            Code::ResourceExhausted => status::TOO_MANY_REQUESTS,
            Code::Unimplemented => status::NOT_IMPLEMENTED,
            Code::Unavailable => status::UNAVAILABLE,
            Code::Unauthenticated => status::UNAUTHORIZED,
        }
    }
}

/// An API error: the reason why a request was rejected or failed.
///
/// It is boxed, because every future that holds a result would otherwise grow by its size.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Deref, derive_more::DerefMut)]
#[deref(forward)]
#[deref_mut(forward)]
pub struct ApiError(Box<Details>);

/// The fields of an [`ApiError`], which dereferences to this type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Details {
    pub(crate) code: Code,
    /// etcd's message, if etcd has one for this error. Clients match on it.
    pub(crate) message: Cow<'static, str>,
    /// The cause and the fix, for people. It is sent in a separate field, which etcd clients
    /// ignore.
    pub(crate) explanation: Option<String>,
    /// The time after which the same request may succeed, where it is known.
    pub(crate) retry_after_s: Option<u64>,
    /// The member error that this was converted from, if any.
    pub(crate) cause: Option<Error>,
    /// Overrides what `ApiError::class` derives from the code and the cause.
    class: Option<ErrorClass>,
    /// The explanation has yet to say that the request's write may still take effect.
    is_unconfirmed_write: bool,
}

impl ApiError {
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> ApiError {
        ApiError(Box::new(Details {
            code,
            message: message.into(),
            explanation: None,
            retry_after_s: None,
            cause: None,
            class: None,
            is_unconfirmed_write: false,
        }))
    }

    pub(crate) fn with_code(mut self, code: Code) -> ApiError {
        self.code = code;
        self
    }

    pub fn with_class(mut self, class: ErrorClass) -> ApiError {
        self.class = Some(class);
        self
    }

    /// Marks the error of a write that may have been proposed.
    pub(crate) fn of_unconfirmed_write(mut self) -> ApiError {
        self.is_unconfirmed_write = true;
        self.with_class(ErrorClass::Unconfirmed)
    }

    /// Ends the explanation of an unconfirmed write with a warning.
    pub(crate) fn explain_outcome(mut self) -> ApiError {
        if !mem::take(&mut self.is_unconfirmed_write) {
            return self;
        }

        let cause = self.explanation.as_deref().unwrap_or("the cluster has not confirmed it");
        let explanation = format!("{cause}. {UNKNOWN_OUTCOME}");
        self.because(explanation)
    }

    /// What has become of the request. In doubt, it may have taken effect.
    pub fn class(&self) -> ErrorClass {
        let is_indefinite = matches!(
            self.code,
            Code::Canceled
                | Code::Unknown
                | Code::DeadlineExceeded
                | Code::Internal
                | Code::Unavailable
        );

        match (self.class, &self.cause) {
            (Some(class), _) => class,
            (
                None,
                Some(
                    Error::NoLeader
                    | Error::NotReady
                    | Error::IsLearner
                    | Error::StillForming { .. }
                    | Error::TooManyRequests,
                ),
            ) => ErrorClass::Unavailable,
            _ if is_indefinite => ErrorClass::Unconfirmed,
            _ => ErrorClass::Rejected,
        }
    }

    pub(crate) fn with_explanation(mut self, explanation: Option<String>) -> ApiError {
        self.explanation = explanation;
        self
    }

    pub(crate) fn with_retry_after(mut self, seconds: u64) -> ApiError {
        self.retry_after_s = Some(seconds);
        self
    }

    /// The limit on the number of discovery tokens is reached.
    pub(crate) fn too_many_tokens(limit: u64) -> ApiError {
        let days = limits::DISCOVERY_TTL_S / SECONDS_PER_DAY;
        let message = format!(
            "the limit of {limit} discovery tokens is reached. Tokens normally expire after {days} days"
        );
        ApiError::new(Code::Unavailable, message)
    }

    /// A remote client has reached its rate limit for discovery tokens. It may create the next
    /// token after `wait`.
    pub(crate) fn token_rate_limited(wait: Duration) -> ApiError {
        // Round up, so that the client does not retry too early.
        let seconds = (wait + Duration::from_millis(999)).as_secs();
        let minutes = seconds.div_ceil(60);

        let limit = limits::DISCOVERY_BURST_MAX;
        let message = format!(
            "this address has created {limit} discovery tokens. Try again in {minutes} minutes"
        );
        ApiError::new(Code::ResourceExhausted, message).with_retry_after(seconds)
    }

    /// A request that is larger than etcd's gRPC server would accept, counted without base64.
    pub(crate) fn too_large(bytes: usize, bytes_max: usize) -> ApiError {
        let message = format!("grpc: received message larger than max ({bytes} vs. {bytes_max})");
        ApiError::new(Code::ResourceExhausted, message)
    }

    pub(crate) fn unknown_parameter(name: &str, allowed: &[&str]) -> ApiError {
        let allowed = if allowed.is_empty() { "none".to_owned() } else { allowed.join(", ") };
        let message = format!("unknown parameter {name:?}. Allowed parameters: {allowed}");
        ApiError::new(Code::InvalidArgument, message)
    }

    pub(crate) fn bad_boolean(name: &str, value: &str) -> ApiError {
        let message = format!("{name} must be true or false, not {value:?}");
        ApiError::new(Code::InvalidArgument, message)
    }

    /// Adds an explanation for people: the cause and the fix.
    pub fn because(self, reason: impl Into<String>) -> ApiError {
        self.with_explanation(Some(reason.into()))
    }

    /// Removes the explanation. In etcd, the errors of streams have no extra fields.
    pub(crate) fn without_explanation(self) -> ApiError {
        self.with_explanation(None)
    }

    /// A local failure with a Solder-specific message.
    pub(crate) fn unknown(message: impl Display) -> ApiError {
        ApiError::new(Code::Unknown, message.to_string())
    }

    /// A deadline has passed. The request need not be a write.
    pub(crate) fn deadline_exceeded() -> ApiError {
        ApiError::new(Code::DeadlineExceeded, "context deadline exceeded")
    }

    /// Converts the error of a write. Unlike a read, a write that timed out may still take effect,
    /// so etcd reports the two timeouts differently.
    pub fn from_write(error: Error) -> ApiError {
        match error {
            Error::Timeout => ApiError::deadline_exceeded().of_unconfirmed_write(),
            error => error.into(),
        }
    }

    /// The candidate's key was deleted, or its lease expired or was revoked, before it became the
    /// leader. etcd would report that the candidate has won.
    pub(crate) fn candidate_deleted() -> ApiError {
        ApiError::not_leader().because(
            "the candidate's key was deleted, because its lease ended or the candidate resigned",
        )
    }

    /// Converts an error for the lock and election services. There, etcd passes on the message but
    /// not the code. Solder keeps the codes that make clients retry on another member.
    pub(crate) fn for_lock_service(self) -> ApiError {
        match self.code {
            Code::Unavailable | Code::DeadlineExceeded => self,
            // etcd has no access tokens, so their errors keep their codes.
            Code::Unauthenticated if self.cause.is_none() => self,
            _ => self.with_code(Code::Unknown),
        }
    }

    pub(crate) fn status(&self) -> u16 {
        self.code.status()
    }

    /// Returns whether a missing leader could be the cause.
    pub(crate) fn may_lack_leader(&self) -> bool {
        matches!(self.code, Code::DeadlineExceeded | Code::Unavailable)
            || self.cause == Some(Error::NotLeader)
    }

    /// The message and its explanation in one line.
    pub fn text(&self) -> Cow<'_, str> {
        match &self.explanation {
            Some(reason) => append_reason(&self.message, reason).into(),
            None => Cow::Borrowed(&self.message),
        }
    }

    /// The response body of a failed unary call.
    pub(crate) fn body(&self) -> Vec<u8> {
        self.json(self.message.to_string())
    }

    /// The last line of a failed stream.
    pub(crate) fn stream_line(&self) -> Vec<u8> {
        let error = self.json(String::new());
        [b"{\"error\":", error.as_slice(), b"}"].concat()
    }

    /// Encodes the error as a JSON object. `error` repeats the message in the field where clients
    /// of etcd 3.5 look for it, and is omitted if it is empty.
    fn json(&self, error: String) -> Vec<u8> {
        let failure =
            rpc::Failure { error, code: self.code as i32, message: self.message.to_string() };
        let mut json = rpc::encode(&failure);

        if let Some(reason) = &self.explanation {
            // etcd's message type has no such field, so reopen the object to append it.
            json.pop();
            rpc::key(&mut json, "\"explanation\":");
            rpc::text(&mut json, reason);
            json.push(b'}');
        }

        json
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        let mut converted = ApiError::new(error_code(&error), error.to_string());
        converted.cause = Some(error);
        converted
    }
}

fn error_code(error: &Error) -> Code {
    match error {
        Error::Auth(error) => auth_error_code(*error),
        Error::PrivateKeys => Code::PermissionDenied,
        Error::EmptyKey
        | Error::KeyTooLong { .. }
        | Error::KeyNotFound
        | Error::ValueProvided
        | Error::LeaseProvided
        | Error::TooManyOps
        | Error::DuplicateKey
        | Error::RequestTooLarge
        | Error::BadTimeouts { .. }
        | Error::OutOfRange { .. } => Code::InvalidArgument,
        Error::Compacted(_) | Error::FutureRevision | Error::LeaseTtlTooLarge => Code::OutOfRange,
        Error::NoSpace | Error::TooManyLeases | Error::TooManyAlarms | Error::TooManyRequests => {
            Code::ResourceExhausted
        }
        Error::CannotSort(_) | Error::CatalogTooLarge => Code::ResourceExhausted,
        Error::Corrupt => Code::DataLoss,
        Error::LeaseNotFound | Error::MemberNotFound => Code::NotFound,
        Error::LeaseExists
        | Error::NotLeader
        | Error::MemberExists
        | Error::PeerUrlExists
        | Error::NameTaken
        | Error::InviteRequired
        | Error::TooManyLearners
        | Error::MemberRemoved(_)
        | Error::NotLearner
        | Error::LearnerNotReady
        | Error::NotCapable
        | Error::LargeRequestUnsupported
        | Error::AlreadyFormed
        | Error::BadLeaderTransferee => Code::FailedPrecondition,
        Error::NoLeader
        | Error::NotReady
        | Error::StillForming { .. }
        | Error::IsLearner
        | Error::LeaderChanged
        | Error::Timeout
        | Error::TransferTimeout
        | Error::MembershipBusy
        | Error::UnhealthyCluster => Code::Unavailable,
        // etcd has no mapping for this error.
        Error::NotEnoughStartedMembers => Code::Unknown,
    }
}

fn auth_error_code(error: AuthError) -> Code {
    match error {
        AuthError::UserNameEmpty
        | AuthError::RoleNameEmpty
        | AuthError::PermissionNotGiven
        | AuthError::InvalidChange
        | AuthError::WrongPassword
        | AuthError::OldRevision => Code::InvalidArgument,
        AuthError::RootUserMissing
        | AuthError::RootRoleMissing
        | AuthError::UserExists
        | AuthError::UserNotFound
        | AuthError::RoleExists
        | AuthError::RoleNotFound
        | AuthError::RoleNotGranted
        | AuthError::PermissionNotGranted
        | AuthError::NotEnabled => Code::FailedPrecondition,
        AuthError::InvalidToken => Code::Unauthenticated,
        AuthError::Denied => Code::PermissionDenied,
        AuthError::TooManyUsers => Code::ResourceExhausted,
        // etcd has no mapping for this error.
        AuthError::NoPassword => Code::Unknown,
    }
}

impl From<AuthError> for ApiError {
    fn from(error: AuthError) -> ApiError {
        Error::from(error).into()
    }
}

impl From<InviteError> for ApiError {
    fn from(error: InviteError) -> ApiError {
        match error {
            InviteError::Failed(error) => ApiError::from_write(error),
            rejection => ApiError::new(Code::FailedPrecondition, rejection.to_string()),
        }
    }
}

impl From<AccessError> for ApiError {
    fn from(error: AccessError) -> ApiError {
        match error {
            AccessError::Failed(error) => ApiError::from_write(error),
            rejection => ApiError::new(Code::FailedPrecondition, rejection.to_string()),
        }
    }
}

impl From<RenewalError> for ApiError {
    fn from(error: RenewalError) -> ApiError {
        match error {
            RenewalError::Failed(error) => ApiError::from_write(error),
            rejection => ApiError::new(Code::FailedPrecondition, rejection.to_string()),
        }
    }
}

impl From<rpc::proto::Malformed> for ApiError {
    fn from(error: rpc::proto::Malformed) -> ApiError {
        ApiError::new(Code::Internal, format!("grpc: error unmarshalling request: {error}"))
    }
}

impl From<ParseError> for ApiError {
    fn from(error: ParseError) -> ApiError {
        ApiError::new(Code::InvalidArgument, error.to_string())
    }
}

/// Why a handler failed: an API error to send to the client, or a connection that is closed or has
/// to be closed.
#[derive(Debug)]
pub enum HandlerError {
    Api(ApiError),
    Closed,
}

pub type ApiResult<T = ()> = Result<T, ApiError>;
pub type HandlerResult<T = ()> = Result<T, HandlerError>;

impl HandlerError {
    /// Converts a failure to read the response of a write that was already applied. The code
    /// becomes `Unknown`, because the usual codes would make clients repeat the write.
    pub(crate) fn after_write(self) -> HandlerError {
        let HandlerError::Api(error) = self else { return self };

        let message =
            format!("the write was applied, but its response could not be read: {}", error.message);
        ApiError::unknown(message).into()
    }

    /// Maps the API error, if there is one.
    pub(crate) fn map(self, change: impl FnOnce(ApiError) -> ApiError) -> HandlerError {
        match self {
            HandlerError::Api(error) => HandlerError::Api(change(error)),
            HandlerError::Closed => HandlerError::Closed,
        }
    }
}

impl<R: Into<ApiError>> From<R> for HandlerError {
    fn from(error: R) -> HandlerError {
        HandlerError::Api(error.into())
    }
}

impl From<BodyError> for HandlerError {
    fn from(error: BodyError) -> HandlerError {
        match error {
            BodyError::Closed => HandlerError::Closed,
            BodyError::TooLarge { .. } => Error::RequestTooLarge.into(),
            BodyError::Malformed => ApiError::malformed_body().into(),
            BodyError::Busy => ApiError::busy().into(),
        }
    }
}

impl From<Closed> for HandlerError {
    fn from(_: Closed) -> HandlerError {
        HandlerError::Closed
    }
}

#[cfg(test)]
mod tests {
    use solder_base::types::Revision;

    use super::*;

    #[test]
    fn errors_have_the_codes_statuses_and_messages_of_etcd() {
        let cases = [
            (Error::EmptyKey.into(), 3, 400, "etcdserver: key is not provided"),
            (
                Error::Compacted(Revision(7)).into(),
                11,
                400,
                "etcdserver: mvcc: required revision has been compacted",
            ),
            (Error::NoSpace.into(), 8, 429, "etcdserver: mvcc: database space exceeded"),
            (Error::Corrupt.into(), 15, 500, "etcdserver: corrupt cluster"),
            (
                Error::StillForming { missing: 1, size: 3 }.into(),
                14,
                503,
                "etcdserver: not ready: waiting for 1 more of 3 boards",
            ),
            (Error::LeaseNotFound.into(), 5, 404, "etcdserver: requested lease not found"),
            (Error::LeaseExists.into(), 9, 400, "etcdserver: lease already exists"),
            (Error::Timeout.into(), 14, 503, "etcdserver: request timed out"),
            (ApiError::from_write(Error::Timeout), 4, 504, "context deadline exceeded"),
            (
                ApiError::from_write(Error::NoSpace),
                8,
                429,
                "etcdserver: mvcc: database space exceeded",
            ),
            (ApiError::method_not_allowed(), 12, 501, "Method Not Allowed"),
            (
                ApiError::too_large(2200017, 2097152),
                8,
                429,
                "grpc: received message larger than max (2200017 vs. 2097152)",
            ),
        ];

        for (error, code, status, text) in cases {
            let error: ApiError = error;
            assert_eq!((error.code as i32, error.status(), &*error.message), (code, status, text));
        }
    }

    #[test]
    fn encodes_an_error_as_a_body_and_as_a_stream_line() {
        let error = ApiError::from(Error::EmptyKey);
        let text = "etcdserver: key is not provided";

        let body = format!(r#"{{"error":"{text}","code":3,"message":"{text}"}}"#);
        assert_eq!(String::from_utf8(error.body()), Ok(body));

        let line = format!(r#"{{"error":{{"code":3,"message":"{text}"}}}}"#);
        assert_eq!(String::from_utf8(error.stream_line()), Ok(line));
    }

    #[test]
    fn the_explanation_follows_the_fields_that_clients_match_on() {
        let error = ApiError::from(Error::EmptyKey).because("1 of 3 \"voters\"");
        let text = "etcdserver: key is not provided";

        let body = format!(
            r#"{{"error":"{text}","code":3,"message":"{text}","explanation":"1 of 3 \"voters\""}}"#
        );
        assert_eq!(String::from_utf8(error.body()), Ok(body));

        let line = format!(
            r#"{{"error":{{"code":3,"message":"{text}","explanation":"1 of 3 \"voters\""}}}}"#
        );
        assert_eq!(String::from_utf8(error.stream_line()), Ok(line));

        assert_eq!(error.text(), format!("{text}: 1 of 3 \"voters\""));
    }

    #[test]
    fn a_failure_after_a_write_does_not_invite_a_retry() {
        for error in [Error::NoLeader, Error::Timeout, Error::NotReady, Error::TooManyRequests] {
            let HandlerError::Api(error) = HandlerError::from(error).after_write() else {
                panic!("expected an API error")
            };

            assert_eq!((error.code, error.status()), (Code::Unknown, 500));
            assert!(error.message.starts_with("the write was applied"), "{}", error.message);
            assert_eq!(error.class(), ErrorClass::Unconfirmed);
        }
    }
}
