//! The cluster that this board has left through a restore or a recovery. The board looks for that
//! cluster's members, to detect a split.
//!
//! The file is `db/former-cluster.json`, so every version removes it together with the store.

use serde::{Deserialize, Serialize};
use solder_base::types::{MemberRow, NodeId};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct FormerCluster {
    pub(crate) members: Vec<FormerMember>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FormerMember {
    pub(crate) name: String,
    pub(crate) peer_urls: Vec<String>,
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
    pub(crate) fn own_id_at(&self, url: &str) -> NodeId {
        let has_url = |member: &&FormerMember| member.peer_urls.iter().any(|own| own == url);
        self.members.iter().find(has_url).map_or(NodeId(0), |member| member.known_as)
    }

    pub(crate) fn has_incarnation(&self, incarnation: u64) -> bool {
        self.members.iter().any(|member| member.incarnation == incarnation)
    }
}
