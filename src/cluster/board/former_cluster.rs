//! The cluster that this board has left through a restore or a recovery. The board looks for that
//! cluster's members, to detect a split.
//!
//! The file is `db/former-cluster.json`, so every version removes it together with the store.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_base::system::{if_exists, write_atomic};
use solder_base::types::{MemberRow, NodeId};

const FILE_NAME: &str = "former-cluster.json";

#[derive(Serialize, Deserialize)]
pub(crate) struct FormerCluster {
    /// The member whose place this board has taken, or 0.
    pub(crate) own_id: NodeId,
    pub(crate) members: Vec<FormerMember>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FormerMember {
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<String>,
    pub(crate) incarnation: u64,
}

impl FormerCluster {
    pub(crate) fn new<'a>(own_id: NodeId, rows: impl Iterator<Item = &'a MemberRow>) -> Self {
        let members = rows.map(|row| FormerMember {
            name: row.name.clone(),
            peer_urls: row.peer_urls.clone(),
            incarnation: row.incarnation,
        });
        FormerCluster { own_id, members: members.collect() }
    }

    /// Returns `None` if this board has not left a cluster.
    pub(crate) fn read(db_dir: &Path) -> io::Result<Option<FormerCluster>> {
        let Some(json) = if_exists(fs::read(db_dir.join(FILE_NAME)))? else { return Ok(None) };
        Ok(Some(serde_json::from_slice(&json)?))
    }

    pub(crate) fn write(&self, db_dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(db_dir)?;
        let json = serde_json::to_string(self)?;
        write_atomic(&db_dir.join(FILE_NAME), &json)
    }

    pub(crate) fn has_incarnation(&self, incarnation: u64) -> bool {
        self.members.iter().any(|member| member.incarnation == incarnation)
    }
}
