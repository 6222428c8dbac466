//! The file `past/drains.json`, which passes a board's drains to its next member.
//!
//! `drain_handover` stores these drains unless the cluster knows better, and deletes the file.
//!
//! ```text
//!   {"cluster":7,"member":12,"drains":[[null,"new power supply"],["web","upgrade"]]}
//! ```

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_base::types::{ClusterId, NodeId};
use solder_datadir::board::{self, record};
use solder_mvcc::store::RevRecord;
use solder_replica::snapshot::{self, InternalKey, InternalKeys, Replay};

use crate::drain::{DrainTable, DrainTarget};

/// The drains that a member had.
#[derive(Serialize, Deserialize)]
pub struct RestoredDrains {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    /// The instance, or `None` for the whole board, and the reason.
    pub(crate) drains: Vec<(Option<String>, String)>,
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
}

fn read_private_keys(data_dir: &Path) -> Option<Vec<InternalKey>> {
    let store = snapshot::open_offline(data_dir, Replay::All).ok()??.into_store().ok()?;
    Some(InternalKeys::from_store(&store).ok()?.rows)
}
