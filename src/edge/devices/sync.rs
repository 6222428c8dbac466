//! Reads the keys that the controller needs, and starts a watch at the same revision.

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::logging::RateLimit;
use solder_base::types::{Backoff, Error, KeyRange, Revision, scaled_timeout};
use solder_client::rpc::conditions::DEVICES_NOT_RUNNING;
use solder_control::device::controller::{is_relevant, remote_inputs_of};
use solder_control::device::{BoardList, DEVICES, KeyPart, KeyRow};
use solder_core::store::RevRecord;
use solder_node::member::{Cluster, WatchStream};

use super::key_migration::KeyMigration;

/// Failures are normal during an election, or while a board copies the store. They are logged once
/// they last this long.
const WARN_AFTER: Duration = Duration::from_secs(30);

pub(super) type KeySnapshot = (Vec<KeyRow>, WatchStream);

/// Converts a record of the store for the controller and the registry.
pub(super) fn key_row(record: RevRecord) -> KeyRow {
    let RevRecord { rev, key, value, lease, tombstone, .. } = record;
    KeyRow { rev, key, value, lease, tombstone }
}

/// Retries until it succeeds.
pub(super) async fn snapshot(cluster: Cluster, migration: KeyMigration) -> KeySnapshot {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    let mut warnings =
        RateLimit::backing_off().not_before(Instant::now() + scaled_timeout(WARN_AFTER));

    loop {
        // Wait until this board receives the cluster's changes.
        cluster.wait_current(true).await;
        let error = match read(&cluster, &migration).await {
            Ok(snapshot) => {
                cluster.clear(DEVICES_NOT_RUNNING);
                return snapshot;
            }
            Err(error) => error,
        };
        if warnings.try_acquire_for(error.clone(), Instant::now()).is_some() {
            let details = format!(
                "remote commands and wires do not work, because Solder cannot read their keys: {error}"
            );
            let fix = "Solder keeps retrying. If the keys are too large, delete unrelated keys under `devices/`";
            cluster.warn(DEVICES_NOT_RUNNING.with(details, fix));
        }
        Timer::after(backoff.next_pause()).await;
    }
}

/// Reads this board's keys at the latest revision (`Revision(0)`), and at the same revision the
/// reports of the other boards' devices that its automations read. Keys of renamed devices are
/// moved first.
async fn read(cluster: &Cluster, migration: &KeyMigration) -> Result<KeySnapshot, Error> {
    // Until then, other boards would take this board's reports for reports from a backup.
    cluster.wait_listed_as_started().await;
    migration.finish(cluster).await?;
    cluster.read_barrier().await?;
    let (board, all) = (cluster.name(), KeyRange::prefix(DEVICES.as_bytes()));
    let (records, revision) =
        cluster.read_matching(all.clone(), Revision(0), |key| is_relevant(&board, key)).await?;
    let mut rows: Vec<KeyRow> = records.into_iter().map(key_row).collect();

    for input in remote_inputs_of(&board, &rows) {
        if has_orphaned_reports(cluster, &input.board, revision).await? {
            continue;
        }
        let report = KeyRange::single(input.key(&KeyPart::Info));
        let (records, _) = cluster.read_matching(report, revision, |_| true).await?;
        rows.extend(records.into_iter().map(key_row));
    }
    Ok((rows, cluster.watch_after(all, revision)?))
}

/// Returns whether no current member wrote the reports of `board`. A restore brings back the
/// reports of all boards until their leases expire, and those old readings must not switch an
/// output.
async fn has_orphaned_reports(
    cluster: &Cluster,
    board: &str,
    revision: Revision,
) -> Result<bool, Error> {
    let (rows, _) =
        cluster.read_matching(KeyRange::single(BoardList::key(board)), revision, |_| true).await?;
    let Some(list) = rows.first().and_then(|row| BoardList::parse(&row.value)) else {
        return Ok(false);
    };

    // Older versions identify themselves less precisely.
    let has_author = cluster.started_members().iter().any(|member| {
        if !list.incarnation.is_empty() {
            list.incarnation == format!("{:x}", member.incarnation)
        } else if !list.member.is_empty() {
            list.member == member.id.to_string()
        } else {
            member.name == board
        }
    });
    Ok(!has_author)
}
