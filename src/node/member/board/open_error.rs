//! `OpenError`, the error for a member that cannot start.

use std::path::Path;

use solder_base::types::Command;
use solder_core::store::StoreError;
use solder_core::wal::WalError;

/// Why a member does not start: one line with the problem, the file, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OpenError(pub(crate) String);

impl OpenError {
    /// There is no store in this directory that could be used.
    pub(crate) fn no_store(path: &Path, problem: &str) -> OpenError {
        OpenError(format!("{}: {problem}", path.display()))
    }
}

impl From<StoreError> for OpenError {
    fn from(error: StoreError) -> OpenError {
        OpenError(error.to_string())
    }
}

impl From<WalError> for OpenError {
    fn from(error: WalError) -> OpenError {
        OpenError(error.to_string())
    }
}

/// Fails if the cluster's feature level is too new for this version. The member would otherwise
/// fail on the first entry that it does not support.
pub(crate) fn check_level(cluster_level: u32) -> Result<(), OpenError> {
    let supported = Command::supported_level();
    if cluster_level <= supported {
        return Ok(());
    }
    Err(OpenError(format!(
        "the cluster uses feature level {cluster_level}, but this version of Solder supports only levels up \
         to {supported}. Install the version that the other members run"
    )))
}
