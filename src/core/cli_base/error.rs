//! The error type of the CLI: a message, a code and an etcdctl-compatible exit status.

use std::any::Any;
use std::path::Path;
use std::{fmt, io};

use serde_json::json;
use solder_base::logging::{hide_secrets, with_member_names};
use solder_base::types::{AuthError, Error, UNKNOWN_OUTCOME, append_reason};
use solder_client::client::ClientError;
use solder_client::internal::ErrorKind;

use super::store::DEADLINE_EXCEEDED;
use super::systemd::server_down;
use crate::{ErrorCode, error_format};

/// etcdctl's exit statuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Error = 1,
    BadConnection = 2,
    InvalidInput = 3,
    BadFeature = 4,
    Interrupted = 5,
    BadArguments = 128,
}

impl Status {
    /// The code of an error about which nothing else is known.
    fn default_code(self) -> ErrorCode {
        match self {
            // Commands also exit with 2 for reasons other than the connection.
            Status::Error | Status::BadConnection => ErrorCode::Failed,
            Status::InvalidInput => ErrorCode::InvalidInput,
            Status::BadFeature | Status::BadArguments => ErrorCode::Usage,
            Status::Interrupted => ErrorCode::Interrupted,
        }
    }
}

/// The formats in which an error is printed.
#[derive(Clone, Copy, Debug)]
enum Visibility {
    Always,
    /// The command's output already tells people what is wrong. A script still needs the code.
    JsonOnly,
    /// The error was already printed.
    Never,
}

/// A failed command: a message for standard error and an exit status.
///
/// `?` converts any error to this type, which is why it cannot implement `std::error::Error`
/// itself. `Display` gives the message without its prefix, for use inside another message.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{message}")]
pub struct CliError {
    pub status: Status,
    /// Overrides the code that follows from `cause` or `status`.
    code: Option<ErrorCode>,
    visibility: Visibility,
    message: String,
    /// The failed request that led to this error. Advice is chosen by this cause.
    cause: Option<ClientError>,
    /// A request was sent, and the state of the cluster may explain why it failed. `Client::why`
    /// can diagnose that.
    pub needs_diagnosis: bool,
    /// The diagnosis has found no quorum. Scripts get that code, whatever else is known.
    lacks_quorum: bool,
}

pub type CliResult<T = ()> = Result<T, CliError>;

impl CliError {
    pub fn new(status: Status, message: impl fmt::Display) -> CliError {
        CliError {
            status,
            code: None,
            visibility: Visibility::Always,
            message: message.to_string(),
            cause: None,
            needs_diagnosis: false,
            lacks_quorum: false,
        }
    }

    /// Exits with `status` after the command has described the problem itself. Only JSON has an
    /// error message.
    pub fn silent(status: Status) -> CliError {
        CliError::new(status, "the command has failed. See its output").json_only()
    }

    /// An error from the server's code. It names members as the server's log does, and always has
    /// exit status 1.
    pub fn daemon(error: impl Into<CliError>) -> CliError {
        let error: CliError = error.into();
        CliError::other(with_member_names(error.to_string())).with_code(error.code())
    }

    pub fn other(message: impl fmt::Display) -> CliError {
        CliError::new(Status::Error, message)
    }

    pub fn usage(message: impl fmt::Display) -> CliError {
        CliError::new(Status::BadArguments, message)
    }

    pub fn invalid_input(message: impl fmt::Display) -> CliError {
        CliError::new(Status::InvalidInput, message)
    }

    pub fn file(path: &Path, error: &io::Error) -> CliError {
        CliError::other(format!("{}: {error}", path.display())).with_code(ErrorCode::of_io(error))
    }

    /// Converts a failed request. `describe` formats the error in etcdctl's wording. If the
    /// connection itself failed, the message gives troubleshooting advice instead. A write with an
    /// unknown outcome normally still goes to `describe`.
    pub fn request(
        status: Status,
        error: &ClientError,
        describe: impl FnOnce(&ClientError) -> String,
    ) -> CliError {
        let message = explain_connection_failure(error).unwrap_or_else(|| describe(error));
        CliError::new(status, message).caused_by(error.clone()).diagnose_if(needs_diagnosis(error))
    }

    /// Converts a failed request for `/page/`, whose rejections are worded for a browser.
    pub fn web_ui_request(error: &ClientError) -> CliError {
        const UNAUTHORIZED: &str = "the access token or password is missing, wrong or no longer \
            valid\nUse --user, or get a token from `solder access new` on a board and run `solder \
            login` here. To renew a token, use the same flags as before";

        CliError::request(Status::Error, error, |error| match error.kind() {
            ErrorKind::HttpStatus(401) => UNAUTHORIZED.to_owned(),
            _ => error.to_string(),
        })
    }

    /// Records the failed request that the message describes.
    pub fn caused_by(self, error: ClientError) -> CliError {
        CliError { cause: Some(error), ..self }
    }

    /// Sets the code that scripts see. The exit status stays.
    pub fn with_code(self, code: ErrorCode) -> CliError {
        CliError { code: Some(code), ..self }
    }

    /// Corrects the code for a command that writes nothing, and so has no unknown outcome.
    pub fn of_read(self) -> CliError {
        match (self.own_code(), self.cause()) {
            (ErrorCode::OutcomeUnknown, Some(ClientError::Broken { .. })) => {
                self.with_code(ErrorCode::ConnectionLost)
            }
            (ErrorCode::OutcomeUnknown, _) => self.with_code(ErrorCode::Timeout),
            _ => self,
        }
    }

    /// Adds a warning if a write has timed out, because etcd's messages have none. The messages
    /// for a broken connection and for a device command have their own.
    pub fn of_write(self) -> CliError {
        let is_timeout = match self.cause() {
            Some(error @ ClientError::Refused { .. }) => error.kind() != ErrorKind::Other,
            cause => cause == Some(&ClientError::DeadlineExceeded),
        };
        if is_timeout { self.warn_if_outcome_unknown() } else { self }
    }

    pub fn warn_if_outcome_unknown(self) -> CliError {
        // The message may quote the server's warning.
        if self.own_code() != ErrorCode::OutcomeUnknown || self.message.contains(UNKNOWN_OUTCOME) {
            return self;
        }
        self.map_message(|message| format!("{message}. {UNKNOWN_OUTCOME}"))
    }

    pub fn without_quorum(self) -> CliError {
        CliError { lacks_quorum: true, ..self }
    }

    /// Leaves the error out of text output, which already shows the problem.
    pub fn json_only(self) -> CliError {
        CliError { visibility: Visibility::JsonOnly, ..self }
    }

    pub fn diagnose_if(self, needs_diagnosis: bool) -> CliError {
        CliError { needs_diagnosis, ..self }
    }

    pub fn map_message(self, change: impl FnOnce(&str) -> String) -> CliError {
        CliError { message: change(&self.message), ..self }
    }

    /// Appends a diagnosis or advice, without repeating text that the message already has.
    pub fn with_explanation(self, explanation: &str) -> CliError {
        // The text of `NotReady` is fixed for clients. It fits only one of that error's causes.
        let not_ready = Error::NotReady.to_string();
        self.map_message(|message| {
            append_reason(&message.replace(&not_ready, "etcdserver: not capable"), explanation)
        })
    }

    pub fn cause(&self) -> Option<&ClientError> {
        self.cause.as_ref()
    }

    /// The kind of the failed request, or `Other` if no request has failed.
    pub fn kind(&self) -> ErrorKind {
        self.cause().map_or(ErrorKind::Other, ClientError::kind)
    }

    pub fn code(&self) -> ErrorCode {
        if self.lacks_quorum { ErrorCode::NoQuorum } else { self.own_code() }
    }

    fn own_code(&self) -> ErrorCode {
        let code = self.code.or_else(|| self.cause().map(ErrorCode::of_request));
        code.unwrap_or(self.status.default_code())
    }

    /// The error as it is printed: the message with its prefix, or a JSON object.
    pub fn line(&self) -> String {
        self.line_with_status(self.status as i32)
    }

    fn line_with_status(&self, status: i32) -> String {
        let message = hide_secrets(&self.message);
        if !error_format::is_json() {
            return format!("Error: {message}");
        }

        json!({ "error": { "code": self.code(), "message": message, "status": status } })
            .to_string()
    }

    /// Prints the error to standard error. Returning the result from a command sets the exit
    /// status, and does not print the error again.
    pub fn print(self) -> CliError {
        let is_visible = match self.visibility {
            Visibility::Always => true,
            Visibility::JsonOnly => error_format::is_json(),
            Visibility::Never => false,
        };
        if is_visible {
            errln!("{}", self.line());
        }
        CliError { visibility: Visibility::Never, ..self }
    }

    /// Prints the error, and exits with a status that is not Solder's own, such as a child's.
    pub fn exit_with(self, status: i32) -> ! {
        errln!("{}", self.line_with_status(status));
        std::process::exit(status)
    }
}

impl<E: std::error::Error + 'static> From<E> for CliError {
    fn from(error: E) -> CliError {
        // A failed request also gets advice and a diagnosis.
        match (&error as &dyn Any).downcast_ref::<ClientError>() {
            Some(error) => CliError::request(Status::Error, error, ToString::to_string),
            None => CliError { code: ErrorCode::of_local(&error), ..CliError::other(&error) },
        }
    }
}

/// Returns the error with troubleshooting advice, if the connection itself has failed.
fn explain_connection_failure(error: &ClientError) -> Option<String> {
    match error {
        // A server responded, and the certificate error already explains the problem.
        ClientError::Unreachable(tried) if error.kind().is_server_certificate() => {
            Some(ClientError::Unreachable(group_by_reason(tried)).to_string())
        }
        ClientError::Unreachable(tried) => {
            let endpoints = tried.iter().map(|(endpoint, _)| endpoint.as_str());
            Some(format!("{error}: {}", server_down(endpoints)))
        }
        ClientError::Broken { .. } if error.kind().is_client_certificate() => Some(format!(
            "{error}: the server needs a valid client certificate from its --trusted-ca-file. \
             Check --cert and --key"
        )),
        ClientError::Broken { unknown: false, .. } => Some(format!(
            "{error}: check that this is a client address. The peer port (2380 by default) does \
             not accept commands"
        )),
        _ => None,
    }
}

/// Merges the endpoints that have failed for the same reason, so that each reason is printed once.
fn group_by_reason(attempts: &[(String, String)]) -> Vec<(String, String)> {
    let mut groups: Vec<(String, String)> = Vec::new();
    for (endpoint, reason) in attempts {
        match groups.iter_mut().find(|(_, known)| known == reason) {
            Some((endpoints, _)) => *endpoints += &format!(", {endpoint}"),
            None => groups.push((endpoint.clone(), reason.clone())),
        }
    }
    groups
}

/// Whether the server rejected a request because authentication is enabled and the client sent no
/// credentials.
pub fn needs_login(error: &ClientError) -> bool {
    error.kind() == ErrorKind::Auth(AuthError::UserNameEmpty)
}

/// Whether a diagnostic request to the cluster could explain this error.
pub fn needs_diagnosis(error: &ClientError) -> bool {
    let ClientError::Refused { code, .. } = error else {
        return *error == ClientError::DeadlineExceeded;
    };

    match error.kind() {
        // A learner's rejection needs no further explanation.
        ErrorKind::IsLearner => false,
        ErrorKind::NotLeader => true,
        kind if kind.lacks_voters() => true,
        // A member that had to wait for a leader or for other members returns one of etcd's errors.
        // Any other error with the same code is a definite result, such as a board that ignored a
        // device command.
        kind => {
            kind.is_etcd_error() && matches!(*code, ClientError::UNAVAILABLE | DEADLINE_EXCEEDED)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unavailable(message: impl ToString) -> CliError {
        ClientError::Refused { code: ClientError::UNAVAILABLE, message: message.to_string() }.into()
    }

    #[test]
    fn a_failed_request_keeps_its_kind() {
        let early = unavailable(Error::UnhealthyCluster).map_message(|_| "reworded".to_owned());
        assert!(early.needs_diagnosis && early.kind().lacks_voters());
        assert_eq!(early.kind(), ErrorKind::UnhealthyCluster);

        let late = unavailable(Error::TransferTimeout);
        assert!(late.needs_diagnosis && late.kind().lacks_voters());
        assert_eq!(late.kind(), ErrorKind::TransferTimeout);

        assert!(!unavailable(Error::Timeout).kind().lacks_voters());
        assert_eq!(CliError::other(Error::UnhealthyCluster).kind(), ErrorKind::Other);
    }

    #[test]
    fn definite_results_need_no_diagnosis() {
        assert!(!unavailable(Error::IsLearner).needs_diagnosis);
        assert!(!unavailable("hall ignored the command").needs_diagnosis);
    }

    #[test]
    fn a_wrapped_error_has_one_prefix() {
        let error = CliError::from(io::Error::other("disk full"));
        assert_eq!(error.line(), "Error: disk full");
        assert_eq!(CliError::daemon(error).line(), "Error: disk full");
    }

    #[test]
    fn only_a_write_has_an_unknown_outcome() {
        let broken =
            ClientError::Broken { endpoint: "a:1".into(), what: "closed".into(), unknown: true };
        for (error, code_of_read) in [
            (ClientError::DeadlineExceeded.into(), ErrorCode::Timeout),
            (unavailable(Error::Timeout), ErrorCode::Timeout),
            (broken.into(), ErrorCode::ConnectionLost),
        ] {
            assert_eq!(error.code(), ErrorCode::OutcomeUnknown, "{error}");
            assert_eq!(error.of_read().code(), code_of_read);
        }
    }
}
