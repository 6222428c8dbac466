//! *Notes*, by which `gpio rename` tells the server that two names mean the same device. Nothing
//! else could reveal that for one of several virtual switches.
//!
//! ```text
//!   past/lamp.renamed     contains the new name: "light"
//! ```
//!
//! 1. The command writes the note. It has no effect while the config still has the old name.
//! 2. The command replaces the config file, so that one atomic write decides the outcome.
//! 3. The server moves the keys, and then deletes the note.
//!
//! A device can be renamed again before step 3, so notes can form a chain, or a cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{io, iter};

use solder_base::system::act_as_owner;
use solder_datadir::board::record::RENAMED;

use super::Renames;

/// The notes in a data directory. The methods that return an `io::Result` block.
#[derive(Clone, Debug, Default)]
pub struct RenameNotes {
    data_dir: PathBuf,
    renames: Renames,
}

impl RenameNotes {
    /// With a suffix, a device's name must fit in the 255 bytes of a file name.
    pub const NAME_BYTES_MAX: usize = 240;

    pub fn read(data_dir: &Path) -> io::Result<RenameNotes> {
        let _owner = act_as_owner(data_dir)?;
        let mut renames = BTreeMap::new();
        for old in RENAMED.devices(data_dir)? {
            if let Some(new) = RENAMED.device_file(data_dir, &old).load_if_intact() {
                renames.insert(old, new);
            }
        }
        Ok(RenameNotes { data_dir: data_dir.to_owned(), renames })
    }

    /// Durably writes a note. Both names must be valid.
    pub fn add(&mut self, old: &str, new: &str) -> io::Result<()> {
        // A server that has never run has nothing to move.
        if !self.data_dir.try_exists()? {
            return Ok(());
        }
        let _owner = act_as_owner(&self.data_dir)?;
        RENAMED.device_file(&self.data_dir, old).store(&new)?;

        self.renames.insert(old.to_owned(), new.to_owned());
        Ok(())
    }

    /// Maps the former names of the `configured` devices to their current names.
    pub fn in_effect(&self, configured: &BTreeSet<String>) -> Renames {
        let mut renames = Renames::new();
        for old in self.renames.keys().filter(|old| !configured.contains(*old)) {
            if let Some(new) = self.later_names(old).find(|name| configured.contains(*name)) {
                renames.insert(old.clone(), new.clone());
            }
        }
        renames
    }

    /// Deletes the notes of renames that were undone or interrupted. The caller must hold the lock
    /// on the config files.
    pub fn delete_abandoned(&self, configured: &BTreeSet<String>) -> io::Result<()> {
        for old in self.renames.keys().filter(|old| configured.contains(*old)) {
            self.delete(old)?;
        }
        Ok(())
    }

    /// Deletes the notes that have served their purpose once the keys have the `configured` names.
    /// Notes that lead away from those names are for a config that the server has yet to read.
    pub(crate) fn delete_finished(&self, configured: &BTreeSet<String>) -> io::Result<()> {
        let mut upcoming: BTreeSet<&String> = configured.iter().collect();
        for name in configured {
            upcoming.extend(self.later_names(name).take_while(|new| !configured.contains(*new)));
        }

        for (old, new) in &self.renames {
            if configured.contains(new) || !upcoming.contains(old) {
                self.delete(old)?;
            }
        }
        Ok(())
    }

    /// Follows the chain of notes that starts at `name`.
    fn later_names(&self, name: &str) -> impl Iterator<Item = &String> {
        iter::successors(self.renames.get(name), |name| self.renames.get(*name))
            .take(self.renames.len())
    }

    fn delete(&self, old: &str) -> io::Result<()> {
        let _owner = act_as_owner(&self.data_dir)?;
        Ok(RENAMED.device_file(&self.data_dir, old).remove()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(renames: &Renames) -> String {
        Vec::from_iter(renames.iter().map(|(old, new)| format!("{old}>{new}"))).join(" ")
    }

    #[test]
    fn a_note_applies_once_the_config_has_only_the_new_name() {
        for (written, configured, in_effect, kept) in [
            ("a>b", "a", "", "a>b"),
            ("a>b", "b", "a>b", ""),
            ("a>b", "a b", "", ""),
            ("a>b", "x", "", ""),
            ("a>b b>c", "a", "", "a>b b>c"),
            ("a>b b>c", "b", "a>b", "b>c"),
            ("a>b b>c", "c", "a>c b>c", ""),
            ("a>b b>a", "a", "b>a", "a>b"),
            ("a>b b>a", "x", "", ""),
        ] {
            let dir = tempfile::TempDir::new().unwrap();
            let read = || RenameNotes::read(dir.path()).unwrap();
            for (old, new) in written.split(' ').filter_map(|note| note.split_once('>')) {
                read().add(old, new).unwrap();
            }
            let names = configured.split(' ').map(str::to_owned).collect();

            assert_eq!(describe(&read().in_effect(&names)), in_effect, "{written}, {configured}");
            read().delete_finished(&names).unwrap();
            assert_eq!(describe(&read().renames), kept, "{written}, {configured}");
        }
    }
}
