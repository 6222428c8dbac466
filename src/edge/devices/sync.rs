//! Reads the keys that the controller needs, and starts a watch at the same revision.

use std::time::Duration;

use async_io::Timer;
use solder_base::{
    logging::Reminder,
    types::{Backoff, Error, KeyRange, Revision, scaled},
};
use solder_client::rpc::conditions::DEVICES_NOT_RUNNING;
use solder_control::device::{
    DEVICES, Part,
    controller::{is_relevant, wired_inputs},
};
use solder_core::store::RevRecord;
use solder_node::member::{Cluster, WatchStream};

use super::moving::Mover;

/// Failures are normal during an election, or while a board copies the store. They are logged once they last this long.
const QUIET_FAILURES: Duration = Duration::from_secs(30);

pub(super) type Snapshot = (Vec<RevRecord>, WatchStream);

/// Retries until it succeeds.
pub(super) async fn snapshot(cluster: Cluster, mover: Mover) -> Snapshot {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    let (mut reminder, started) = (Reminder::after(scaled(QUIET_FAILURES)), std::time::Instant::now());
    loop {
        cluster.until_current(true).await;
        let error = match read(&cluster, &mover).await {
            Ok(snapshot) => {
                cluster.clear(DEVICES_NOT_RUNNING);
                return snapshot;
            }
            Err(error) => error,
        };
        if reminder.is_due(error.to_string(), started.elapsed()) {
            let details = format!("remote commands and wires do not work: cannot read their keys: {error}");
            let fix = "Solder keeps retrying. If the keys are too large, delete what does not belong below `devices/`";
            cluster.warn(DEVICES_NOT_RUNNING.with(details, fix));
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
        let report = KeyRange::single(input.key(&Part::Info));
        rows.extend(cluster.read_matching(report, revision, |_| true).await?.0);
    }
    Ok((rows, cluster.watch_after(all, revision)?))
}
