//! Cleans up after a board whose config no longer has devices. Otherwise its old list would make
//! other boards wait for them.

use std::time::Duration;

use async_io::Timer;
use solder_base::types::{Error, KeyRange, TxnRequest};
use solder_control::device::txn::delete;
use solder_control::device::{BoardList, DeviceName, KeyPart};
use solder_node::member::Cluster;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Deletes the list, the states and the reports that this board has published. Commands and wires
/// stay, because the devices may be configured again.
pub async fn delete_published_keys(cluster: Cluster) {
    cluster.wait_replayed().await;
    while let Err(error) = try_delete(&cluster).await {
        log::debug!("cannot delete the device keys of this board yet: {error}");
        Timer::after(RETRY_INTERVAL).await;
        cluster.wait_current(true).await;
    }
}

async fn try_delete(cluster: &Cluster) -> Result<(), Error> {
    let (board, key) = (cluster.name(), BoardList::key(&cluster.name()));
    let (rows, _) = cluster.read_local(KeyRange::single(key.clone())).await?;
    let Some(row) = rows.first() else { return Ok(()) };
    let names =
        BoardList::parse(&row.value).and_then(|list| list.devices).unwrap_or_default().into_keys();
    let keys = |name: String| {
        [KeyPart::State, KeyPart::Info].map(|part| DeviceName::new(&board, &name).key(&part))
    };
    // Keys beyond the limit expire with their lease after a minute.
    let ranges = [key].into_iter().chain(names.flat_map(keys).take(OPS_MAX)).map(KeyRange::single);
    let success = ranges.map(delete).collect();
    cluster.txn(TxnRequest { success, ..TxnRequest::default() }).await.map(drop)
}

/// Keeps the transaction below the limit on operations.
const OPS_MAX: usize = 100;
