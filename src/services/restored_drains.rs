//! The file `past/drains.json`, which passes a board's drains to its next member.
//!
//! A drain is stored under a member ID, and a restored or replaced board has a new ID. Before that
//! board publishes any service, it stores the drains under its new ID, and deletes the file.
//!
//! ```text
//!   {"cluster":7,"member":12,"drains":[[null,"new power supply"],["web","upgrade"]]}
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_io::Timer;
use serde::{Deserialize, Serialize};
use solder_base::blocking::unblock;
use solder_base::types::{ClusterId, Error, KeyRange, NodeId};
use solder_cluster::board::{self, record};
use solder_cluster::member::Cluster;
use solder_cluster::startup::replay_whole_wal;
use solder_raft_store::snapshot::{self, InternalKey, InternalKeys};
use solder_raft_store::store::RevRecord;

use crate::drain::{DRAINS_PREFIX, DrainTable, DrainTarget};

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The drains that a member had.
#[derive(Serialize, Deserialize)]
pub struct RestoredDrains {
    cluster: u64,
    member: u64,
    /// The instance, or `None` for the whole board, and the reason.
    drains: Vec<(Option<String>, String)>,
}

impl RestoredDrains {
    /// Picks a member's drains from the keys of a cluster.
    pub fn select<'a>(
        cluster: ClusterId,
        member: NodeId,
        keys: impl IntoIterator<Item = &'a RevRecord>,
    ) -> RestoredDrains {
        let mut table = DrainTable::default();
        for key in keys {
            table.apply(key);
        }

        let own = table.reasons.into_iter().filter(|(target, _)| target.member == member);
        let drains = own.map(|(target, reason)| (target.id, reason)).collect();
        RestoredDrains { cluster: cluster.0, member: member.0, drains }
    }

    /// Reads the drains of a stopped board. If its store is damaged, only its cluster knows them.
    pub fn from_data_dir(data_dir: &Path) -> Option<RestoredDrains> {
        if let Some(pending) = RestoredDrains::read(data_dir) {
            return Some(pending);
        }

        let cluster = board::cluster(data_dir).ok()?;
        let member = board::member_id(data_dir).ok()?;
        let mut drains = Vec::new();
        for row in read_private_keys(data_dir).unwrap_or_default() {
            if let Some(target) = DrainTarget::parse(&row.key)
                && target.member == member
            {
                drains.push((target.id, String::from_utf8_lossy(&row.value).into_owned()));
            }
        }
        Some(RestoredDrains { cluster: cluster.0, member: member.0, drains })
    }

    /// The drained instances. `None` is the whole board.
    pub fn instances(&self) -> impl Iterator<Item = Option<&str>> {
        self.drains.iter().map(|(id, _)| id.as_deref())
    }

    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        Ok(record::DRAINS.file(data_dir).store(self)?)
    }

    pub(crate) fn read(data_dir: &Path) -> Option<RestoredDrains> {
        record::DRAINS.file(data_dir).load_if_intact()
    }

    /// Stores the drains for this member, and retries until that succeeds.
    pub(crate) async fn adopt(self, cluster: Cluster, data_dir: PathBuf) {
        let is_same_cluster = board::cluster(&data_dir).is_ok_and(|id| id.0 == self.cluster);
        while let Err(error) = self.store(&cluster, is_same_cluster).await {
            log::debug!("cannot restore this board's drains yet: {error}");
            Timer::after(RETRY_DELAY).await;
        }

        if let Err(error) = unblock(move || record::DRAINS.file(&data_dir).remove()).await {
            log::warn!("{error}. Its drains return at the next start");
        }
    }

    async fn store(&self, cluster: &Cluster, is_same_cluster: bool) -> Result<(), Error> {
        cluster.read_barrier().await?;

        // A cluster that has kept running knows which drains began or ended after the backup.
        let drains = if is_same_cluster {
            let keys = cluster.read_hidden(KeyRange::prefix(DRAINS_PREFIX.as_bytes())).await?;
            RestoredDrains::select(ClusterId(self.cluster), NodeId(self.member), &keys).drains
        } else {
            self.drains.clone()
        };

        for (id, reason) in drains {
            DrainTarget { member: cluster.id(), id }.write(cluster, Some(&reason)).await?;
        }
        Ok(())
    }
}

fn read_private_keys(data_dir: &Path) -> Option<Vec<InternalKey>> {
    let mut store = snapshot::open_read_only(data_dir).ok()??;
    if store.receive_mark().is_some() {
        return None;
    }

    // This also checks the store. Reading a damaged store could crash LMDB.
    replay_whole_wal(&mut store, data_dir).ok()?;
    Some(InternalKeys::from_store(&store).ok()?.rows)
}
