//! Prepares the cluster for a *large* command: one that exceeds the default of `max-request-bytes`
//! or `max-txn-ops`.
//!
//! Such a command needs the feature level `Command::LARGE_LEVEL`. That level raises every member's
//! memory limits, so only the first large command raises the cluster to it.

use solder_base::types::{ClusterChange, Command, Error, limits};

use crate::handle::EngineHandle;

/// The disk space that is set aside for writes only covers commands of the default size. A large
/// command needs this multiple of its size: for two WAL segments of up to twice its size, and for
/// the database.
const FREE_SPACE_FACTOR: u64 = 6;

/// Returns once the large `command`, whose encoded size is `bytes`, may be proposed.
pub(super) async fn prepare_large(
    engine: &EngineHandle,
    command: &Command,
    bytes: u64,
) -> Result<(), Error> {
    // Rewriting a request to skip the hidden keys can take it beyond the default limits. That
    // must not raise the level unless the operator has asked for higher limits.
    if !engine.options.limits.allows_large_commands {
        let has_many_ops = command.level() == Command::LARGE_LEVEL;
        return Err(if has_many_ops { Error::TooManyOps } else { Error::RequestTooLarge });
    }

    if bytes > limits::COMMAND_BYTES_MAX as u64
        && let Ok(disk) = rustix::fs::statvfs(&engine.options.data_dir)
        && disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_SPACE_FACTOR * bytes
    {
        return Err(Error::NoSpace);
    }

    if engine.cluster_settings().level < Command::LARGE_LEVEL {
        raise_to_large_level(engine).await?;
    }
    Ok(())
}

async fn raise_to_large_level(engine: &EngineHandle) -> Result<(), Error> {
    // This board may not know yet that a member has joined.
    engine.read_barrier().await?;

    let is_supported = || engine.status().common_level() >= Command::LARGE_LEVEL;
    if !engine.wait_with_timeout(engine.timing().calls().quorum, is_supported).await {
        return Err(Error::LargeRequestUnsupported);
    }

    let change = ClusterChange { timeouts: None, level: Some(Command::LARGE_LEVEL) };
    engine.propose(&Command::UpdateCluster(change)).await?;
    Ok(())
}
