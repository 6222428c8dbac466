//! Merges flags, environment variables, the config file and the board profile. The result is one
//! unparsed value per key, with its source.

use std::collections::BTreeMap;
use std::path::PathBuf;

use solder_base::input;

use super::error::{ConfigError, ValueError};
use super::file::{self, FileEntry, FileError, LineError, Section, TableKind};
use super::sources::{self, ConfigFile};
use super::suggest::{Hint, nearest};
use super::{Flags, HostInfo, KEYS, Key, Origin, Profile};

/// The defaults that differ for a standalone discovery service. It serves other boards, has no
/// peers, and needs no history.
const DISCOVERY_DEFAULTS: [(&str, &str); 4] = [
    ("listen-client-urls", "http://[::]:2379"),
    ("listen-peer-urls", ""),
    ("auto-compaction-retention", "1h"),
    ("discovery-public", "true"),
];

#[derive(Clone, Debug)]
pub(super) struct RawValue {
    /// The value without surrounding whitespace and quotation marks.
    pub(super) text: String,
    pub(super) as_written: String,
    pub(super) source: Origin,
}

impl RawValue {
    fn new(as_written: &str, source: Origin) -> RawValue {
        RawValue { text: input::unquote(as_written).into(), as_written: as_written.into(), source }
    }
}

/// The raw settings from all sources, merged by precedence but not yet parsed.
#[derive(Debug, Default)]
pub(super) struct RawSettings {
    /// Only keys that were set.
    values: BTreeMap<&'static str, RawValue>,
    pub(super) discovery_only: bool,
    pub(super) profile: Option<Profile>,
    /// Empty if there is no config file.
    pub(super) config_file: PathBuf,
    /// The entries of the config file's device and service tables.
    pub(super) tables: Vec<FileEntry>,
    pub(super) warnings: Vec<String>,
}

impl RawSettings {
    /// Reads and merges all sources. A source with higher precedence overrides the lower ones.
    pub(super) fn load(flags: &Flags, host: &HostInfo) -> Result<RawSettings, ConfigError> {
        let mut raw = RawSettings::merge(flags, host, &sources::read_files(flags, host)?)?;
        raw.add_profile(host)?;
        Ok(raw)
    }

    /// Merges all sources except the board profile. Reads no file.
    pub(super) fn merge(
        flags: &Flags,
        host: &HostInfo,
        files: &[ConfigFile],
    ) -> Result<RawSettings, ConfigError> {
        let overrides = RawSettings::from_flags_and_env(flags, host);
        let warnings = variable_warnings(host);
        let mut raw = RawSettings {
            discovery_only: flags.discovery_only,
            warnings,
            ..RawSettings::default()
        };
        for file in files {
            raw.add_file(file)
                .map_err(|source| ConfigError::File { path: file.path.clone(), source })?;
        }
        raw.values.extend(overrides);
        Ok(raw)
    }

    /// Returns the values from environment variables and flags. Flags take precedence.
    pub(super) fn from_flags_and_env(
        flags: &Flags,
        host: &HostInfo,
    ) -> BTreeMap<&'static str, RawValue> {
        let mut overrides = BTreeMap::new();
        for key in KEYS {
            for name in key.names() {
                let variable = Key::env_name(name);
                // As in etcd, an empty variable is ignored.
                let text = host.environment.get(&variable);
                if let Some(text) = text.filter(|text| !input::unquote(text).is_empty()) {
                    overrides
                        .insert(key.name, RawValue::new(text, Origin::Variable { name: variable }));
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

    fn add_file(&mut self, ConfigFile { path, content }: &ConfigFile) -> Result<(), FileError> {
        let (tables, settings): (Vec<FileEntry>, Vec<FileEntry>) =
            file::parse_entries(content)?.into_iter().partition(|entry| entry.table.is_some());
        for FileEntry { key: name, text, line, .. } in settings {
            let Some(key) = Key::find(&name) else {
                let hint = Hint::similar(&name, KEYS.iter().flat_map(Key::names));
                return Err(LineError::UnknownKey { key: name, hint }.at(line));
            };
            if key.name == "config-file" {
                return Err(LineError::NestedConfigFile.at(line));
            }
            let source = Origin::File { path: path.clone(), line };
            self.values.insert(key.name, RawValue::new(&text, source));
        }
        self.config_file.clone_from(path);
        self.tables = tables;
        Ok(())
    }

    /// Adds the profile's values for keys that were not set otherwise.
    pub(super) fn add_profile(&mut self, host: &HostInfo) -> Result<(), ConfigError> {
        let Some(board) = self.values.get("board") else { return Ok(()) };
        let found = Profile::find(&board.text, host);
        self.profile =
            found.map_err(|error| ConfigError::setting("board", board.source.clone(), error))?;
        let Some(profile) = &self.profile else { return Ok(()) };
        for (key, entry) in &profile.entries {
            let value = RawValue::new(&entry.text, Origin::Profile { name: profile.name.clone() });
            self.values.entry(key.name).or_insert(value);
        }
        Ok(())
    }

    /// The value of this key, or its default.
    pub(super) fn value(&self, name: &str) -> RawValue {
        let key = Key::find(name).unwrap_or_else(|| panic!("unknown key {name}"));
        let special =
            DISCOVERY_DEFAULTS.iter().find(|(name, _)| self.discovery_only && *name == key.name);
        let default = special.map(|(_, text)| *text).or(key.spec().map(|spec| spec.default));
        let explicit = self.values.get(key.name).cloned();
        explicit.unwrap_or_else(|| RawValue::new(default.unwrap_or_default(), Origin::Default))
    }

    pub(super) fn default_data_dir(&self, name: &str) -> String {
        if self.discovery_only { "solder-discovery".to_owned() } else { format!("{name}.solder") }
    }

    /// The devices or services that the file describes, by their names.
    pub(super) fn sections(&self, kind: TableKind) -> Vec<Section<'_>> {
        let path = &self.config_file;
        let mut sections: BTreeMap<&str, Vec<&FileEntry>> = BTreeMap::new();
        for entry in &self.tables {
            if let Some(table) = entry.table.as_ref().filter(|table| table.kind == kind) {
                sections.entry(&table.name).or_default().push(entry);
            }
        }
        sections.into_iter().map(|(name, entries)| Section { path, kind, name, entries }).collect()
    }

    /// All keys that were set.
    pub(super) fn explicit_values(&self) -> impl Iterator<Item = (&'static Key, &RawValue)> {
        KEYS.iter().filter_map(|key| Some((key, self.values.get(key.name)?)))
    }
}

/// The file from the flag or variable; else the one in systemd's ConfigurationDirectory, which may
/// not exist.
pub(super) fn config_path(flags: &Flags, host: &HostInfo) -> Result<Option<PathBuf>, ConfigError> {
    let overrides = RawSettings::from_flags_and_env(flags, host);
    if let Some(RawValue { text, source, .. }) = overrides.get("config-file") {
        let invalid =
            |error: ValueError| ConfigError::setting("config-file", source.clone(), error);
        if text.is_empty() {
            return Err(invalid(ValueError::Empty));
        }
        return host.resolve_path(text).map(Some).map_err(|error| invalid(error.into()));
    }
    let directory = host.environment.get("CONFIGURATION_DIRECTORY");
    let directory =
        directory.and_then(|list| list.split(':').next()).filter(|first| !first.is_empty());
    Ok(directory.map(|first| PathBuf::from(first).join("solder.toml")))
}

/// Warns about `SOLDER_` variables that look misspelled. This is not an error, because other
/// programs may use them. Also warns about `ETCD_` variables, which Solder ignores, and names the
/// `SOLDER_` equivalent of each.
fn variable_warnings(host: &HostInfo) -> Vec<String> {
    let known: Vec<String> = KEYS.iter().flat_map(Key::names).map(Key::env_name).collect();
    let suffixes = || known.iter().filter_map(|name| name.strip_prefix("SOLDER_"));
    let unknown = || host.environment.keys().filter(|name| !known.contains(name));
    let misspelled = unknown().filter_map(|name| {
        let best = nearest(name.to_ascii_uppercase().strip_prefix("SOLDER_")?, suffixes())?;
        Some(format!("{name} is unknown: did you mean SOLDER_{best}?"))
    });
    let for_etcd = unknown().filter_map(|name| {
        let ours = format!("SOLDER_{}", name.strip_prefix("ETCD_")?);
        known.contains(&ours).then(|| format!("{name} is ignored. Use {ours} instead"))
    });
    misspelled.chain(for_etcd).collect()
}
