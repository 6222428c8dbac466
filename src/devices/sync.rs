//! Reads the keys that the controller needs, and starts a watch at the same revision.

use std::time::Duration;

use async_io::Timer;

use super::moving::Mover;
use crate::{
    device::{
        DEVICES, Part,
        controller::{Backoff, is_relevant, wired_inputs},
    },
    logging::Reminder,
    member::{Cluster, WatchStream},
    store::RevRecord,
    types::{Error, KeyRange, Revision},
};

/// Failures are normal during an election, or while a board copies the store. They are logged once they last this long.
const QUIET_FAILURES: Duration = Duration::from_secs(30);

pub(super) struct Snapshot {
    pub(super) rows: Vec<RevRecord>,
    pub(super) watch: WatchStream,
}

/// Retries until it succeeds.
pub(super) async fn snapshot(cluster: Cluster, mover: Mover) -> Snapshot {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    let (mut reminder, started) = (Reminder::after(QUIET_FAILURES), std::time::Instant::now());
    loop {
        cluster.leader_change(false).await;
        match read(&cluster, &mover).await {
            Ok(snapshot) => return snapshot,
            Err(error) if reminder.is_due(error.to_string(), started.elapsed()) => {
                log::error!(
                    "cannot read the keys of devices, so remote commands and wires do not work: {error}. Retrying"
                );
            }
            Err(_) => {}
        }
        Timer::after(backoff.next_pause()).await;
    }
}

async fn read(cluster: &Cluster, mover: &Mover) -> Result<Snapshot, Error> {
    mover.finish(cluster).await?;
    cluster.read_barrier().await?;
    let (board, all) = (cluster.name(), KeyRange::prefix(DEVICES.as_bytes()));
    let (mut rows, revision) =
        cluster.read_matching(all.clone(), Revision(0), |key| is_relevant(&board, key)).await?;
    for input in wired_inputs(&board, &rows) {
        rows.extend(
            cluster.read_matching(KeyRange::single(input.key(&Part::Info)), revision, |_| true).await?.0,
        );
    }
    Ok(Snapshot { rows, watch: cluster.watch_after(all, revision)? })
}
