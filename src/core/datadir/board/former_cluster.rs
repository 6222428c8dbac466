//! The cluster that this board has left through a restore or a recovery. The board looks for that
//! cluster's members, to detect a split.
//!
//! The file is `db/former-cluster.json`, so every version removes it together with the store.

use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_base::types::{MemberRow, NodeId};

use super::record;

#[derive(Default, Serialize, Deserialize)]
pub struct FormerCluster {
    pub members: Vec<FormerMember>,
}

#[derive(Serialize, Deserialize)]
pub struct FormerMember {
    pub name: String,
    pub peer_urls: Vec<String>,
    pub(crate) incarnation: u64,
    /// The ID under which the member knows this board, or 0. Each restore changes that ID.
    known_as: NodeId,
}

impl FormerCluster {
    /// Adds the members of a cluster in which this board had the ID `known_as`.
    pub(crate) fn add(&mut self, rows: &[MemberRow], known_as: NodeId) {
        let members = rows.iter().map(|row| FormerMember {
            name: row.name.clone(),
            peer_urls: row.peer_urls.clone(),
            incarnation: row.incarnation,
            known_as,
        });
        self.members.extend(members);
    }

    /// The ID under which the member at `url` knows this board. The member added first counts.
    pub fn own_id_at(&self, url: &str) -> NodeId {
        let has_url = |member: &&FormerMember| member.peer_urls.iter().any(|own| own == url);
        self.members.iter().find(has_url).map_or(NodeId(0), |member| member.known_as)
    }

    pub fn has_incarnation(&self, incarnation: u64) -> bool {
        self.members.iter().any(|member| member.incarnation == incarnation)
    }
}

/// Whether the board has left a cluster in which a member had this incarnation.
pub fn has_former_peer(data_dir: &Path, incarnation: u64) -> bool {
    let former = record::FORMER_CLUSTER.file(data_dir).load::<FormerCluster>();
    matches!(former, Ok(Some(former)) if former.has_incarnation(incarnation))
}
