//! Why `solder join` failed, and whether the board could join without its data.

use solder_cli_base::systemd::poll::WaitError;
use solder_cli_base::{CliError, ErrorCode};

#[derive(Debug, derive_more::Display)]
pub enum JoinError {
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

    pub fn other_cluster() -> JoinError {
        JoinError::foreign_data("and not to the cluster that the URL leads to")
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
            WaitError::Rejected { status } => {
                JoinError::DataConflict { reason: status, reason_mentions_fresh: false }
            }
            error => JoinError::Failed(error.into()),
        }
    }
}
