//! Identifies the cluster that a store or a backup belongs to.
//!
//! A restore must know whether the data on the board comes from the same cluster as the backup. The
//! cluster ID cannot tell. As in etcd, it is derived from the settings, so every default
//! installation has the same ID.
//!
//! So Solder uses *incarnations*. An incarnation is a random number that a board draws when it
//! creates its data directory, and then publishes in the store's `members` table. A cluster's
//! *identity* is the set of the incarnations of its members and its founder. Two stores whose
//! identities overlap belong to one cluster.
//!
//! For example, a board with incarnation 7 founds a cluster and a board with 12 joins. A backup now
//! has the identity {7, 12}. Later, both boards are replaced by a board with 30. The identity is
//! then {7, 30}, which still overlaps with the backup's.
//!
//! The founder is stored in an extra row of the `members` table:
//!
//! ```text
//! | 0    | 1 ..                         | written empty           | optional           |
//! | 0xff | postcard(founder, ancestors) | postcard(backup, names) | postcard(left_out) |
//! ```
//!
//! The row is written when the store is created, and reaches other boards with their first copy of
//! the store. No log entry reads or changes it, so it affects no revision or hash. No member's row
//! starts with `0xff`, so the member table ignores it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_base::types::reserved::{IDENTITY_ROW, ROW_TAG, SETTINGS_ROW};
use solder_base::types::{
    AuthState, Bytes, ClusterId, ClusterRow, Index, MemberRow, NodeId, USERS_ROW,
};
use solder_mvcc::store::Store;
use solder_replica::snapshot::{SnapshotExtract, omitted_tokens};

use super::token_ledger::TokenLedger;
use crate::board::former_cluster::FormerCluster;
use crate::board::identity::Identity;
use crate::board::ids::derive_id;
use crate::board::record::FORMER_CLUSTER;

/// The stored part of a cluster's identity.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct IdentityRow {
    /// The incarnation of the board that founded or restored the cluster alone. `None` if several
    /// boards did so together, because they must start with equal stores.
    pub(super) founder: Option<u64>,
    /// A restore creates a cluster with a new identity. These are the incarnations of the clusters
    /// before it. Each maps to the log index up to which that cluster's changes to users and tokens
    /// were inherited. `lineage` computes and compares them.
    pub(super) ancestors: BTreeMap<u64, Index>,
    /// The unrevoked tokens that the restore has left out. A row may end before this field.
    #[serde(skip)]
    pub(super) left_out: TokenLedger,
}

/// Tokens that were left out, as a backup's fingerprint and their names. `decode` adds them to
/// `left_out`.
type NamesInBackup = (Option<u64>, Vec<String>);

impl IdentityRow {
    pub(super) fn founded_by(incarnation: u64) -> IdentityRow {
        IdentityRow { founder: Some(incarnation), ..IdentityRow::default() }
    }

    pub(super) fn encode(&self) -> (NodeId, Bytes) {
        let fields = (self, NamesInBackup::default(), &self.left_out);
        let bytes = postcard::serialize_with_flavor(&fields, vec![ROW_TAG])
            .expect("writing to a Vec cannot fail");
        (IDENTITY_ROW, bytes.into())
    }

    fn find(rows: &[(NodeId, Bytes)]) -> Option<IdentityRow> {
        let (_, row) = rows.iter().find(|(id, _)| *id == IDENTITY_ROW)?;
        IdentityRow::decode(row)
    }

    /// Ignores any fields that a newer version has appended.
    fn decode(bytes: &[u8]) -> Option<IdentityRow> {
        let (row, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[ROW_TAG])?).ok()?;
        let ((backup, names), rest): (NamesInBackup, _) = postcard::take_from_bytes(rest).ok()?;
        let mut left_out: TokenLedger = postcard::from_bytes(rest).unwrap_or_default();
        left_out.add_names(&names, backup.unwrap_or_default());
        Some(IdentityRow { left_out, ..row })
    }
}

/// What a store or a snapshot says about its cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterSummary {
    pub id: ClusterId,
    pub boards: Vec<MemberRow>,
    /// The member ID of each of the `boards`.
    board_ids: Vec<NodeId>,
    /// The users and roles.
    pub auth: AuthState,
    /// If a restore has kept the certificate authority (CA) of the backup's cluster, the ID of that
    /// cluster. Otherwise 0.
    pub restored_from: ClusterId,
    /// The unrevoked access tokens that the data lacks.
    pub left_out: TokenLedger,
    /// The tokens of which a plain snapshot has only the names.
    pub omitted_tokens: Vec<String>,
    /// The index of the last log entry that the data includes.
    pub(super) applied: Index,
    /// `None` if several boards founded the cluster, or if the data has no such row.
    pub(super) identity_row: Option<IdentityRow>,
}

impl ClusterSummary {
    /// Summarizes the rows of a `members` table. Unreadable members are left out.
    pub fn new(id: ClusterId, applied: Index, rows: &[(NodeId, Bytes)]) -> ClusterSummary {
        let mut summary = ClusterSummary { id, applied, ..ClusterSummary::default() };
        for (row_id, row) in rows {
            match *row_id {
                SETTINGS_ROW => {
                    // Unreadable settings count as the defaults, as on a running member.
                    let settings = ClusterRow::decode(row).unwrap_or_default();
                    summary.restored_from = ClusterId(settings.follows);
                }
                IDENTITY_ROW => summary.identity_row = IdentityRow::decode(row),
                USERS_ROW => {
                    // A server that cannot read its users rejects all clients.
                    let locked = AuthState { is_enabled: true, ..AuthState::default() };
                    summary.auth = AuthState::decode(row).unwrap_or(locked);
                }
                _ => {
                    if let Ok(board) = MemberRow::decode(row) {
                        summary.boards.push(board);
                        summary.board_ids.push(*row_id);
                    }
                }
            }
        }
        if let Some(row) = &summary.identity_row {
            summary.left_out = row.left_out.clone();
        }
        summary
    }

    pub(super) fn omitting(mut self, names: Vec<String>) -> ClusterSummary {
        for source in [self.id.0, self.fingerprint()] {
            self.left_out.add_names(&names, source);
        }
        ClusterSummary { omitted_tokens: names, ..self }
    }

    pub fn from_snapshot(snapshot: &SnapshotExtract) -> ClusterSummary {
        ClusterSummary::new(snapshot.head.cluster, snapshot.head.applied.index, &snapshot.members)
            .omitting(omitted_tokens(&snapshot.members))
    }

    /// The boards with their member IDs.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &MemberRow)> {
        self.board_ids.iter().copied().zip(&self.boards)
    }

    /// The incarnations of the members and the founder.
    pub fn identity(&self) -> BTreeSet<u64> {
        let mut incarnations: BTreeSet<_> =
            self.boards.iter().map(|board| board.incarnation).collect();
        if let Some(founder) = self.identity_row.as_ref().and_then(|row| row.founder) {
            incarnations.insert(founder);
        }

        // A member that has not published its incarnation has 0, which must not count as overlap.
        incarnations.remove(&0);
        incarnations
    }

    /// Whether the cluster has its own CA. Its members' rows then have their TLS keys. A board that
    /// was just restored with a CA has not published its key yet.
    pub fn has_ca(&self) -> bool {
        self.restored_from != ClusterId(0) || self.boards.iter().any(|board| !board.key.is_empty())
    }

    /// A hash of the cluster and its log position, by which a backup is recognized later.
    pub(super) fn fingerprint(&self) -> u64 {
        let inputs = self.identity().into_iter().chain([self.id.0, self.applied.0]);
        let bytes: Vec<u8> = inputs.flat_map(u64::to_be_bytes).collect();
        derive_id([&bytes[..]])
    }
}

/// Identifies the cluster to clients, whichever boards join or leave. Returns `None` if no founder
/// is recorded in `rows`, the store's `members` table.
pub fn founder_hash(rows: &[(NodeId, Bytes)]) -> Option<u64> {
    let founder = IdentityRow::find(rows).and_then(|row| row.founder);
    founder.map(|founder| derive_id([&founder.to_be_bytes()[..]]))
}

/// The incarnations of all ancestors, if this board restored the cluster alone. Empty on any
/// other board.
///
/// Boards of the old cluster may still be running and connecting to this board. It recognizes
/// them by these incarnations, and reports that the cluster is split.
pub fn former_incarnations(store: &Store, identity: &Identity) -> BTreeSet<u64> {
    // Opening the member has just read these rows, and has reported any error.
    let rows = store.members().unwrap_or_default();

    match IdentityRow::find(&rows) {
        Some(row) if row.founder == Some(identity.incarnation) => {
            row.ancestors.into_keys().collect()
        }
        _ => BTreeSet::new(),
    }
}

/// The incarnations by which a backup can be recognized as one of this cluster's, although they
/// belong to no current member. The boards of a static member list have none, because each must
/// be restored while the others already run.
pub fn ancestor_incarnations(store: &Store, identity: &Identity, data_dir: &Path) -> BTreeSet<u64> {
    let rows = store.members().unwrap_or_default();
    let summary = ClusterSummary::new(store.cluster(), Index(0), &rows);
    if !summary.has_ca() && summary.boards.len() > 1 {
        return BTreeSet::new();
    }

    let row = summary.identity_row.unwrap_or_default();
    let former = FORMER_CLUSTER.file(data_dir).load_if_intact::<FormerCluster>();

    let mut all = BTreeSet::from_iter(row.ancestors.into_keys().chain(row.founder));
    all.extend(former.unwrap_or_default().members.iter().map(|member| member.incarnation));
    all.retain(|id| ![0, identity.incarnation].contains(id));
    all.retain(|id| summary.boards.iter().all(|board| board.incarnation != *id));
    all
}
