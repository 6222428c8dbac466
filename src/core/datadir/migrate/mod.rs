//! Converts a data directory of format 1, which versions before 0.5 wrote.
//!
//! | written by | what differs | what happens |
//! |---|---|---|
//! | 0.1.0 | `member.toml` has no incarnation | it gets a new one |
//! | before 0.4 | `member.toml` has no checksum | it is compared with the WAL and the store, and `Identity::needs_migration` is set |
//! | before 0.4 | the copy of the access rules is not kept up to date | it is deleted |
//! | before 0.4 | a diverged store has a CORRUPT alarm | `store` starts a repair |
//! | 0.3 and 0.4 | `member.toml` may have `has_large_requests` | the field is dropped |
//! | before 0.5 | an interrupted restore is marked in another way | it is completed |
//! | before 0.5 | the small files have no checksums | `record` converts them |
//!
//! The format is raised before the server writes anything, so that these versions then refuse the
//! directory.

pub(crate) mod record;
mod store;

use std::path::Path;
use std::{fs, io};

use solder_base::system::if_exists;

use crate::board::checksum_line::Integrity;
use crate::board::data_dir::{DataDir, inspect_identity, random_id, read_identity};
use crate::board::identity::{DATA_FORMAT, Identity};
use crate::board::open_error::OpenError;
use crate::board::record::ACCESS;
use crate::board::swap::{ContentSwap, UNFINISHED_RESTORE, keep_only_directory};

/// Whether a version has written this field to `member.toml`, although nothing needs it.
pub(crate) fn is_unused_field(name: &str) -> bool {
    name == "has_large_requests"
}

impl DataDir {
    /// Rewrites `member.toml` in the current format. After a failure or a power cut, the file is
    /// either unchanged or complete.
    pub(crate) fn raise_format(&self) -> Result<(), OpenError> {
        self.write(&read_identity(self.path())?)
            .map_err(|error| OpenError::CannotRaiseFormat { path: self.path().into(), error })?;
        log::info!("the data now has format {DATA_FORMAT}, which older versions cannot open");
        Ok(())
    }

    pub(crate) fn remove_outdated_access_copy(&self) -> Result<(), OpenError> {
        let Ok(Some((_, Integrity::Unknown))) = inspect_identity(self.path()) else {
            return Ok(());
        };
        let copy = ACCESS.file(self.path());
        copy.remove()
            .map_err(|error| OpenError::io(self.path(), "cannot be upgraded", error.into()))?;
        Ok(())
    }

    pub(crate) fn add_missing_incarnation(
        &self,
        identity: Identity,
    ) -> Result<Identity, OpenError> {
        match identity.incarnation {
            0 => self.save_identity(Identity { incarnation: random_id(), ..identity }),
            _ => Ok(identity),
        }
    }
}

/// Versions before 0.5 commit a `snapshot restore` by filling the file `RESTORING`, and then move
/// the files out of `made`.
pub(crate) fn has_committed_restore(dir: &Path) -> bool {
    fs::metadata(dir.join(UNFINISHED_RESTORE).join("RESTORING")).is_ok_and(|file| file.len() > 0)
}

/// Turns such a restore into a committed swap of `dir`.
pub(crate) fn adopt_restore(swap: &ContentSwap, dir: &Path) -> io::Result<()> {
    let staging = dir.join(UNFINISHED_RESTORE);
    if has_committed_restore(dir) && keep_only_directory(&staging)? {
        if_exists(swap.commit_first(&staging.join("made")))?;
        fs::remove_dir_all(staging)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::board::checksum_line;

    #[test]
    fn reads_the_identity_of_version_0_4() {
        let fields = "cluster_id = \"c1\"\nmember_id = \"a2\"\nname = \"hall\"\n";
        let text =
            checksum_line::prepend(&format!("format = 1\n{fields}has_large_requests = true\n"));

        let (identity, _) = Identity::decode(Path::new("member.toml"), text.as_bytes()).unwrap();

        assert!(identity.encode().unwrap().ends_with(&format!("format = 2\n{fields}")));
    }
}
