//! The error type of the CLI: a message and an etcdctl-compatible exit status.

use std::{fmt, io, path::Path};

use solder_base::{
    logging::with_names,
    types::{AuthError, Error, explained, lacks_voters},
};
use solder_client::client::ClientError;

use super::{store::DEADLINE_EXCEEDED, unit::server_down};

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

/// A failed command: a message for standard error and an exit status. `line` is `None` if the error was already
/// printed.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) status: Status,
    pub(crate) line: Option<String>,
    /// A request was sent, and the state of the cluster may explain why it failed. `Client::why` can diagnose that.
    pub(crate) is_unanswered: bool,
}

impl Failure {
    pub(crate) fn new(status: Status, line: impl fmt::Display) -> Failure {
        Failure { status, line: Some(format!("Error: {line}")), is_unanswered: false }
    }

    /// An error from a non-client command. It has the same `solder:` prefix as the server's errors.
    pub(crate) fn daemon(line: String) -> Failure {
        let line = Some(with_names(format!("solder: {line}")));
        Failure { status: Status::Error, line, is_unanswered: false }
    }

    pub(crate) fn error(line: impl fmt::Display) -> Failure {
        Failure::new(Status::Error, line)
    }

    pub(crate) fn bad_arguments(line: impl fmt::Display) -> Failure {
        Failure::new(Status::BadArguments, line)
    }

    pub(crate) fn invalid_input(line: impl fmt::Display) -> Failure {
        Failure::new(Status::InvalidInput, line)
    }

    pub(crate) fn of_file(path: &Path, error: &io::Error) -> Failure {
        Failure::error(format!("{}: {error}", path.display()))
    }

    /// Converts a failed request. `told` formats the error in etcdctl's wording. If the connection itself failed, the
    /// message gives troubleshooting advice instead. A write with an unknown outcome normally still goes to `told`.
    pub(crate) fn call(
        status: Status,
        error: &ClientError,
        told: impl FnOnce(&ClientError) -> String,
    ) -> Failure {
        let advice = match error {
            // A server responded, and the certificate error already explains the problem.
            ClientError::Unreachable(tried) if tried.iter().any(|(_, why)| why.contains("certificate")) => {
                return Failure::new(status, error);
            }
            ClientError::Unreachable(tried) => &server_down(tried.iter().map(|(at, _)| &**at)).to_string(),
            ClientError::Broken { what, .. }
                if ["UnknownCA", "Certificate", "DecryptError"].iter().any(|alert| what.contains(alert)) =>
            {
                "the server needs a valid client certificate from its --trusted-ca-file. Check --cert and --key"
            }
            ClientError::Broken { unknown: false, .. } => {
                "is it an address for clients? That for peers, at port 2380 by default, takes no commands"
            }
            _ => return Failure { is_unanswered: is_unanswered(error), ..Failure::new(status, told(error)) },
        };
        Failure::new(status, format_args!("{error}: {advice}"))
    }

    /// Returns the message without its `Error: ` prefix, for use inside another message.
    pub(crate) fn reason(self) -> String {
        let line = self.line.unwrap_or_default();
        line.strip_prefix("Error: ").map_or(line.clone(), str::to_owned)
    }

    /// Appends the reason why the cluster did not respond.
    pub(crate) fn because(self, why: &str) -> Failure {
        Failure { line: self.line.map(|line| explained(&line, why)), ..self }
    }

    pub(crate) fn lacks_voters(&self) -> bool {
        self.line.as_deref().is_some_and(lacks_voters)
    }

    /// Explains an "unhealthy cluster" error when no voter is missing. etcd rejects membership changes until all voters
    /// have been connected for 5 seconds.
    pub(crate) fn early(&self) -> Option<String> {
        let is_early = self.line.as_ref()?.ends_with(&Error::UnhealthyCluster.to_string());
        is_early.then(|| "the voters have been connected for a few seconds only: try again in 5 s".to_owned())
    }

    /// Exits with `status` without printing anything.
    pub(crate) fn silent(status: Status) -> Failure {
        Failure { status, line: None, is_unanswered: false }
    }
}

/// Whether the server rejected a request because authentication is enabled and the client sent no credentials.
pub(crate) fn lacks_login(error: &ClientError) -> bool {
    error.to_string().starts_with(&AuthError::UserNameEmpty.to_string())
}

/// Whether a diagnostic request to the cluster could explain this error.
pub(crate) fn is_unanswered(error: &ClientError) -> bool {
    match error {
        // A learner's rejection needs no further explanation.
        ClientError::Refused { message, .. } if *message == Error::IsLearner.to_string() => false,
        // The error of a member that had to wait for a leader or for other members.
        ClientError::Refused { code, message } => {
            *code == ClientError::UNAVAILABLE
                || *code == DEADLINE_EXCEEDED
                || *message == Error::NotLeader.to_string()
                || lacks_voters(message)
        }
        ClientError::DeadlineExceeded => true,
        ClientError::Unreachable(_) | ClientError::Broken { .. } | ClientError::TooLarge { .. } => false,
    }
}

impl From<String> for Failure {
    fn from(line: String) -> Failure {
        Failure::error(line)
    }
}

impl From<&str> for Failure {
    fn from(line: &str) -> Failure {
        Failure::error(line)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::call(Status::Error, &error, ToString::to_string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_changed_too_early() {
        let refused = |error: Error| {
            let refusal = ClientError::Refused { code: ClientError::UNAVAILABLE, message: error.to_string() };
            Failure::from(refusal)
        };
        let early = refused(Error::UnhealthyCluster);
        assert!(early.is_unanswered && early.lacks_voters() && early.early().is_some());
        let late = refused(Error::TransferTimeout);
        assert!(late.is_unanswered && late.lacks_voters() && late.early().is_none());
        assert!(!refused(Error::Timeout).lacks_voters());
    }
}
