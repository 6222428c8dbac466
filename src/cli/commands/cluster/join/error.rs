//! Why `solder join` failed, and whether the board could join without its data.

use crate::support::systemd::poll::WaitError;
use crate::{CliError, ErrorCode};

#[derive(Debug, derive_more::Display)]
pub(super) enum JoinError {
    /// The board has the data of another cluster, or of a former membership.
    #[display("{reason}")]
    DataConflict {
        reason: String,
        /// `reason` already mentions `--fresh`, the flag that joins without the data. If it does
        /// not, the command adds that advice.
        reason_mentions_fresh: bool,
    },
    /// After a data conflict, the user chose to keep the data.
    #[display("this board kept its data and did not join the cluster")]
    Declined,
    Failed(CliError),
}

impl JoinError {
    pub(super) fn code(&self) -> ErrorCode {
        match self {
            JoinError::DataConflict { .. } => ErrorCode::Rejected,
            JoinError::Declined => ErrorCode::Interrupted,
            JoinError::Failed(error) => error.code(),
        }
    }

    pub(super) fn foreign_data(details: &str) -> JoinError {
        let reason = format!("this board's data belongs to another cluster, {details}");
        JoinError::DataConflict { reason, reason_mentions_fresh: false }
    }

    pub(super) fn other_cluster() -> JoinError {
        JoinError::foreign_data("and not to the cluster that the URL leads to")
    }

    /// Classifies a message from the server. A server that has failed leaves only a status text
    /// with systemd, and that text may quote a member that runs an older version.
    pub(super) fn from_server(reason: String) -> JoinError {
        let is_conflict = reason.starts_with("--discovery is ignored")
            || reason.contains("was removed from the cluster")
            || reason.contains("has already been bootstrapped");
        if !is_conflict {
            return JoinError::Failed(CliError::other(reason));
        }

        let reason_mentions_fresh = reason.contains("--fresh");
        JoinError::DataConflict { reason, reason_mentions_fresh }
    }
}

impl From<CliError> for JoinError {
    fn from(error: CliError) -> JoinError {
        JoinError::Failed(error)
    }
}

impl From<WaitError> for JoinError {
    fn from(error: WaitError) -> JoinError {
        match error {
            WaitError::Failed { .. } | WaitError::Unresponsive { .. } => {
                JoinError::from_server(error.to_string())
            }
            error => JoinError::Failed(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_data_conflicts_in_the_status_text() {
        let classify = |status: &str| JoinError::from(WaitError::Failed { status: status.into() });

        for status in
            ["member 1 was removed from the cluster", "member 1 has already been bootstrapped"]
        {
            let error = classify(status);
            assert!(matches!(error, JoinError::DataConflict { reason_mentions_fresh: false, .. }));
            assert_eq!(error.to_string(), status);
        }

        let ignored = classify("--discovery is ignored: run `sudo solder join --fresh`");
        assert!(matches!(ignored, JoinError::DataConflict { reason_mentions_fresh: true, .. }));
        assert!(matches!(classify("the invitation has expired"), JoinError::Failed(_)));
    }
}
