//! Merges flags, environment variables, the config files and the *board profile*, which has the
//! defaults for a kind of board. The result is one unparsed value per key, with its source.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use solder_base::input;

use crate::error::{ConfigError, ValueError};
use crate::file::{FileEntry, FileError, LineError, Table, TableKind};
use crate::sources::ConfigFile;
use crate::suggest::Hint;
use crate::{
    Dialect, Flags, HostInfo, Key, Origin, Profile, Sections, core_only, definitions, drop_ins,
    migrate, variables,
};

/// The defaults that differ for a standalone discovery service. It serves other boards, has no
/// peers, and needs no history.
const DISCOVERY_DEFAULTS: [(&str, &str); 4] = [
    ("listen-client-urls", "http://[::]:2379"),
    ("listen-peer-urls", ""),
    ("auto-compaction-retention", "1h"),
    ("discovery-public", "true"),
];

/// The text of one setting. It may be a secret, so the type has no `Debug`.
#[derive(Clone)]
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
pub(crate) struct RawSettings {
    pub(crate) sections: Sections,
    /// Only keys that were set.
    values: BTreeMap<&'static str, RawValue>,
    /// The settings are for a standalone discovery service.
    pub(crate) discovery_only: bool,
    pub(crate) dialect: Dialect,
    pub(crate) profile: Option<Profile>,
    /// Each config file, with the entries of its tables.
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
        core_only::check_variables(host)?;

        let sections = host.sections;
        let mut raw = RawSettings {
            sections,
            values: BTreeMap::new(),
            discovery_only: flags.discovery_only,
            dialect: flags.dialect,
            warnings: variables::warnings(flags, host),
            profile: None,
            tables: Vec::new(),
        };

        let mut defined = Vec::new();
        for file in files {
            let entries = file.entries(sections)?;
            defined.extend(definitions::list(&file.path, &entries, sections));
            raw.add_file(&file.path, entries, host).map_err(|error| file.error(error, sections))?;
        }
        definitions::reject_duplicates(&defined)?;

        // Flags and variables override the file, unless it is etcd's.
        let has_etcd_file = variables::has_etcd_file(flags, host);
        for (key, value) in RawSettings::from_flags_and_env(flags, host) {
            if has_etcd_file && raw.values.contains_key(key) {
                raw.warnings.push(format!("{} is ignored: the config file sets it", value.source));
            } else {
                raw.values.insert(key, value);
            }
        }

        variables::check_encoding(&raw)?;
        Ok(raw)
    }

    /// Returns the values from environment variables and flags. Flags take precedence.
    pub(crate) fn from_flags_and_env(
        flags: &Flags,
        host: &HostInfo,
    ) -> BTreeMap<&'static str, RawValue> {
        for name in flags.values.keys() {
            assert!(host.sections.find_key(name).is_some(), "there is no key {name}");
        }

        let mut overrides = BTreeMap::new();
        for key in host.sections.keys() {
            for variable in variables::names(key, flags, host) {
                let Some(text) = host.environment.get(&variable) else { continue };

                // As in etcd, an empty variable is ignored.
                let value = RawValue::new(text, Origin::Variable { name: variable });
                if !value.text.is_empty() {
                    overrides.insert(key.name, value);
                }
            }

            for name in key.names() {
                if let Some(text) = flags.values.get(name)
                    && !is_unset(key, text, flags.dialect)
                {
                    overrides.insert(key.name, RawValue::new(text, Origin::Flag { name }));
                }
            }
        }
        overrides
    }

    fn add_file(
        &mut self,
        path: &Path,
        entries: Vec<FileEntry>,
        host: &HostInfo,
    ) -> Result<(), FileError> {
        let (tables, settings): (Vec<FileEntry>, Vec<FileEntry>) =
            entries.into_iter().partition(|entry| entry.table.is_some());

        for FileEntry { key: name, text, is_null, line, .. } in settings {
            let Some(key) = self.sections.find_key(&name) else {
                let hint = Hint::similar(&name, self.sections.key_names());
                return Err(LineError::UnknownKey { key: name, hint }.at(line));
            };
            if key.name == "config-file" {
                return Err(LineError::NestedConfigFile.at(line));
            }

            let has_no_value = is_null && !migrate::is_literal_null(key, &text, host);
            if has_no_value || is_unset(key, &text, self.dialect) {
                continue;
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
        let key = self.sections.find_key(name).unwrap_or_else(|| panic!("unknown key {name}"));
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

    /// The tables of one kind, ordered by file and then by name.
    pub(crate) fn tables_of(&self, kind: &'static TableKind) -> Vec<Table<'_>> {
        let mut tables = Vec::new();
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
                tables.push(Table { path, name, entries, kind, sections: self.sections });
            }
        }
        tables
    }

    /// Undoes the changes since `started` that need a restart, and returns their keys.
    pub(crate) fn revert_restart_keys(&mut self, mut started: RawSettings) -> Vec<&'static str> {
        let mut reverted = Vec::new();
        for key in self.sections.keys().into_iter().filter(|key| key.needs_restart()) {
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
        self.sections.keys().into_iter().filter_map(|key| Some((key, self.values.get(key.name)?)))
    }
}

/// etcd replaces an empty value with the default. But it derives IDs from an empty cluster token.
fn is_unset(key: &Key, text: &str, dialect: Dialect) -> bool {
    dialect == Dialect::Etcd && text.is_empty() && key.name != "initial-cluster-token"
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
