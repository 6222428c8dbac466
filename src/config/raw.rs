//! Merges flags, environment variables, the config files and the *board profile*, which has the
//! defaults for a kind of board. The result is one unparsed value per key, with its source.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use solder_base::input;

use crate::error::{ConfigError, ValueError};
use crate::file::{FileEntry, FileError, LineError, Section, TableKind};
use crate::sources::ConfigFile;
use crate::suggest::{Hint, nearest};
use crate::{Flags, HostInfo, KEYS, Key, Origin, Profile, definitions, drop_ins};

/// The defaults that differ for a standalone discovery service. It serves other boards, has no
/// peers, and needs no history.
const DISCOVERY_DEFAULTS: [(&str, &str); 4] = [
    ("listen-client-urls", "http://[::]:2379"),
    ("listen-peer-urls", ""),
    ("auto-compaction-retention", "1h"),
    ("discovery-public", "true"),
];

#[derive(Clone, Debug)]
pub(crate) struct RawValue {
    /// The value without surrounding whitespace and quotation marks.
    pub(crate) text: String,
    pub(crate) as_written: String,
    pub(crate) source: Origin,
}

impl RawValue {
    fn new(as_written: &str, source: Origin) -> RawValue {
        RawValue { text: input::unquote(as_written).into(), as_written: as_written.into(), source }
    }
}

/// The raw settings from all sources, merged by precedence but not yet parsed.
#[derive(Debug, Default)]
pub(crate) struct RawSettings {
    /// Only keys that were set.
    values: BTreeMap<&'static str, RawValue>,
    /// The settings are for a standalone discovery service.
    pub(crate) discovery_only: bool,
    pub(crate) profile: Option<Profile>,
    /// Each config file, with the entries of its device and service tables.
    pub(crate) tables: Vec<(PathBuf, Vec<FileEntry>)>,
    pub(crate) warnings: Vec<String>,
}

impl RawSettings {
    /// Merges all sources except the board profile. Reads no file: `files` holds the content of the
    /// config files.
    pub(crate) fn merge(
        flags: &Flags,
        host: &HostInfo,
        files: &[ConfigFile],
    ) -> Result<RawSettings, ConfigError> {
        let mut raw = RawSettings {
            discovery_only: flags.discovery_only,
            warnings: variable_warnings(host),
            ..RawSettings::default()
        };

        let mut defined = Vec::new();
        for file in files {
            let entries = file.entries()?;
            defined.extend(definitions::list(&file.path, &entries));
            raw.add_file(&file.path, entries)
                .map_err(|source| ConfigError::File { path: file.path.clone(), source })?;
        }
        definitions::reject_duplicates(&defined)?;

        // Flags and variables override the file.
        raw.values.extend(RawSettings::from_flags_and_env(flags, host));
        Ok(raw)
    }

    /// Returns the values from environment variables and flags. Flags take precedence.
    pub(crate) fn from_flags_and_env(
        flags: &Flags,
        host: &HostInfo,
    ) -> BTreeMap<&'static str, RawValue> {
        let mut overrides = BTreeMap::new();
        for key in KEYS {
            for name in key.names() {
                let variable = Key::env_name(name);
                let Some(text) = host.environment.get(&variable) else { continue };

                // As in etcd, an empty variable is ignored.
                let value = RawValue::new(text, Origin::Variable { name: variable });
                if !value.text.is_empty() {
                    overrides.insert(key.name, value);
                }
            }

            for name in key.names() {
                if let Some(text) = flags.values.get(name) {
                    overrides.insert(key.name, RawValue::new(text, Origin::Flag { name }));
                }
            }
        }
        overrides
    }

    fn add_file(&mut self, path: &Path, entries: Vec<FileEntry>) -> Result<(), FileError> {
        let (tables, settings): (Vec<FileEntry>, Vec<FileEntry>) =
            entries.into_iter().partition(|entry| entry.table.is_some());

        for FileEntry { key: name, text, line, .. } in settings {
            let Some(key) = Key::find(&name) else {
                let hint = Hint::similar(&name, KEYS.iter().flat_map(Key::names));
                return Err(LineError::UnknownKey { key: name, hint }.at(line));
            };
            if key.name == "config-file" {
                return Err(LineError::NestedConfigFile.at(line));
            }

            let source = Origin::File { path: path.to_owned(), line };
            self.values.insert(key.name, RawValue::new(&text, source));
        }

        self.tables.push((path.to_owned(), tables));
        Ok(())
    }

    /// Adds the profile's values for keys that were not set otherwise.
    pub(crate) fn add_profile(&mut self, host: &HostInfo) -> Result<(), ConfigError> {
        let Some(board) = self.values.get("board") else { return Ok(()) };
        self.profile = Profile::find(&board.text, host)
            .map_err(|error| ConfigError::setting("board", board.source.clone(), error))?;

        let Some(profile) = &self.profile else { return Ok(()) };
        for (key, entry) in &profile.entries {
            let value = RawValue::new(&entry.text, Origin::Profile { name: profile.name.clone() });
            self.values.entry(key.name).or_insert(value);
        }
        Ok(())
    }

    /// The value of this key, or its default.
    pub(crate) fn value(&self, name: &str) -> RawValue {
        let key = Key::find(name).unwrap_or_else(|| panic!("unknown key {name}"));
        match self.values.get(key.name) {
            Some(value) => value.clone(),
            None => RawValue::new(self.default_text(key), Origin::Default),
        }
    }

    fn default_text(&self, key: &Key) -> &'static str {
        if self.discovery_only
            && let Some((_, text)) = DISCOVERY_DEFAULTS.iter().find(|(name, _)| *name == key.name)
        {
            return text;
        }
        key.spec().map_or("", |spec| spec.default)
    }

    pub(crate) fn default_data_dir(&self, name: &str) -> String {
        if self.discovery_only { "solder-discovery".to_owned() } else { format!("{name}.solder") }
    }

    /// The devices or services that the files describe, ordered by file and then by name.
    pub(crate) fn sections(&self, kind: TableKind) -> Vec<Section<'_>> {
        let mut sections = Vec::new();
        for (path, entries) in &self.tables {
            let mut entries_by_name: BTreeMap<&str, Vec<&FileEntry>> = BTreeMap::new();
            for entry in entries {
                if let Some(table) = &entry.table
                    && table.kind == kind
                {
                    entries_by_name.entry(&table.name).or_default().push(entry);
                }
            }

            for (name, entries) in entries_by_name {
                sections.push(Section { path, kind, name, entries });
            }
        }
        sections
    }

    /// Undoes the changes since `started` that need a restart, and returns their keys.
    pub(crate) fn revert_restart_keys(&mut self, mut started: RawSettings) -> Vec<&'static str> {
        let mut reverted = Vec::new();
        for key in KEYS.iter().filter(|key| key.needs_restart()) {
            let old = started.values.remove(key.name);
            let new = self.values.get(key.name);
            if old.as_ref().map(|old| &old.as_written) == new.map(|new| &new.as_written) {
                continue;
            }

            reverted.push(key.name);
            match old {
                Some(value) => self.values.insert(key.name, value),
                None => self.values.remove(key.name),
            };
        }
        reverted
    }

    /// All keys that were set.
    pub(crate) fn explicit_values(&self) -> impl Iterator<Item = (&'static Key, &RawValue)> {
        KEYS.iter().filter_map(|key| Some((key, self.values.get(key.name)?)))
    }
}

/// The file from the flag or variable; else the one in systemd's ConfigurationDirectory, which may
/// not exist.
pub(crate) fn config_path(flags: &Flags, host: &HostInfo) -> Result<Option<PathBuf>, ConfigError> {
    let overrides = RawSettings::from_flags_and_env(flags, host);
    let Some(RawValue { text, source, .. }) = overrides.get("config-file") else {
        let directory = host.systemd_directory("CONFIGURATION_DIRECTORY");
        return Ok(directory.map(|directory| directory.join(drop_ins::MAIN_FILE)));
    };

    if text.is_empty() {
        return Err(ConfigError::setting("config-file", source.clone(), ValueError::Empty));
    }
    match host.resolve_path(text) {
        Ok(path) => Ok(Some(path)),
        Err(error) => Err(ConfigError::setting("config-file", source.clone(), error)),
    }
}

/// Warns about `SOLDER_` variables that look misspelled. This is not an error, because other
/// programs may use them. Also warns about `ETCD_` variables, which Solder ignores, and names the
/// `SOLDER_` equivalent of each.
fn variable_warnings(host: &HostInfo) -> Vec<String> {
    let known: Vec<String> = KEYS.iter().flat_map(Key::names).map(Key::env_name).collect();
    let mut warnings = Vec::new();

    for name in host.environment.keys() {
        if !known.contains(name)
            && let Some(suffix) = nearest_variable_suffix(name, &known)
        {
            warnings.push(format!("{name} is unknown: did you mean SOLDER_{suffix}?"));
        }
    }

    for name in host.environment.keys() {
        let Some(suffix) = name.strip_prefix("ETCD_") else { continue };
        let equivalent = format!("SOLDER_{suffix}");
        if known.contains(&equivalent) {
            warnings.push(format!("{name} is ignored. Use {equivalent} instead"));
        }
    }
    warnings
}

/// Finds a known variable that is similar to `name`. Compares and returns only the part after
/// `SOLDER_`, because the common prefix would make any two short names look similar.
fn nearest_variable_suffix<'a>(name: &str, known: &'a [String]) -> Option<&'a str> {
    let name = name.to_ascii_uppercase();
    let suffix = name.strip_prefix("SOLDER_")?;
    let known_suffixes = known.iter().filter_map(|name| name.strip_prefix("SOLDER_"));
    nearest(suffix, known_suffixes)
}
