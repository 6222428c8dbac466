//! A board whose settings have no devices any more: its list would let others wait for them.

use std::time::Duration;

use async_io::Timer;

use super::facts;
use crate::{
    device::{BoardList, DEVICES, DeviceName, Part, txn::delete},
    member::Cluster,
    types::{Bytes, Error, KeyRange, TxnRequest},
};

const RETRY: Duration = Duration::from_secs(5);

/// Deletes what this board has published before. Commands and wires stay, because the settings may come back.
pub async fn retire(cluster: Cluster) {
    cluster.replayed().await;
    loop {
        match step(&cluster).await {
            Ok(()) => return,
            Err(error) => {
                log::debug!("what this board has published of its devices is deleted later: {error}")
            }
        }
        Timer::after(RETRY).await;
        cluster.leader_change(false).await;
    }
}

async fn step(cluster: &Cluster) -> Result<(), Error> {
    let board = cluster.name();
    let key: Bytes = format!("{DEVICES}{board}").into_bytes().into();
    let (rows, _) = cluster.read_here(KeyRange::single(key.clone())).await?;
    let Some(row) = rows.first() else { return Ok(()) };
    let BoardList { devices, .. } = facts::list(&row.value).unwrap_or_default();
    let names = devices.unwrap_or_default().into_keys();
    let reports = names
        .flat_map(|name| [Part::State, Part::Info].map(|part| DeviceName::new(&board, &name).key(&part)));
    // More of them end with their lease, after a minute.
    let gone = [key].into_iter().chain(reports.take(OPS_MAX)).map(KeyRange::single);
    let success = gone.map(delete).collect();
    cluster.txn(TxnRequest { success, ..TxnRequest::default() }).await.map(drop)
}

/// A transaction is limited.
const OPS_MAX: usize = 100;
