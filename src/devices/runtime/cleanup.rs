//! Cleans up after a board whose config no longer has devices. Otherwise its old list would make
//! other boards wait for them.
//!
//! A board publishes its [`BoardList`], and the state and [`Report`](solder_device_logic::Report)
//! of each device.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_base::types::txn::delete;
use solder_base::types::{Error, KeyRange, TxnRequest};
use solder_datadir::board::record::RULES;
use solder_device_logic::{BoardList, DeviceName, KeyPart};
use solder_member::Cluster;

use super::deleted_outputs::DeletedOutputs;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps the transaction below the limit on operations.
const DEVICE_KEYS_MAX: usize = 100;

/// Deletes the list, the states and the reports that this board has published. Commands, rules,
/// limits and counts stay, because the devices may be configured again.
///
/// The rules are paused, unless the config still has devices and only turns GPIO off.
pub async fn delete_published_keys(cluster: Cluster, data_dir: PathBuf, has_devices: bool) {
    cluster.wait_replayed().await;

    let deleted = DeletedOutputs::load(&cluster, &data_dir).await;
    if !has_devices {
        deleted.update(&BTreeMap::new(), &BTreeMap::new()).await;
    }
    if !deleted.is_empty()
        && let Err(error) = unblock(move || RULES.file(&data_dir).remove()).await
    {
        log::warn!("cannot delete the spare copy of the rules: {error}. Check the disk");
    }

    while let Err(error) = try_delete(&cluster, &deleted).await {
        log::debug!("cannot delete the device keys of this board yet: {error}");
        Timer::after(RETRY_INTERVAL).await;
        // Wait until this board receives the cluster's changes.
        cluster.wait_current(true).await;
    }
}

async fn try_delete(cluster: &Cluster, deleted: &DeletedOutputs) -> Result<(), Error> {
    deleted.pause_in_cluster().await?;

    let board = cluster.name();
    let list_key = BoardList::key(&board);
    let (rows, _) = cluster.read_local(KeyRange::single(list_key.clone())).await?;
    let Some(row) = rows.first() else { return Ok(()) };
    let devices = BoardList::parse(&row.value).unwrap_or_default().devices;

    let mut keys = vec![list_key];
    for name in devices.into_keys() {
        let device = DeviceName::new(&board, &name);
        keys.push(device.key(&KeyPart::State));
        keys.push(device.key(&KeyPart::Info));
    }
    // Keys beyond the limit expire with their lease after a minute.
    keys.truncate(1 + DEVICE_KEYS_MAX);

    let success = keys.into_iter().map(|key| delete(KeyRange::single(key))).collect();
    cluster.txn(TxnRequest { success, ..TxnRequest::default() }).await?;
    Ok(())
}
