//! The codes by which scripts tell errors apart.
//!
//! Exit statuses follow etcdctl, which exits with 1 for almost every failure. A code is more
//! specific. A released code keeps its name and its meaning.

use std::any::Any;
use std::io;

use clap::ValueEnum;
use serde::Serialize;
use solder_base::types::AuthError;
use solder_client::client::ClientError;
use solder_client::internal::ErrorKind;
use solder_config::ConfigError;
use solder_wal::WalError;

use super::systemd::config_edit::EditError;

// The gRPC codes for which `ClientError` has no constant.
const INVALID_ARGUMENT: u32 = 3;
const ALREADY_EXISTS: u32 = 6;
const UNIMPLEMENTED: u32 = 12;
const DATA_LOSS: u32 = 15;
const UNAUTHENTICATED: u32 = 16;

/// The `code` of an error in JSON. The comments on the variants appear in the command reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorCode {
    /// The command line is wrong.
    Usage,
    /// A value, a file or standard input is not valid.
    InvalidInput,
    /// The server's settings are not valid.
    InvalidConfig,
    /// The lease, member, user, device, file or other named item does not exist.
    NotFound,
    /// An item with that name or address already exists.
    AlreadyExists,
    /// The condition of a write does not hold, so nothing was changed.
    ConditionFailed,
    /// The revision is compacted or does not exist yet, or a number exceeds the server's limit.
    OutOfRange,
    /// The request is valid, but is not allowed in the current state.
    Rejected,
    /// The server or this machine does not support the command.
    Unsupported,
    /// Credentials are missing, wrong or expired.
    LoginRequired,
    /// The user or access token lacks a permission, or the command needs root.
    PermissionDenied,
    /// The client or the server did not accept the other's certificate.
    Certificate,
    /// No endpoint accepted a connection, so the request was not sent.
    Unreachable,
    /// The connection broke during a read, or the response was not valid.
    ConnectionLost,
    /// A read got no response in time, or a wait has reached its time limit.
    Timeout,
    /// A write got no response. It may have taken effect, or may still do so.
    OutcomeUnknown,
    /// The board has no leader, or too few voters are online. A write that was sent may still take
    /// effect when the quorum returns.
    NoQuorum,
    /// The board, device or service cannot serve the request now.
    Unavailable,
    /// The device's board is offline. The command was not applied, and never will be.
    BoardOffline,
    /// A limit from `solder gpio limit` keeps the output off.
    BlockedByLimit,
    /// The service has instances, but all are unhealthy or drained.
    NoHealthyInstance,
    /// The store or a disk is full, or another limit was reached.
    LimitReached,
    /// Stored data is damaged.
    Corrupt,
    /// A check has found a problem, which the command's output describes.
    Unhealthy,
    /// The lock or leadership was lost.
    LockLost,
    /// A program that Solder ran for you has failed.
    CommandFailed,
    /// A signal, the user or the server has stopped the command.
    Interrupted,
    /// Any other failure. A later version may report a more specific code.
    Failed,
}

/// The name and description of every error code.
pub fn error_codes() -> Vec<(String, String)> {
    let values = ErrorCode::value_variants().iter().filter_map(ErrorCode::to_possible_value);
    values
        .map(|value| {
            let description = value.get_help().map(ToString::to_string).unwrap_or_default();
            (value.get_name().to_owned(), description)
        })
        .collect()
}

impl ErrorCode {
    /// Classifies an error of this machine, if its type has a code.
    pub fn of_local(error: &dyn Any) -> Option<ErrorCode> {
        if error.is::<ConfigError>() {
            return Some(ErrorCode::InvalidConfig);
        }
        if let Some(WalError::Damaged { .. }) = error.downcast_ref() {
            return Some(ErrorCode::Corrupt);
        }
        if let Some(EditError::NeedsRoot { .. }) = error.downcast_ref() {
            return Some(ErrorCode::PermissionDenied);
        }
        error.downcast_ref().map(ErrorCode::of_io)
    }

    pub fn of_io(error: &io::Error) -> ErrorCode {
        match error.kind() {
            io::ErrorKind::NotFound => ErrorCode::NotFound,
            io::ErrorKind::AlreadyExists => ErrorCode::AlreadyExists,
            io::ErrorKind::PermissionDenied => ErrorCode::PermissionDenied,
            io::ErrorKind::StorageFull
            | io::ErrorKind::QuotaExceeded
            | io::ErrorKind::FileTooLarge => ErrorCode::LimitReached,
            _ => ErrorCode::Failed,
        }
    }

    /// Classifies a failed request. A timeout does not show whether the request was a write, so the
    /// safe assumption is that it was. `CliError::of_read` corrects that.
    pub fn of_request(error: &ClientError) -> ErrorCode {
        let kind = error.kind();
        match error {
            ClientError::Refused { code, .. } => {
                ErrorCode::of_kind(kind).unwrap_or_else(|| ErrorCode::of_grpc(*code))
            }
            ClientError::Unreachable(_) if kind.is_server_certificate() => ErrorCode::Certificate,
            _ if kind.is_client_certificate() => ErrorCode::Certificate,
            ClientError::Unreachable(_) => ErrorCode::Unreachable,
            ClientError::Broken { unknown: false, .. } => ErrorCode::ConnectionLost,
            ClientError::Broken { .. } | ClientError::DeadlineExceeded => ErrorCode::OutcomeUnknown,
            ClientError::TooLarge { .. } => ErrorCode::LimitReached,
        }
    }

    /// Classifies the server's errors whose gRPC code is not specific enough.
    pub fn of_kind(kind: ErrorKind) -> Option<ErrorCode> {
        Some(match kind {
            ErrorKind::Auth(error) => return ErrorCode::of_auth(error),
            ErrorKind::PrivateKeys | ErrorKind::HttpStatus(403) => ErrorCode::PermissionDenied,
            ErrorKind::HttpStatus(401) => ErrorCode::LoginRequired,
            ErrorKind::HttpStatus(404 | 405 | 501) => ErrorCode::Unsupported,
            ErrorKind::CommonNameRejected => ErrorCode::Certificate,
            ErrorKind::Timeout | ErrorKind::TransferTimeout | ErrorKind::HttpStatus(502 | 504) => {
                ErrorCode::OutcomeUnknown
            }
            ErrorKind::NoLeader
            | ErrorKind::UnhealthyCluster
            | ErrorKind::NotEnoughStartedMembers => ErrorCode::NoQuorum,
            ErrorKind::PeerUrlExists => ErrorCode::AlreadyExists,
            ErrorKind::MessageTooLarge => ErrorCode::InvalidInput,
            _ => return None,
        })
    }

    fn of_auth(error: AuthError) -> Option<ErrorCode> {
        Some(match error {
            AuthError::UserNameEmpty
            | AuthError::WrongPassword
            | AuthError::NoPassword
            | AuthError::InvalidToken
            | AuthError::OldRevision => ErrorCode::LoginRequired,
            AuthError::Denied => ErrorCode::PermissionDenied,
            AuthError::UserExists | AuthError::RoleExists => ErrorCode::AlreadyExists,
            AuthError::UserNotFound
            | AuthError::RoleNotFound
            | AuthError::RoleNotGranted
            | AuthError::PermissionNotGranted => ErrorCode::NotFound,
            _ => return None,
        })
    }

    fn of_grpc(code: u32) -> ErrorCode {
        match code {
            INVALID_ARGUMENT => ErrorCode::InvalidInput,
            ALREADY_EXISTS => ErrorCode::AlreadyExists,
            UNIMPLEMENTED => ErrorCode::Unsupported,
            DATA_LOSS => ErrorCode::Corrupt,
            UNAUTHENTICATED => ErrorCode::LoginRequired,
            ClientError::NOT_FOUND => ErrorCode::NotFound,
            ClientError::OUT_OF_RANGE => ErrorCode::OutOfRange,
            ClientError::PERMISSION_DENIED => ErrorCode::PermissionDenied,
            ClientError::RESOURCE_EXHAUSTED => ErrorCode::LimitReached,
            ClientError::DEADLINE_EXCEEDED => ErrorCode::OutcomeUnknown,
            ClientError::UNAVAILABLE => ErrorCode::Unavailable,
            ClientError::UNKNOWN => ErrorCode::Failed,
            _ => ErrorCode::Rejected,
        }
    }
}
