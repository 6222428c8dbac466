//! Decides whether the data on a board is newer than a backup that is about to replace it.
//!
//! A restore must not bring back a password or access token that was revoked after the backup. So
//! it keeps the board's users and tokens if they are newer. Log indexes show which side is newer,
//! but only within one cluster, and each restore starts a new cluster.
//!
//! A cluster is identified by a set of *incarnations*, the random IDs of its boards' data
//! directories, which `identity()` returns. A store's *lineage* covers its own cluster and its
//! *ancestors*, the clusters that it was restored from. It maps each of their incarnations to a log
//! index. The store has that cluster's changes to users and tokens up to this index.
//!
//! For example, cluster {7} was backed up at index 100 and restored as cluster {9}, which has now
//! reached index 150. Its lineage is {7: 100, 9: 150}:
//!
//! | Backup        | The data is | Because                                      |
//! |---------------|-------------|----------------------------------------------|
//! | {7} at 80     | `Newer`     | it has the changes of {7} up to 100          |
//! | {7} at 120    | `Older`     | it lacks the changes of {7} after 100        |
//! | {8}, from {7} | `Older`     | it has the same ancestor, but nothing of {8} |
//! | {5}           | `Unrelated` | the lineages have no incarnation in common   |

use std::collections::BTreeMap;

use bcrypt::HashParts;
use solder_base::types::{Index, PasswordHash};

use super::cluster_identity::ClusterSummary;

/// The limit on stored incarnations. It is enough for ten restores of a cluster of 100 boards, in
/// less than 20 KiB.
const ANCESTORS_MAX: usize = 1024;

/// The log index for each incarnation.
type Lineage = BTreeMap<u64, Index>;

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

impl ClusterSummary {
    /// Compares a board's data (`self`) with a backup. `has_same_ca` means that both are known to
    /// use one certificate authority (CA).
    pub fn relation_to(&self, backup: &ClusterSummary, has_same_ca: bool) -> BackupRelation {
        let has_reached_backup = if have_common_origin(self, backup) {
            has_reached(self, backup)
        } else if is_unrecorded_successor(self, backup, has_same_ca) {
            // There is no index to compare, so the check below decides alone.
            true
        } else {
            return BackupRelation::Unrelated;
        };

        // The index is not proof: a board that runs from an old image of its SD card can pass the
        // backup's index with other entries. So also compare the auth revision, which counts the
        // changes to users and roles.
        if has_reached_backup && self.auth.revision >= backup.auth.revision {
            BackupRelation::Newer
        } else {
            BackupRelation::Older
        }
    }
}

fn lineage_of(store: &ClusterSummary) -> Lineage {
    let mut lineage = match &store.identity_row {
        Some(row) => row.ancestors.clone(),
        None => Lineage::new(),
    };
    for incarnation in store.identity() {
        lineage.insert(incarnation, store.applied);
    }
    lineage
}

/// Whether any cluster appears in both lineages.
fn have_common_origin(data: &ClusterSummary, backup: &ClusterSummary) -> bool {
    let data_lineage = lineage_of(data);
    lineage_of(backup).keys().any(|incarnation| data_lineage.contains_key(incarnation))
}

/// Whether `data` has followed the backup's own cluster at least up to the backup. The backup's
/// ancestors do not count here, because their indexes refer to other logs.
fn has_reached(data: &ClusterSummary, backup: &ClusterSummary) -> bool {
    let data_lineage = lineage_of(data);
    backup.identity().iter().any(|incarnation| {
        data_lineage.get(incarnation).is_some_and(|&index| index >= backup.applied)
    })
}

/// Whether `data` continues the backup's cluster although they share no incarnation.
///
/// That can happen to a store without an identity row, which would have recorded the founder and
/// the ancestors, after a restore or once all its members have been replaced.
fn is_unrecorded_successor(
    data: &ClusterSummary,
    backup: &ClusterSummary,
    has_same_ca: bool,
) -> bool {
    let has_same_id = backup.id == data.id || backup.id == data.restored_from;

    // All default installations have the same ID, so something random must match too: the CA, or a
    // password hash, which has a random salt.
    let has_same_hash = data.auth.users.iter().any(|(name, user)| {
        let saved = backup.auth.users.get(name);
        let has_salt = user.password.as_ref().is_some_and(is_bcrypt);
        has_salt && saved.is_some_and(|saved| saved.password == user.password)
    });

    data.identity_row.is_none() && has_same_id && (has_same_ca || has_same_hash)
}

/// The ancestors to record for a cluster that is restored from `backup`. `replaced` is the data
/// that was on the board before, which also becomes an ancestor if it is related to the backup.
pub(super) fn ancestors_after_restore(
    backup: &ClusterSummary,
    replaced: Option<(&ClusterSummary, BackupRelation)>,
) -> Lineage {
    let mut ancestors = lineage_of(backup);
    let mut direct_ancestors = backup.identity();

    if let Some((data, relation)) = replaced
        && relation != BackupRelation::Unrelated
    {
        direct_ancestors.extend(data.identity());

        for (incarnation, index) in lineage_of(data) {
            // Index 0 records that the cluster is related, without claiming any of its changes.
            let inherited_up_to = ancestors.entry(incarnation).or_insert(Index(0));

            // Only newer data is sure to pass its users and tokens on to the restored cluster.
            if relation == BackupRelation::Newer {
                *inherited_up_to = index.max(*inherited_up_to);
            }
        }
    }

    // Each restore adds incarnations. At the limit, forget the earlier generations, whose backups
    // may then count as unrelated.
    if ancestors.len() > ANCESTORS_MAX {
        ancestors.retain(|incarnation, _| direct_ancestors.contains(incarnation));
    }
    ancestors
}

/// Returns whether this is a real hash, which has a random salt.
fn is_bcrypt(hash: &PasswordHash) -> bool {
    hash.0.parse::<HashParts>().is_ok()
}
