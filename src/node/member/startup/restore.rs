//! Creates a data directory from a snapshot, for a member of a new cluster. The result is what `open` would create for
//! a new cluster, but with the snapshot's data.
//!
//! Either every member is restored from the same snapshot in the same way, or one member is restored with the old
//! cluster's CA and the others join it.

use std::{io, path::Path};

use solder_base::types::{Bytes, ClusterId, NodeId};
use solder_core::snapshot::{self, RestoreOptions, RestoreReport, SnapshotError};

use super::inherited::InheritedTokens;
use super::open::{initial_identity, initial_membership, new_identity, restored_membership};
use crate::member::board::data_dir::{lock_data_dir, random_id, tls_dir};
use crate::member::board::options::{Bootstrap, Options};
use crate::peer::CaBackup;

/// The options of a restore.
#[derive(Clone, Copy, Default)]
pub struct RestoreConfig<'a> {
    /// Raises the revision by this much, so that revisions that clients saw after the snapshot are not reused.
    pub bump_revision: u64,
    /// Marks the newest revision as compacted, so that watches that resume from an older revision must start over.
    pub mark_compacted: bool,
    pub skip_hash_check: bool,
    /// The CA of the snapshot's cluster. If given, the certificates that it signed stay valid.
    pub ca: Option<&'a CaBackup>,
    /// The access tokens and invitations for the new cluster. `None` keeps those in the snapshot.
    pub inherited: Option<&'a InheritedTokens>,
    /// The users and roles for the new cluster. `None` keeps those in the snapshot.
    pub users: Option<&'a Bytes>,
}

/// Creates the data directory in `options`. It must be empty or not exist yet.
///
/// Fails if the snapshot is corrupt or the disk is full. A failed restore leaves nothing behind.
pub fn restore(
    snapshot: &Path,
    options: &Options,
    config: RestoreConfig<'_>,
) -> Result<RestoreReport, SnapshotError> {
    if config.ca.is_some() && !matches!(options.start, Bootstrap::Alone) {
        return Err(SnapshotError::NoStore {
            path: options.data_dir.clone(),
            what: "--with-authority cannot be used with --initial-cluster. Remove --initial-cluster: this \
                board starts alone, and the other boards join with an invite URL",
        });
    }
    let (identity, (membership, members)) = match config.ca {
        None => (initial_identity(options), initial_membership(options)),
        // Use random ids. Ids derived from the settings could equal the old cluster's, and its members would then
        // accept this member.
        Some(ca) => {
            let (cluster, member) = (ClusterId(random_id()), NodeId(random_id()));
            let name = options.name.clone();
            (new_identity(cluster, member, name), restored_membership(options, member, ca.cluster()))
        }
    };
    let restore = RestoreOptions {
        cluster: identity.cluster,
        membership,
        members,
        member: identity.member,
        bump_revision: config.bump_revision,
        mark_compacted: config.mark_compacted,
        skip_hash_check: config.skip_hash_check,
        source_cluster: config.ca.map(CaBackup::cluster),
        internal_keys: config.inherited.map(|inherited| inherited.reassigned_to(identity.cluster)),
        users: config.users.cloned(),
        lmdb: options.lmdb.clone(),
        wal_segment_bytes: options.wal_segment_bytes,
    };
    snapshot::restore(snapshot, &options.data_dir, &restore, fastrand::Rng::new(), |dir| {
        let created = lock_data_dir(dir).and_then(|made| made.ensure_identity(|| identity));
        created.map(drop).map_err(|error| io::Error::other(error.to_string()))?;
        let ca = config.ca.map_or(Ok(()), |ca| ca.found_cluster(&tls_dir(dir)));
        ca.map_err(io::Error::other)
    })
}
