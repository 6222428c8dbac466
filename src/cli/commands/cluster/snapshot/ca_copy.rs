//! Saves the cluster's CA certificate and key next to a snapshot, in `FILE.authority`.
//!
//! The key is read from a local data directory, so the user must be able to read that directory. The key lets any board
//! join the cluster. So a server never sends it to a client, not even over TLS or on the same board, where any user or
//! program could request it.

use std::path::{Path, PathBuf};

use solder_base::types::{Bytes, ClusterId, MemberRow, hex};
use solder_core::snapshot;
use solder_node::member::{self, CaCopy};

use crate::{Failure, say, support::unit};

/// The file for a snapshot's CA.
pub(crate) fn path(snapshot: &Path) -> PathBuf {
    super::with_suffix(snapshot, ".authority")
}

/// A CA, and the key by which the cluster identifies the member that has it.
pub(super) struct Held {
    pub(super) copy: CaCopy,
    key: Bytes,
}

/// Reads the CA from the data directory `dir`. The default is the directory of the service or of `solder serve`.
pub(super) fn held(dir: Option<&Path>) -> Result<Held, Failure> {
    let dir = match dir {
        Some(dir) => dir.to_owned(),
        None => unit::settings::data_dir().map_err(Failure::error)?,
    };
    let cluster = member::cluster(&dir).map_err(Failure::error)?;
    let (copy, key) = CaCopy::of(&member::tls_dir(&dir), cluster).map_err(Failure::error)?;
    Ok(Held { copy, key })
}

/// Saves the CA next to the snapshot, but only if the member that holds the CA is in the snapshot. This compares member
/// keys, because unrelated clusters can have the same cluster ID.
pub(super) fn keep(held: Option<&Held>, snapshot: &Path) -> Result<(), Failure> {
    let Some(Held { copy, key }) = held else { return Ok(()) };
    let is_it = |row: &[u8]| MemberRow::decode(row).is_ok_and(|row| row.key == *key);
    if !snapshot::members(snapshot).map_err(Failure::error)?.iter().any(|(_, row)| is_it(row)) {
        return Err(Failure::error(
            "the CA was not saved: the key in that data directory belongs to no member of the saved cluster: name the data \
             directory of a member with --with-authority=DIR",
        ));
    }
    let path = path(snapshot);
    copy.write(&path).map_err(Failure::error)?;
    say(format!(
        "CA saved at {}: keep this file secret, because anyone who has it can join the cluster",
        path.display()
    ))
}

pub(crate) fn beside(snapshot: &Path) -> Result<CaCopy, Failure> {
    CaCopy::read(&path(snapshot)).map_err(Failure::error)
}

/// Prints the CA as part of a snapshot's status.
pub(super) fn tell(snapshot: &Path, cluster: ClusterId) {
    let path = path(snapshot);
    if !path.exists() {
        return;
    }
    match CaCopy::read(&path) {
        Ok(copy) if copy.cluster() == cluster => {
            errln!("{} has the CA of its cluster: SHA-256 {}", path.display(), hex(copy.pin()));
        }
        Ok(copy) => errln!("{} has the CA of another cluster, {}", path.display(), copy.cluster()),
        Err(wrong) => errln!("{wrong}"),
    }
}
