//! Reads the users and tokens of the cluster that a restore or a recovery replaces, from a data
//! directory or from a member's response.

use std::collections::BTreeMap;
use std::path::Path;

use solder_base::types::{ClusterId, EntryId, Membership, ROOT, Revision};
use solder_mvcc::store::Store;
use solder_peer::StoredCredentials;
use solder_replica::snapshot::{
    InternalKey, InternalKeys, Replay, Salvage, SnapshotError, open_offline,
};

use super::cluster_identity::ClusterSummary;
use super::inherited::InheritedTokens;
use super::lineage::BackupRelation;
use super::token_ledger::TokenState;

/// One board's copy of a cluster's data.
#[derive(Clone)]
pub struct Predecessor {
    pub cluster: ClusterSummary,
    pub membership: Membership,
    pub revision: Revision,
    pub inherited: InheritedTokens,
    /// Only part of the data was readable, so recent changes may be missing.
    pub is_damaged: bool,
    /// If false, `inherited` is empty because the tokens are unreadable.
    pub knows_tokens: bool,
    pub applied: EntryId,
}

impl Predecessor {
    /// Reads the data directory of a stopped member. Returns `None` if it has no store.
    pub fn read(data_dir: &Path) -> Result<Option<Predecessor>, SnapshotError> {
        let Some(offline) = open_offline(data_dir, Replay::All)? else { return Ok(None) };

        // The users are readable even if the store is incomplete.
        let is_complete = offline.is_complete();
        let store = offline.store;

        // A store that has failed its check can hide a revocation, or crash LMDB.
        let keys = if store.was_checked() { InternalKeys::from_store(&store).ok() } else { None };
        Predecessor::new(&store, keys, is_complete).map(Some)
    }

    pub fn from_salvage(salvage: &Salvage) -> Result<Predecessor, SnapshotError> {
        let keys = InternalKeys::from_store(salvage.store())?;
        Predecessor::new(salvage.store(), Some(keys), salvage.losses().is_empty())
    }

    fn new(
        store: &Store,
        keys: Option<InternalKeys>,
        is_complete: bool,
    ) -> Result<Predecessor, SnapshotError> {
        let cluster =
            ClusterSummary::new(store.cluster(), store.applied().index, &store.members()?);
        let knows_tokens = keys.is_some();
        let cluster_ids = [cluster.id, cluster.restored_from];
        Ok(Predecessor {
            cluster,
            membership: store.membership().clone(),
            revision: store.revision(),
            inherited: InheritedTokens::issued_by(keys.unwrap_or_default(), &cluster_ids),
            is_damaged: !is_complete || !knows_tokens,
            knows_tokens,
            applied: store.applied(),
        })
    }

    /// Decodes the response of a member of cluster `id`.
    pub fn from_member(id: ClusterId, stored: &StoredCredentials) -> Predecessor {
        let cluster = ClusterSummary::new(id, stored.applied.index, &stored.member_rows);
        let rows = stored.keys.iter().cloned().map(|(key, value, lease)| InternalKey {
            key,
            value,
            lease,
        });
        let keys = InternalKeys::new(rows.collect(), stored.leases.clone());

        Predecessor {
            inherited: InheritedTokens::issued_by(keys, &[id, cluster.restored_from]),
            cluster,
            membership: stored.membership.clone(),
            revision: stored.revision,
            is_damaged: false,
            knows_tokens: true,
            applied: stored.applied,
        }
    }

    /// Whether this copy has every change to credentials that the related copy `other` has.
    pub fn supersedes(&self, other: &Predecessor) -> bool {
        if self.cluster.id == other.cluster.id {
            return self.applied >= other.applied;
        }

        // A recovery keeps the cluster's identity, although the two logs diverge.
        let is_recovered = !self.cluster.identity().is_disjoint(&other.cluster.identity());
        let has_same_ca = false;
        !is_recovered
            && self.cluster.relation_to(&other.cluster, has_same_ca) == BackupRelation::Newer
    }

    /// Removes the credentials that `other` lacks. The two copies are from clusters that have split
    /// after the backup, so each may have different revocations.
    pub fn merge_revocations(
        &mut self,
        other: &Predecessor,
        backup: &ClusterSummary,
        saved_tokens: &InheritedTokens,
    ) {
        let (ours, theirs) = (&mut self.cluster.auth, &other.cluster.auth);
        ours.is_enabled |= theirs.is_enabled;
        ours.revision = ours.revision.max(theirs.revision);
        merge_entries(&mut ours.users, &theirs.users, &backup.auth.users);
        merge_entries(&mut ours.roles, &theirs.roles, &backup.auth.roles);
        if !other.knows_tokens {
            return;
        }

        let left_out = &other.cluster.left_out;
        let unrevoked = left_out.names(TokenState::Unrevoked, backup, saved_tokens);
        self.inherited.retain_shared(&other.inherited, &unrevoked);
        self.cluster.left_out.retain_shared(&left_out.with(&other.inherited), backup, saved_tokens);
    }
}

/// Keeps the users or roles that both sides have, and takes those that only the other side has
/// changed since the backup. Root always stays, because nobody else can manage the cluster.
fn merge_entries<T: Clone + PartialEq>(
    ours: &mut BTreeMap<String, T>,
    theirs: &BTreeMap<String, T>,
    saved: &BTreeMap<String, T>,
) {
    ours.retain(|name, _| name == ROOT || theirs.contains_key(name));

    for (name, entry) in theirs {
        let takes_theirs = match ours.get(name) {
            Some(own) => saved.get(name) == Some(own),
            None => name == ROOT,
        };
        if takes_theirs {
            ours.insert(name.clone(), entry.clone());
        }
    }
}
