//! The file `past/guards.json`, which keeps outputs off after a restart, without a quorum.
//!
//! The controller decides what the guards are, and when to save them (see its module `guards`).
//!
//! ```text
//!   {"heater":{"line":"GPIO17","limit":"while hall/window off","limit_revision":12,...}}
//! ```
//!
//! The file is replaced atomically, and exists only while there are guards. It is part of the
//! board's `record`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_datadir::board::record::{CheckedFile, FileError, GUARDS};
use solder_device_logic::controller::{Guard, Guards};
use solder_device_logic::{DeviceName, KeyPart, KeyRow, remember_units};

use super::program_file::argument_checksums;
use super::rename::RenamePlan;
use super::settings::DeviceSettings;

#[derive(Serialize, Deserialize)]
struct Entry {
    /// The output's line when the file was written. If two outputs swap their names, it tells
    /// whether their guards have been swapped yet.
    line: Option<String>,
    #[serde(flatten)]
    guard: Guard,
}

/// By output name.
type Entries = BTreeMap<String, Entry>;

/// Reads and writes the file. All methods block.
#[derive(Clone)]
pub struct GuardFile {
    file: CheckedFile,
    /// The line of each configured device. For a program, it includes a checksum of the arguments.
    lines: BTreeMap<String, String>,
}

impl GuardFile {
    pub fn new(data_dir: &Path, settings: &DeviceSettings) -> GuardFile {
        let checksums = argument_checksums(&settings.devices);
        let mut lines = BTreeMap::new();
        for (name, device) in &settings.devices {
            let line = match checksums.get(name) {
                Some(checksum) => format!("{} {checksum}", device.line),
                None => device.line.clone(),
            };
            lines.insert(name.clone(), line);
        }

        GuardFile { file: GUARDS.file(data_dir), lines }
    }

    pub(super) fn lines(&self) -> &BTreeMap<String, String> {
        &self.lines
    }

    /// Reads the guards under the names that they were saved with.
    pub fn read(data_dir: &Path) -> Result<Guards, FileError> {
        Ok(guards_of(&GUARDS.file(data_dir).load()?.unwrap_or_default()))
    }

    /// Returns the outputs that may have a limit or an override. Without the store, it is unknown
    /// whether a guard follows its name or its line after a rename, so both count.
    pub(super) fn guarded_outputs(&self) -> Result<BTreeSet<String>, FileError> {
        let mut guarded = BTreeSet::new();
        for (name, Entry { line, guard }) in self.read_entries()? {
            if guard.limit.is_none() && guard.off.is_none() {
                continue;
            }

            // An output that was not in the config is named after its line.
            let old_line = line.as_ref().unwrap_or(&name);
            if self.lines.get(&name) != Some(old_line) {
                let successors = self.lines.iter().filter(|(_, line)| *line == old_line);
                guarded.extend(successors.map(|(name, _)| name.clone()));
            }
            guarded.insert(name);
        }
        Ok(guarded)
    }

    /// Reads the guards when `board` starts, and applies the renames in `plan` to them.
    pub(super) fn restore(&self, board: &str, plan: &RenamePlan) -> Result<Guards, FileError> {
        let entries = self.read_entries()?;
        let stored = guards_of(&entries);

        let mut guards = self.rename_outputs(entries, &plan.all_names);
        if plan.request.is_some() {
            copy_renamed_limits(&mut guards, board, &plan.rows);
        }
        // A guard may be newer than this board's store.
        for limit in guards.values_mut().filter_map(|guard| guard.limit.as_mut()) {
            if let Some(with_units) = remember_units(&KeyPart::Limit, limit, &plan.old_units) {
                *limit = with_units;
            }
        }

        // Once the cluster has the new names, a later start can no longer detect the renames.
        if guards != stored
            && let Err(error) = self.write(guards.clone())
        {
            log::warn!("{error}. The file still has the old names of renamed devices");
        }
        Ok(guards)
    }

    /// Returns once the guards are durable.
    pub(super) fn write(&self, guards: Guards) -> Result<(), FileError> {
        if guards.is_empty() {
            return self.file.remove();
        }

        let mut entries = Entries::new();
        for (name, guard) in guards {
            let line = self.lines.get(&name).cloned();
            entries.insert(name, Entry { line, guard });
        }
        self.file.store(&entries)
    }

    fn read_entries(&self) -> Result<Entries, FileError> {
        Ok(self.file.load()?.unwrap_or_default())
    }

    /// Puts each guard under the current name of its output. `renamed` maps old names to new names.
    fn rename_outputs(&self, entries: Entries, renamed: &BTreeMap<String, String>) -> Guards {
        let names: BTreeSet<String> = entries.keys().cloned().collect();
        let mut guards = Guards::new();
        for (name, Entry { line, guard }) in entries {
            let has_current_name = line.is_some() && line.as_ref() == self.lines.get(&name);

            if !has_current_name && let Some(new_name) = renamed.get(&name) {
                guards.insert(new_name.clone(), guard);
            } else if let Some(successor) = self.successor(&name, line.as_ref())
                && !names.contains(successor)
            {
                guards.entry(successor.clone()).or_insert(guard);
            } else {
                guards.entry(name).or_insert(guard);
            }
        }
        guards
    }

    /// Returns the only device on the line of an output that has left the config. A store that was
    /// replaced cannot reveal such a rename.
    fn successor(&self, name: &str, line: Option<&String>) -> Option<&String> {
        let line = line.filter(|line| *line != "virtual" && !self.lines.contains_key(name))?;
        let mut users = self.lines.iter().filter(|(_, other)| *other == line);
        let (successor, _) = users.next()?;
        users.next().is_none().then_some(successor)
    }
}

fn guards_of(entries: &Entries) -> Guards {
    entries.iter().map(|(name, entry)| (name.clone(), entry.guard.clone())).collect()
}

/// Takes the text of each limit from the key that it was saved from, because the conditions in
/// `rows` already have the new device names.
fn copy_renamed_limits(guards: &mut Guards, board: &str, rows: &[KeyRow]) {
    for (name, guard) in guards {
        let key = DeviceName::new(board, name).key(&KeyPart::Limit);
        let Some(row) = rows.iter().find(|row| row.key == key) else { continue };

        if row.rev.main.0 == guard.limit_revision && row.lease.is_none() {
            guard.limit = Some(String::from_utf8_lossy(&row.value).into_owned());
        }
    }
}
