//! Creates a data directory from a snapshot, for a member of a new cluster. The result is what `open` would create for
//! a new cluster, but with the snapshot's data.
//!
//! Either every member is restored from the same snapshot in the same way, or one member is restored with the old
//! cluster's CA and the others join it.

use std::{io, path::Path};

use solder_base::types::{Bytes, ClusterId, NodeId};
use solder_core::snapshot::{self, RestoreOptions, Restored, SnapshotError};

use super::{
    inherited::Inherited,
    open::{founder, founder_as, founding, of_ca},
};
use crate::{
    member::board::{
        data_dir::{claim, draw, tls_dir},
        options::{Options, Start},
    },
    peer::CaCopy,
};

/// The options of a restore.
#[derive(Clone, Copy, Default)]
pub struct Restoring<'a> {
    /// Raises the revision by this much, so that revisions that clients saw after the snapshot are not reused.
    pub bump_revision: u64,
    /// Marks the newest revision as compacted, so that watches that resume from an older revision must start over.
    pub mark_compacted: bool,
    pub skip_hash_check: bool,
    /// The CA of the snapshot's cluster. If given, the certificates that it signed stay valid.
    pub ca: Option<&'a CaCopy>,
    /// The access tokens and invitations for the new cluster. `None` keeps those in the snapshot.
    pub inherited: Option<&'a Inherited>,
    /// The users and roles for the new cluster. `None` keeps those in the snapshot.
    pub users: Option<&'a Bytes>,
}

/// Creates the data directory in `options`. It must be empty or not exist yet.
///
/// Fails if the snapshot is corrupt or the disk is full. A failed restore leaves nothing behind.
pub fn restore(snapshot: &Path, options: &Options, how: Restoring<'_>) -> Result<Restored, SnapshotError> {
    if how.ca.is_some() && !matches!(options.start, Start::Alone) {
        return Err(SnapshotError::NoStore {
            path: options.data_dir.clone(),
            what: "with --with-authority one board starts alone, and the others join it by a URL: leave out --initial-cluster",
        });
    }
    let (identity, (membership, members)) = match how.ca {
        None => (founder(options), founding(options)),
        // Use random ids. Ids derived from the settings could equal the old cluster's, and its members would then
        // accept this member.
        Some(ca) => {
            let (cluster, member) = (ClusterId(draw()), NodeId(draw()));
            let name = options.name.clone();
            (founder_as(cluster, member, name), of_ca(options, member, ca.cluster()))
        }
    };
    let restore = RestoreOptions {
        cluster: identity.cluster,
        membership,
        members,
        member: identity.member,
        bump_revision: how.bump_revision,
        mark_compacted: how.mark_compacted,
        skip_hash_check: how.skip_hash_check,
        only_of: how.ca.map(CaCopy::cluster),
        own_keys: how.inherited.map(|inherited| inherited.given_to(identity.cluster)),
        users: how.users.cloned(),
        lmdb: options.lmdb.clone(),
        wal_segment_bytes: options.wal_segment_bytes,
    };
    snapshot::restore(snapshot, &options.data_dir, &restore, fastrand::Rng::new(), |dir| {
        let begun = claim(dir).and_then(|made| made.identity(|| identity));
        begun.map(drop).map_err(|error| io::Error::other(error.to_string()))?;
        let ca = how.ca.map_or(Ok(()), |ca| ca.found(&tls_dir(dir)));
        ca.map_err(io::Error::other)
    })
}
