//! The error type of the CLI: a message and an etcdctl-compatible exit status.

use std::path::Path;
use std::{fmt, io};

use solder_base::logging::with_member_names;
use solder_base::types::{AuthError, Error, append_reason, lacks_voters};
use solder_client::client::ClientError;

use super::store::DEADLINE_EXCEEDED;
use super::systemd::server_down;

/// etcdctl's exit statuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Error = 1,
    BadConnection = 2,
    InvalidInput = 3,
    BadFeature = 4,
    Interrupted = 5,
    BadArguments = 128,
}

/// A failed command: a message for standard error and an exit status. `message` is `None` if the
/// error was already printed. It is boxed, because a large error type adds code for copying it to
/// every `?`.
#[derive(Clone, Debug, derive_more::Deref, derive_more::DerefMut)]
#[deref(forward)]
#[deref_mut(forward)]
pub(crate) struct CliError(Box<Details>);

#[derive(Clone, Debug)]
pub(crate) struct Details {
    pub(crate) status: Status,
    pub(crate) message: Option<String>,
    /// A request was sent, and the state of the cluster may explain why it failed. `Client::why`
    /// can diagnose that.
    pub(crate) needs_diagnosis: bool,
}

pub(crate) type CliResult<T = ()> = Result<T, CliError>;

impl CliError {
    pub(crate) fn new(status: Status, message: impl fmt::Display) -> CliError {
        CliError::printing(status, Some(format!("Error: {message}")))
    }

    fn printing(status: Status, message: Option<String>) -> CliError {
        CliError(Box::new(Details { status, message, needs_diagnosis: false }))
    }

    pub(crate) fn diagnose_if(mut self, needs_diagnosis: bool) -> CliError {
        self.needs_diagnosis = needs_diagnosis;
        self
    }

    pub(crate) fn map_message(mut self, change: impl FnOnce(&str) -> String) -> CliError {
        self.message = self.message.as_deref().map(change);
        self
    }

    /// An error from a non-client command. It has the same `solder:` prefix as the server's errors.
    pub(crate) fn daemon(message: String) -> CliError {
        CliError::printing(Status::Error, Some(with_member_names(format!("solder: {message}"))))
    }

    pub(crate) fn other(message: impl fmt::Display) -> CliError {
        CliError::new(Status::Error, message)
    }

    pub(crate) fn usage(message: impl fmt::Display) -> CliError {
        CliError::new(Status::BadArguments, message)
    }

    pub(crate) fn invalid_input(message: impl fmt::Display) -> CliError {
        CliError::new(Status::InvalidInput, message)
    }

    pub(crate) fn file(path: &Path, error: &io::Error) -> CliError {
        CliError::other(format!("{}: {error}", path.display()))
    }

    /// Converts a failed request. `describe` formats the error in etcdctl's wording. If the
    /// connection itself failed, the message gives troubleshooting advice instead. A write with an
    /// unknown outcome normally still goes to `describe`.
    pub(crate) fn request(
        status: Status,
        error: &ClientError,
        describe: impl FnOnce(&ClientError) -> String,
    ) -> CliError {
        let advice = match error {
            // A server responded, and the certificate error already explains the problem.
            ClientError::Unreachable(tried)
                if tried.iter().any(|(_, why)| why.contains("certificate")) =>
            {
                return CliError::new(status, error);
            }
            ClientError::Unreachable(tried) => {
                &server_down(tried.iter().map(|(at, _)| &**at)).to_string()
            }
            ClientError::Broken { what, .. }
                if ["UnknownCA", "Certificate", "DecryptError"]
                    .iter()
                    .any(|alert| what.contains(alert)) =>
            {
                "the server needs a valid client certificate from its --trusted-ca-file. Check --cert and --key"
            }
            ClientError::Broken { unknown: false, .. } => {
                "check that this is a client address. The peer port (2380 by default) does not accept \
                 commands"
            }
            _ => return CliError::new(status, describe(error)).diagnose_if(needs_diagnosis(error)),
        };
        CliError::new(status, format_args!("{error}: {advice}"))
    }

    pub(crate) fn into_message(self) -> String {
        self.0.message.unwrap_or_default()
    }

    /// Returns the message without its `Error: ` prefix, for use inside another message.
    pub(crate) fn reason(self) -> String {
        let message = self.into_message();
        message.strip_prefix("Error: ").map_or(message.clone(), str::to_owned)
    }

    /// Appends the reason why the cluster did not respond.
    pub(crate) fn with_cause(self, reason: &str) -> CliError {
        self.map_message(|message| append_reason(message, reason))
    }

    pub(crate) fn lacks_voters(&self) -> bool {
        self.message.as_deref().is_some_and(lacks_voters)
    }

    /// Explains an "unhealthy cluster" error when no voter is missing. etcd rejects membership
    /// changes until all voters have been connected for 5 seconds.
    pub(crate) fn too_early_hint(&self) -> Option<String> {
        let is_early = self.message.as_ref()?.ends_with(&Error::UnhealthyCluster.to_string());
        is_early.then(|| "the voters connected only a few seconds ago. Try again in 5 s".to_owned())
    }

    /// Exits with `status` without printing anything.
    pub(crate) fn silent(status: Status) -> CliError {
        CliError::printing(status, None)
    }
}

/// Whether the server rejected a request because authentication is enabled and the client sent no
/// credentials.
pub(crate) fn needs_login(error: &ClientError) -> bool {
    error.to_string().starts_with(&AuthError::UserNameEmpty.to_string())
}

/// Whether a diagnostic request to the cluster could explain this error.
pub(crate) fn needs_diagnosis(error: &ClientError) -> bool {
    match error {
        // A learner's rejection needs no further explanation.
        ClientError::Refused { message, .. } if *message == Error::IsLearner.to_string() => false,
        // The error of a member that had to wait for a leader or for other members. These errors
        // have etcd's wording. Any other text with the same code is a definite result, such as a
        // board that ignored a device command.
        ClientError::Refused { code, message } => {
            let is_etcd_error =
                ["etcdserver:", "context deadline"].iter().any(|text| message.contains(text));
            is_etcd_error && [ClientError::UNAVAILABLE, DEADLINE_EXCEEDED].contains(code)
                || *message == Error::NotLeader.to_string()
                || lacks_voters(message)
        }
        ClientError::DeadlineExceeded => true,
        ClientError::Unreachable(_) | ClientError::Broken { .. } | ClientError::TooLarge { .. } => {
            false
        }
    }
}

impl From<String> for CliError {
    fn from(message: String) -> CliError {
        CliError::other(message)
    }
}

impl From<&str> for CliError {
    fn from(message: &str) -> CliError {
        CliError::other(message)
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> CliError {
        CliError::request(Status::Error, &error, ToString::to_string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_changed_too_early() {
        let refused = |error: Error| {
            let refusal =
                ClientError::Refused { code: ClientError::UNAVAILABLE, message: error.to_string() };
            CliError::from(refusal)
        };
        let early = refused(Error::UnhealthyCluster);
        assert!(early.needs_diagnosis && early.lacks_voters() && early.too_early_hint().is_some());
        let late = refused(Error::TransferTimeout);
        assert!(late.needs_diagnosis && late.lacks_voters() && late.too_early_hint().is_none());
        assert!(!refused(Error::Timeout).lacks_voters());
    }
}
