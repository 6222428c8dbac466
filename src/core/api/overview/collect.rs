//! Builds a [`ClusterStatus`] from the boards and the stored parts.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::zip;
use solder_base::signal::within;
use solder_base::types::Error;
use solder_member::CheckMode;

use super::boards::{self, BoardsSnapshot};
use super::stored;
use crate::Api;
use crate::auth::Caller;
use crate::status::{ClusterInfo, ClusterStatus, ReadMode};

/// How long `solder status` waits for the store. The command gives up after five seconds.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a status that still has the boards and their problems if the store is unavailable.
pub(super) async fn available_status(api: &Api, caller: &Caller) -> Result<ClusterStatus, Error> {
    api.member.wait_replayed().await;

    let polls_peers = true;
    let parts = available_parts(api, caller, ReadMode::Probed);
    let (snapshot, parts) = zip(read_boards(api, polls_peers), parts).await;

    Ok(assemble(api, caller, &*snapshot?, parts).await)
}

/// Like `available_status`, but tests the voters' disks with a write. Fails if that is not possible.
pub(super) async fn tested_status(api: &Api, caller: &Caller) -> Result<ClusterStatus, Error> {
    api.member.wait_replayed().await;

    let polls_peers = true;
    let reads = zip(read_boards(api, polls_peers), available_parts(api, caller, ReadMode::Probed));
    let ((snapshot, parts), check) =
        zip(reads, api.member.check_voters(CheckMode::WithWrite)).await;

    let BoardsSnapshot { boards, cluster } = &*snapshot?;
    let voter_check = Some(check.ok_or(Error::Timeout)?);
    let tested = BoardsSnapshot {
        boards: boards.clone(),
        cluster: ClusterInfo { voter_check, ..cluster.clone() },
    };
    Ok(assemble(api, caller, &tested, parts).await)
}

/// Returns the headline and the conditions that `solder status` would show for these boards. The
/// parts may lack subjects. It waits for no poll and no probe.
pub async fn conditions_with(api: &Api, caller: &Caller, boards: &BoardsSnapshot) -> ClusterStatus {
    let parts = Box::pin(available_parts(api, caller, ReadMode::Conditions(&boards.boards))).await;
    assemble(api, caller, boards, parts).await
}

async fn available_parts(api: &Api, caller: &Caller, mode: ReadMode<'_>) -> ClusterStatus {
    let parts = within(STORE_TIMEOUT, stored::read_parts(api, caller, mode)).await;
    parts.unwrap_or(Err(Error::Timeout)).unwrap_or_else(|error| stored::missing_parts(api, &error))
}

/// Returns the status, or an error if the store is unavailable. With `polls_peers`, it first polls
/// the other boards for their reports, and a board that is cut off probes the service instances.
/// Otherwise it uses the latest results.
pub(super) async fn complete_status(
    api: &Api,
    caller: &Caller,
    polls_peers: bool,
) -> Result<ClusterStatus, Error> {
    api.member.wait_replayed().await;

    let snapshot = Box::pin(read_boards(api, polls_peers)).await?;
    let mode = if polls_peers { ReadMode::Probed } else { ReadMode::Latest };
    let parts = Box::pin(stored::read_parts(api, caller, mode)).await?;
    Ok(assemble(api, caller, &snapshot, parts).await)
}

async fn read_boards(api: &Api, polls_peers: bool) -> Result<Rc<BoardsSnapshot>, Error> {
    if polls_peers { boards::polled_snapshot(api).await } else { boards::snapshot(api).await }
}

/// Adds the boards and the summary to the stored parts.
async fn assemble(
    api: &Api,
    caller: &Caller,
    snapshot: &BoardsSnapshot,
    mut status: ClusterStatus,
) -> ClusterStatus {
    status.boards.clone_from(&snapshot.boards);
    status.cluster.clone_from(&snapshot.cluster);
    status.is_partial = !stored::may_read_all(api, caller, &status).await;

    status.summarize();
    status
}
