//! Creates a data directory from a snapshot, for a member of a new cluster. The result is what
//! `open` would create for a new cluster, but with the snapshot's data.
//!
//! `Mode` lists the three cases. The *CA* is the cluster's own certificate authority, which it has
//! if boards join by invite URL.

use std::io;
use std::path::Path;

use solder_base::types::{AuthState, Bytes, ClusterId, Membership, NodeId, Revision};
use solder_peer::{CaBackup, IdentityError, TlsIdentity};
use solder_replica::snapshot::{self, BlockSource, RestoreOptions, RestoreReport, SnapshotError};

use super::cluster_identity::{ClusterSummary, IdentityRow};
use super::founding::{initial_identity, initial_membership, new_identity, restored_membership};
use super::inherited::InheritedTokens;
use super::lineage::{BackupRelation, ancestors_after_restore};
use super::token_ledger::TokenLedger;
use crate::board::data_dir::{lock_data_dir, random_id, tls_dir};
use crate::board::former_cluster::FormerCluster;
use crate::board::identity::Identity;
use crate::board::ids::derive_id;
use crate::board::options::{Bootstrap, Options};
use crate::board::record::FORMER_CLUSTER;

/// How the new cluster starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// One board, with the old CA or a new one. It gets random IDs, and the other boards join it.
    AloneWithCa,
    /// One board without a CA. Its IDs are derived from its settings, as in etcd.
    Alone,
    /// Every board in `--initial-cluster` is restored from the same snapshot, and derives the same
    /// `static_cluster_id`.
    Static,
}

/// The program that saved a snapshot.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum SnapshotOrigin {
    #[default]
    Solder,
    /// The snapshot's cluster ID is a checksum of its data.
    Etcd,
}

/// The options of a restore.
#[derive(Clone, Copy, Default)]
pub struct RestoreConfig<'a> {
    /// Raises the revision by this much, so that revisions that clients saw after the snapshot are
    /// not reused.
    pub bump_revision: u64,
    /// Marks the newest revision as compacted, so that watches that resume from an older revision
    /// must start over.
    pub mark_compacted: bool,
    /// The raised revision, if it should go into the cluster ID. Mirrors otherwise recognize a
    /// restore only by a revision that has gone back. Static members that were restored to
    /// different revisions then also reject each other.
    pub revision_in_id: Option<Revision>,
    pub origin: SnapshotOrigin,
    /// The CA of the snapshot's cluster. If given, the certificates that it signed stay valid.
    pub ca: Option<&'a CaBackup>,
    /// The access tokens and invitations for the new cluster. `None` keeps those in the snapshot.
    pub inherited: Option<&'a InheritedTokens>,
    /// The unrevoked tokens that the new cluster lacks. Another restore can bring them back.
    pub left_out: Option<&'a TokenLedger>,
    /// The users and roles for the new cluster. `None` keeps those in the snapshot.
    pub auth: Option<&'a AuthState>,
    /// The newest data on this board or on a running member, and how it relates to the snapshot.
    pub replaced: Option<(&'a ClusterSummary, BackupRelation)>,
}

/// Fills the directory in `options`, which must have no member. `backup` describes the snapshot.
///
/// Fails if the snapshot is corrupt or the disk is full. The directory is then incomplete, so it
/// should be the scratch directory of a `swap`.
pub fn restore(
    snapshot: &mut dyn BlockSource,
    backup: &ClusterSummary,
    options: &Options,
    config: RestoreConfig<'_>,
) -> Result<RestoreReport, SnapshotError> {
    let is_alone = matches!(options.start, Bootstrap::Alone);
    if config.ca.is_some() && !is_alone {
        return Err(SnapshotError::NoStore {
            path: options.data_dir.clone(),
            what: "--with-authority cannot be used with --initial-cluster. Remove \
                   --initial-cluster: this board starts alone, and the other boards join with an \
                   invite URL",
        });
    }

    let has_ca = config.ca.is_some() || (is_alone && needs_new_ca(backup, options, config));
    let mode = if has_ca {
        Mode::AloneWithCa
    } else if is_alone {
        Mode::Alone
    } else {
        Mode::Static
    };

    let changed_users = config.auth.filter(|auth| **auth != backup.auth).map(AuthState::encode);
    let plan = RestorePlan { backup, options, config, mode, changed_users };
    let identity = plan.create_identity();
    let former = plan.former_cluster();
    let restore = plan.into_restore_options(&identity);

    let dir = &options.data_dir;
    let failed = |error| SnapshotError::io(dir, "cannot be initialized", error);
    write_identity(dir, identity).map_err(failed)?;
    if let Some(former) = former {
        FORMER_CLUSTER.file(dir).store(&former).map_err(|error| failed(error.into()))?;
    }
    if has_ca {
        create_keys(&tls_dir(dir), config.ca).map_err(|error| failed(io::Error::other(error)))?;
    }
    snapshot::restore(snapshot, dir, &restore, fastrand::Rng::new())
}

/// Returns whether the old cluster had a CA, and this board is configured to use one. The lost CA
/// is then replaced immediately. Without a CA, the board would not listen for peers, and neither
/// side would notice if the old cluster is still running.
fn needs_new_ca(backup: &ClusterSummary, options: &Options, config: RestoreConfig<'_>) -> bool {
    let related_data_has_ca = config
        .replaced
        .is_some_and(|(data, relation)| relation != BackupRelation::Unrelated && data.has_ca());
    let had_ca = backup.has_ca() || related_data_has_ca;
    had_ca && options.membership.peer_network.is_some()
}

/// Everything that determines the new cluster.
struct RestorePlan<'a> {
    backup: &'a ClusterSummary,
    options: &'a Options,
    config: RestoreConfig<'a>,
    mode: Mode,
    /// The encoded users and roles, if they differ from those in the snapshot.
    changed_users: Option<Bytes>,
}

impl RestorePlan<'_> {
    /// The contents of the new `member.toml`.
    fn create_identity(&self) -> Identity {
        // IDs derived from the settings could equal the old cluster's IDs, and the old members
        // would then accept this member's certificate.
        let mut identity = if self.mode == Mode::AloneWithCa {
            new_identity(ClusterId(random_id()), NodeId(random_id()), self.options.name.clone())
        } else {
            initial_identity(self.options)
        };

        if let Some(revision) = self.config.revision_in_id {
            let parts = [identity.cluster.0.to_be_bytes(), revision.0.to_be_bytes()];
            identity.cluster = ClusterId(derive_id([parts.as_flattened()]));
        }

        if self.mode == Mode::Static {
            // An operator may import each etcd member's own database. If one of those lags behind,
            // the members must reject each other, because Raft would never repair the difference.
            if self.config.origin == SnapshotOrigin::Etcd {
                let ids = [identity.cluster, self.backup.id].map(|id| id.0.to_be_bytes());
                identity.cluster = ClusterId(derive_id([ids.as_flattened()]));
            }

            let users = self.changed_users.as_ref();
            identity.cluster = static_cluster_id(identity.cluster, users, self.config.inherited);
        }
        identity
    }

    /// The boards that may still run the old cluster. Static members are all restored in place, and
    /// a single board without a CA has no peers.
    fn former_cluster(&self) -> Option<FormerCluster> {
        let related =
            self.config.replaced.filter(|(_, relation)| *relation != BackupRelation::Unrelated);
        let clusters = || related.map(|(data, _)| data).into_iter().chain([self.backup]);
        let has_peers = match self.mode {
            Mode::AloneWithCa => true,
            Mode::Alone => clusters().any(|cluster| cluster.boards.len() > 1),
            Mode::Static => false,
        };

        let mut former = FormerCluster::default();
        for cluster in clusters() {
            let own = cluster.members().find(|(_, row)| row.name == self.options.name);
            former.add(&cluster.boards, own.map_or(NodeId(0), |(id, _)| id));
        }
        has_peers.then_some(former)
    }

    /// The new cluster's membership, and the rows of its member table.
    fn membership(&self, identity: &Identity) -> (Membership, Vec<(NodeId, Bytes)>) {
        let (membership, mut rows) = if self.mode == Mode::AloneWithCa {
            // The ID is 0 if the CA is new.
            let ca_cluster = self.config.ca.map(CaBackup::cluster).unwrap_or_default();
            restored_membership(self.options, identity.member, ca_cluster)
        } else {
            initial_membership(self.options)
        };

        // Record where the cluster came from, so that later restores recognize its old backups. The
        // incarnation is the random ID of the new data directory.
        let identity_row = IdentityRow {
            founder: (self.mode != Mode::Static).then_some(identity.incarnation),
            ancestors: ancestors_after_restore(self.backup, self.config.replaced),
            left_out: self.config.left_out.cloned().unwrap_or_default(),
        };
        rows.push(identity_row.encode());
        (membership, rows)
    }

    fn into_restore_options(self, identity: &Identity) -> RestoreOptions {
        let config = self.config;
        let (membership, members) = self.membership(identity);
        let source_cluster = config.ca.map_or(self.backup.id, CaBackup::cluster);

        RestoreOptions {
            cluster: identity.cluster,
            membership,
            members,
            member: identity.member,
            bump_revision: config.bump_revision,
            mark_compacted: config.mark_compacted,
            // A backup of a full store may be the only copy, so only an import must fit the quota.
            quota_bytes: (config.origin == SnapshotOrigin::Etcd)
                .then_some(self.options.storage.quota_bytes),
            // The snapshot must belong to this cluster, whose members are then marked as removed.
            source_cluster: (self.mode == Mode::AloneWithCa).then_some(source_cluster),
            internal_keys: config.inherited.map(|tokens| tokens.reassigned_to(identity.cluster)),
            users: self.changed_users,
            lmdb: self.options.storage.lmdb.clone(),
            wal_segment_bytes: self.options.storage.wal_segment_bytes,
        }
    }
}

fn write_identity(path: &Path, identity: Identity) -> io::Result<()> {
    let dir = lock_data_dir(path).map_err(io::Error::other)?;
    dir.ensure_identity(|| identity).map_err(io::Error::other)?;
    Ok(())
}

/// Creates the board's key and certificate. Also creates a CA unless `ca` is given.
fn create_keys(dir: &Path, ca: Option<&CaBackup>) -> Result<(), IdentityError> {
    match ca {
        Some(ca) => ca.found_cluster(dir),
        None => TlsIdentity::open_or_create(dir)?.found_cluster(),
    }
}

/// The ID of a cluster whose members are restored one by one.
///
/// Raft assumes that the members start with equal stores. So everything that a board adds to the
/// snapshot goes into the ID, and boards with different users or tokens reject each other.
fn static_cluster_id(
    derived: ClusterId,
    users: Option<&Bytes>,
    tokens: Option<&InheritedTokens>,
) -> ClusterId {
    let tokens = tokens.map(|tokens| tokens.reassigned_to(derived).rows).unwrap_or_default();
    if users.is_none() && tokens.is_empty() {
        return derived;
    }

    let derived = derived.0.to_be_bytes();
    let mut parts: Vec<&[u8]> = Vec::new();
    for token in &tokens {
        parts.push(&token.key);
        parts.push(&token.value);
    }
    if let Some(users) = users {
        parts.push(users);
    }
    parts.push(&derived);

    ClusterId(derive_id(parts))
}
