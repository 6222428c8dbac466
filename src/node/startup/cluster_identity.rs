//! Tells whether two copies of a store, such as a backup and a board's data, are of one cluster.
//!
//! The cluster ID cannot tell. As in etcd, it is derived from the settings, so every default
//! installation has the same ID. A cluster's *identity* is a set of random numbers instead:
//!
//! - The number of the board that founded or restored the cluster alone. It outlives that board.
//! - The incarnations of the members. They also identify a cluster that several boards founded
//!   together, or that an older version founded.
//!
//! Copies that share a number are of one cluster. A restore creates a new identity, and records the
//! old numbers as *ancestors*.
//!
//! ```text
//! | 0    | 1 ..                                                   |
//! | 0xff | postcard(founder, ancestors, backup, undecided_tokens) |
//! ```
//!
//! This row of the `members` table is written when the store is created, and reaches other boards
//! with their first copy of the store. No log entry reads or changes it, so it affects no revision
//! or hash. No member's row starts with `0xff`, so older versions pass the row on and ignore it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use solder_base::types::{
    AuthState, Bytes, ClusterId, ClusterRow, Index, MemberRow, NodeId, USERS_ROW,
};
use solder_core::snapshot::SnapshotExtract;

use crate::board::ids::derive_id;
use crate::engine::opened::OpenedMember;

/// Rows of the `members` table that describe the cluster. No member has these IDs.
pub(super) const SETTINGS_ROW: NodeId = NodeId(0);
const IDENTITY_ROW: NodeId = NodeId(u64::MAX - 1);

/// The first byte of the identity row.
const TAG: u8 = 0xff;

/// Enough for ten restores of a cluster of 100 boards, in less than 20 KiB.
const ANCESTORS_MAX: usize = 1024;

/// The stored part of a cluster's identity.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct IdentityRow {
    /// The incarnation of the board that founded or restored the cluster alone.
    pub(super) founder: Option<u64>,
    /// The numbers of earlier clusters. Each has the log index up to which this cluster has
    /// inherited that cluster's changes to users and tokens.
    pub(super) ancestors: BTreeMap<u64, Index>,
    /// The fingerprint of the backup that this cluster was restored from.
    pub(super) backup: Option<u64>,
    /// The backup's access tokens that the restore left out, although no operator had revoked or
    /// rejected them. Another restore of that backup may bring them back.
    pub(super) undecided_tokens: Vec<String>,
}

impl IdentityRow {
    pub(super) fn founded_by(incarnation: u64) -> IdentityRow {
        IdentityRow { founder: Some(incarnation), ..IdentityRow::default() }
    }

    pub(super) fn encode(&self) -> (NodeId, Bytes) {
        let bytes = postcard::to_io(self, vec![TAG]).expect("writing to a Vec cannot fail");
        (IDENTITY_ROW, bytes.into())
    }

    /// Ignores any fields that a newer version has appended.
    fn decode(bytes: &[u8]) -> Option<IdentityRow> {
        postcard::from_bytes(bytes.strip_prefix(&[TAG])?).ok()
    }
}

/// How a board's data relates to a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupRelation {
    /// The data has all of the backup's changes to users and tokens, and possibly later changes.
    Newer,
    /// The data has the same origin as the backup, but may lack some of the backup's changes.
    Older,
    /// The data belongs to another cluster, such as the cluster that a new SD card starts with.
    Unrelated,
}

/// What a store or a snapshot says about its cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterSummary {
    pub id: ClusterId,
    pub boards: Vec<MemberRow>,
    pub auth: AuthState,
    /// The ID of the cluster whose CA a restore has kept, or 0.
    pub restored_from: ClusterId,
    applied: Index,
    row: Option<IdentityRow>,
}

impl ClusterSummary {
    /// Summarizes the rows of a `members` table. Unreadable members are left out.
    pub fn new(id: ClusterId, applied: Index, rows: &[(NodeId, Bytes)]) -> ClusterSummary {
        let mut summary = ClusterSummary { id, applied, ..ClusterSummary::default() };
        for (row_id, row) in rows {
            match *row_id {
                SETTINGS_ROW => {
                    let settings = ClusterRow::decode(row).unwrap_or_default();
                    summary.restored_from = ClusterId(settings.follows);
                }
                IDENTITY_ROW => summary.row = IdentityRow::decode(row),
                USERS_ROW => {
                    // A server that cannot read its users rejects all clients.
                    let locked = AuthState { is_enabled: true, ..AuthState::default() };
                    summary.auth = AuthState::decode(row).unwrap_or(locked);
                }
                _ => {
                    if let Ok(board) = MemberRow::decode(row) {
                        summary.boards.push(board);
                    }
                }
            }
        }
        summary
    }

    pub fn from_snapshot(snapshot: &SnapshotExtract) -> ClusterSummary {
        ClusterSummary::new(snapshot.head.cluster, snapshot.head.applied.index, &snapshot.members)
    }

    /// The random numbers that identify this cluster.
    pub fn identity(&self) -> BTreeSet<u64> {
        let mut numbers: BTreeSet<_> = self.boards.iter().map(|board| board.incarnation).collect();
        if let Some(founder) = self.row.as_ref().and_then(|row| row.founder) {
            numbers.insert(founder);
        }

        // 0 stands for an unknown incarnation.
        numbers.remove(&0);
        numbers
    }

    /// Whether the cluster has its own CA, which identifies the boards by their keys.
    pub fn has_ca(&self) -> bool {
        self.restored_from != ClusterId(0) || self.boards.iter().any(|board| !board.key.is_empty())
    }

    /// The access tokens of `backup` that the last restore left out, although no operator rejected
    /// them. In any other backup, the same names could belong to revoked tokens.
    pub fn undecided_tokens(&self, backup: &ClusterSummary) -> &[String] {
        match &self.row {
            Some(row) if row.backup == Some(backup.fingerprint()) => &row.undecided_tokens,
            _ => &[],
        }
    }

    /// Identifies this state of this cluster.
    pub(super) fn fingerprint(&self) -> u64 {
        let numbers = self.identity().into_iter().chain([self.id.0, self.applied.0]);
        let bytes: Vec<u8> = numbers.flat_map(u64::to_be_bytes).collect();
        derive_id([&bytes[..]])
    }

    /// Compares this data with a backup. `has_same_ca` means that both are known to use one CA.
    pub fn relation_to(&self, backup: &ClusterSummary, has_same_ca: bool) -> BackupRelation {
        let lineage = self.lineage();
        let known_up_to =
            backup.identity().iter().filter_map(|number| lineage.get(number).copied()).max();
        let has_common_origin = backup.lineage().keys().any(|number| lineage.contains_key(number));

        let has_all_changes = if has_common_origin {
            known_up_to.is_some_and(|index| index >= backup.applied)
        } else if self.continues_without_identity(backup, has_same_ca) {
            true
        } else {
            return BackupRelation::Unrelated;
        };

        // An old image of an SD card can overtake the backup's log index with other entries.
        if has_all_changes && self.auth.revision >= backup.auth.revision {
            BackupRelation::Newer
        } else {
            BackupRelation::Older
        }
    }

    /// Recognizes a cluster that an older version has restored, or whose members have all been
    /// replaced. A CA and the salt of a password hash are random, so they serve as evidence.
    fn continues_without_identity(&self, backup: &ClusterSummary, has_same_ca: bool) -> bool {
        let has_same_id = backup.id == self.id || backup.id == self.restored_from;
        let has_same_hash = self.auth.users.iter().any(|(name, user)| {
            let saved = backup.auth.users.get(name);
            user.password.is_some() && saved.is_some_and(|saved| saved.password == user.password)
        });
        self.row.is_none() && has_same_id && (has_same_ca || has_same_hash)
    }

    /// The numbers of this cluster and its ancestors, each with the index up to which it is known.
    fn lineage(&self) -> BTreeMap<u64, Index> {
        let mut lineage = self.row.as_ref().map(|row| row.ancestors.clone()).unwrap_or_default();
        for number in self.identity() {
            lineage.insert(number, self.applied);
        }
        lineage
    }

    /// The ancestors of a cluster that is restored from this backup, in place of `replaced`.
    pub(super) fn ancestors_after_restore(
        &self,
        replaced: Option<(&ClusterSummary, BackupRelation)>,
    ) -> BTreeMap<u64, Index> {
        let mut ancestors = self.lineage();
        let mut parents = self.identity();

        if let Some((data, relation)) = replaced
            && relation != BackupRelation::Unrelated
        {
            parents.extend(data.identity());
            for (number, index) in data.lineage() {
                let known_up_to = ancestors.entry(number).or_default();
                if relation == BackupRelation::Newer {
                    *known_up_to = index.max(*known_up_to);
                }
            }
        }

        if ancestors.len() > ANCESTORS_MAX {
            ancestors.retain(|number, _| parents.contains(number));
        }
        ancestors
    }
}

impl OpenedMember {
    /// If this board was restored alone, returns the incarnations of the old cluster's members.
    pub fn former_incarnations(&self) -> BTreeSet<u64> {
        // Opening the member has just read these rows, and has reported any error.
        let rows = self.store.members().unwrap_or_default();
        let row = rows.iter().find(|(id, _)| *id == IDENTITY_ROW);

        match row.and_then(|(_, row)| IdentityRow::decode(row)) {
            Some(row) if row.founder == Some(self.identity.incarnation) => {
                row.ancestors.into_keys().collect()
            }
            _ => BTreeSet::new(),
        }
    }
}
