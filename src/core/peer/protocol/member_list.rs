//! The wire format of the member list, from which a starting or joining board learns the cluster's
//! members before it has a copy of the store.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, ClusterId, NodeId};

/// The members, as the responding board knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberList {
    pub cluster: ClusterId,
    /// The responding board.
    pub member: NodeId,
    /// Ordered by ID. Empty if the responding board does not know the members yet.
    pub members: Vec<ListedMember>,
    /// The IDs of former members, which are never accepted again.
    pub removed: BTreeSet<NodeId>,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMember {
    pub id: NodeId,
    pub is_learner: bool,
    /// `MemberRow`, encoded.
    pub row: Bytes,
}
