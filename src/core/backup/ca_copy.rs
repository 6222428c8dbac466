//! Saves the cluster's CA certificate and key next to a snapshot, in `FILE.authority`.
//!
//! The key is read from a local data directory, so the user must be able to read that directory.
//! The key lets any board join the cluster. So a server never sends it to a client, not even over
//! TLS or on the same board, where any user or program could request it.
//!
//! The snapshot comes from any endpoint and the CA from a local directory, so they could belong to
//! different clusters. The cluster ID cannot tell, because all default installations have the same
//! ID. Instead, `save` checks that the directory belongs to one of the snapshot's members. It then
//! records the cluster's *identity* in the file, for `load` to check. The identity is a set of
//! *incarnations*, the random IDs of the data directories of the cluster's founder and members.

use std::path::{Path, PathBuf};

use solder_base::system::act_as_owner;
use solder_base::types::Bytes;
use solder_cli_base::{CliError, CliResult, systemd};
use solder_config::Sections;
use solder_datadir::board;
use solder_datadir::offline::ClusterSummary;
use solder_peer::CaBackup;

use crate::board_part::BoardPart;
use crate::file::read_cluster;

/// The file for a snapshot's CA.
pub fn path(snapshot: &Path) -> PathBuf {
    solder_base::system::with_suffix(snapshot, ".authority")
}

/// A CA from a local data directory, with the key hash and incarnation of that directory's member.
pub struct LocalCa {
    pub copy: CaBackup,
    member_key: Bytes,
    incarnation: Option<u64>,
}

impl LocalCa {
    fn is_held_by_member_of(&self, cluster: &ClusterSummary) -> bool {
        // A snapshot taken right after a restore has no member keys, because the board registers
        // its key a few seconds after it has started to serve. Compare the incarnation instead.
        if cluster.boards.iter().all(|board| board.key.is_empty()) {
            return self.incarnation.is_some_and(|own| cluster.identity().contains(&own));
        }
        cluster.boards.iter().any(|board| board.key == self.member_key)
    }
}

/// Reads the CA from the data directory `dir`. The default is the directory of the service or of
/// `solder serve`.
pub fn read_local(dir: Option<&Path>, sections: Sections) -> CliResult<LocalCa> {
    let dir = match dir {
        Some(dir) => dir.to_owned(),
        None => systemd::settings::data_dir(sections)?,
    };

    let _owner = act_as_owner(&dir).map_err(|error| CliError::file(&dir, &error))?;
    let cluster = board::cluster(&dir)?;
    let (copy, member_key) = CaBackup::from_key_dir(&board::tls_dir(&dir), cluster)?;
    Ok(LocalCa { copy, member_key, incarnation: board::incarnation(&dir) })
}

/// Saves the CA next to the snapshot, but only if the member that holds the CA is in the snapshot.
/// This compares member keys, because unrelated clusters can have the same cluster ID. Returns the
/// path of the new file.
pub fn save(mut local: LocalCa, snapshot: &Path) -> CliResult<PathBuf> {
    let cluster = read_cluster(snapshot)?;
    if !local.is_held_by_member_of(&cluster) {
        return Err(CliError::other(
            "the CA was not saved, because the data directory's key does not belong to a member \
             of the snapshot's cluster. Pass a member's data directory with --with-authority=DIR",
        ));
    }

    let path = path(snapshot);
    local.copy.set_cluster_identity(cluster.identity());
    local.copy.write(&path)?;
    Ok(path)
}

/// Reads the CA in a full backup, or else next to a snapshot of `cluster`. Fails if a backup of
/// another cluster left it there.
pub fn load(snapshot: &Path, cluster: &ClusterSummary) -> CliResult<CaBackup> {
    if let Some(part) = BoardPart::read(snapshot)?
        && let Some(ca) = part.record.ca(snapshot)?
    {
        return Ok(ca);
    }

    let path = path(snapshot);
    let copy = CaBackup::read(&path)?;
    if !copy.belongs_to(cluster.id, &cluster.identity()) {
        return Err(CliError::other(format!(
            "{} contains the CA of another cluster. Use the CA file that was saved with the \
             snapshot, or move this file away",
            path.display()
        )));
    }
    Ok(copy)
}
