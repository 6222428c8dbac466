//! The record of which small files this process has found damaged, and which it has repaired.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use solder_datadir::board::{MEMBER, tls_dir};
use solder_engine::remedy::{self, Card, Responders};
use solder_peer::KeyFile;

/// A file that identifies this member or its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SmallFile {
    /// `member.toml`.
    Identity,
    Tls(KeyFile),
}

impl SmallFile {
    pub fn path(self, data_dir: &Path) -> PathBuf {
        match self {
            SmallFile::Identity => data_dir.join(MEMBER),
            SmallFile::Tls(file) => tls_dir(data_dir).join(file.name()),
        }
    }

    /// What an operator can do if automatic repair is on, but the file stays damaged.
    pub fn fix(self) -> String {
        let fix = match self {
            SmallFile::Identity | SmallFile::Tls(KeyFile::MemberKey) => {
                "check that the disk is writable and not full. Do not restart Solder before the \
                 file is repaired"
            }
            SmallFile::Tls(KeyFile::CaCertificate | KeyFile::CaKey) => {
                "start another voter. If no board has the file, copy FILE.authority from a backup \
                 over it and restart Solder. Without a backup, start Solder once with \
                 --force-new-cluster, which keeps the data and creates a new CA. The other boards \
                 must then join again"
            }
            SmallFile::Tls(KeyFile::MemberCertificate) => {
                let rejoin =
                    remedy::choose(Card::Unusable, None, Responders::Quorum("another board"));
                return format!("start a voter. If that does not help, {rejoin} here");
            }
            SmallFile::Tls(KeyFile::HttpsCaCertificate | KeyFile::HttpsCaKey) => {
                "start another voter. If no board has the file, copy the last certificate and key \
                 of a backup's FILE.authority into it, and restart Solder"
            }
        };
        fix.to_owned()
    }
}

/// A file that was damaged or lost at some time since this process started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileDamage {
    pub file: SmallFile,
    pub is_repaired: bool,
    /// How often the file was damaged. Damage that is found again before its repair counts once.
    pub count: u32,
}

#[derive(Default)]
pub(super) struct DamageRecord {
    files: BTreeMap<SmallFile, FileDamage>,
}

impl DamageRecord {
    /// Records the current state of a file. Returns whether it has changed.
    pub(super) fn update(&mut self, file: SmallFile, is_damaged: bool) -> bool {
        if self.is_pending(file) == is_damaged {
            return false;
        }

        let earlier = self.files.get(&file).map_or(0, |damage| damage.count);
        let count = earlier.saturating_add(is_damaged.into());
        self.files.insert(file, FileDamage { file, is_repaired: !is_damaged, count });
        true
    }

    pub(super) fn is_pending(&self, file: SmallFile) -> bool {
        self.files.get(&file).is_some_and(|damage| !damage.is_repaired)
    }

    pub(super) fn first_pending(&self) -> Option<SmallFile> {
        self.files.values().find(|damage| !damage.is_repaired).map(|damage| damage.file)
    }

    pub(super) fn list(&self) -> Vec<FileDamage> {
        self.files.values().copied().collect()
    }
}
