//! Merges flags, environment variables, the config file and the board profile. The result is one unparsed value per
//! key, with its source.

use std::{collections::BTreeMap, fs, io::ErrorKind, path::PathBuf};

use solder_base::input;

use super::{
    Flags, Profile, Surroundings,
    file::{self, Entry, Kind, Section},
    keys::{KEYS, Key},
    nearest::{nearest, suggestion},
    role::Role,
};

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub(super) enum Source {
    #[display("default")]
    Default,
    #[display("board {name}")]
    Profile { name: String },
    #[display("{} line {line}", path.display())]
    File { path: PathBuf, line: usize },
    #[display("{name}")]
    Variable { name: String },
    #[display("--{name}")]
    Flag { name: &'static str },
}

impl Source {
    /// Formats the source as the prefix of an error message.
    pub(super) fn place(&self, key: &str) -> String {
        match self {
            Source::Default => format!("default of --{key}"),
            Source::Profile { name } => format!("board {name}: {key}"),
            Source::File { path, line } => format!("{}: line {line}: {key}", path.display()),
            Source::Variable { name } => name.clone(),
            Source::Flag { name } => format!("--{name}"),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Value {
    /// The value without surrounding whitespace and quotation marks.
    pub(super) text: String,
    pub(super) as_written: String,
    pub(super) source: Source,
}

impl Value {
    fn new(as_written: &str, source: Source) -> Value {
        Value { text: input::bare(as_written).into(), as_written: as_written.into(), source }
    }
}

/// The raw settings from all sources, merged by precedence but not yet parsed.
#[derive(Debug, Default)]
pub(super) struct Written {
    /// Only keys that were set.
    values: BTreeMap<&'static str, Value>,
    pub(super) role: Role,
    pub(super) profile: Option<Profile>,
    /// Empty if there is no config file.
    pub(super) config_file: PathBuf,
    /// The entries of the config file's device and service tables.
    pub(super) tables: Vec<Entry>,
    pub(super) warnings: Vec<String>,
}

impl Written {
    /// Reads and merges all sources. A source with higher precedence overrides the lower ones.
    pub(super) fn gather(flags: &Flags, surroundings: &Surroundings) -> Result<Written, String> {
        let given = Written::given(flags, surroundings);
        let warnings = variable_warnings(surroundings);
        let mut written = Written { role: flags.role, warnings, ..Written::default() };
        if let Some(path) = config_file(&given, surroundings)? {
            written.add_file(path)?;
        }
        written.values.extend(given);
        written.add_profile(surroundings)?;
        Ok(written)
    }

    /// Returns the values from environment variables and flags. Flags take precedence.
    pub(super) fn given(flags: &Flags, surroundings: &Surroundings) -> BTreeMap<&'static str, Value> {
        let mut given = BTreeMap::new();
        for key in KEYS {
            for name in key.names() {
                let variable = Key::variable(name);
                // As in etcd, an empty variable is ignored.
                let text = surroundings.environment.get(&variable);
                if let Some(text) = text.filter(|text| !input::bare(text).is_empty()) {
                    given.insert(key.name, Value::new(text, Source::Variable { name: variable }));
                }
            }
            for name in key.names() {
                if let Some(text) = flags.given.get(name) {
                    given.insert(key.name, Value::new(text, Source::Flag { name }));
                }
            }
        }
        given
    }

    fn add_file(&mut self, path: PathBuf) -> Result<(), String> {
        let error = |what: String| format!("{}: {what}", path.display());
        let file = fs::read(&path).map_err(|cause| {
            let advice =
                if cause.kind() == ErrorKind::PermissionDenied { ": run this with sudo" } else { "" };
            error(format!("cannot read the configuration file: {cause}{advice}"))
        })?;
        let (tables, settings): (Vec<Entry>, Vec<Entry>) =
            file::parse_entries(&file).map_err(error)?.into_iter().partition(|entry| entry.table.is_some());
        for Entry { key: name, text, line, .. } in settings {
            let known = || KEYS.iter().flat_map(Key::names);
            let unknown = || format!("line {line}: unknown key `{name}`{}", suggestion(&name, known()));
            let key = Key::find(&name).ok_or_else(|| error(unknown()))?;
            if key.name == "config-file" {
                return Err(error(format!("line {line}: a configuration file cannot name another one")));
            }
            let source = Source::File { path: path.clone(), line };
            self.values.insert(key.name, Value::new(&text, source));
        }
        (self.config_file, self.tables) = (path, tables);
        Ok(())
    }

    /// Adds the profile's values for keys that were not set otherwise.
    fn add_profile(&mut self, surroundings: &Surroundings) -> Result<(), String> {
        let Some(board) = self.values.get("board") else { return Ok(()) };
        let found = Profile::find(&board.text, surroundings);
        self.profile = found.map_err(|error| format!("{}: {error}", board.source.place("board")))?;
        let Some(profile) = &self.profile else { return Ok(()) };
        for (key, entry) in &profile.entries {
            let value = Value::new(&entry.text, Source::Profile { name: profile.name.clone() });
            self.values.entry(key.name).or_insert(value);
        }
        Ok(())
    }

    /// The value of this key, or its default.
    pub(super) fn value(&self, name: &str) -> Value {
        let key = Key::find(name).unwrap_or_else(|| panic!("no key is called {name}"));
        let default = || self.role.default(key.name).or(key.used().map(|used| used.default));
        let explicit = self.values.get(key.name).cloned();
        explicit.unwrap_or_else(|| Value::new(default().unwrap_or_default(), Source::Default))
    }

    /// The devices or services that the file describes, by their names.
    pub(super) fn sections(&self, kind: Kind) -> Vec<Section<'_>> {
        let path = &self.config_file;
        let mut sections: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
        for entry in &self.tables {
            if let Some(table) = entry.table.as_ref().filter(|table| table.kind == kind) {
                sections.entry(&table.name).or_default().push(entry);
            }
        }
        sections.into_iter().map(|(name, entries)| Section { path, kind, name, entries }).collect()
    }

    /// All keys that were set.
    pub(super) fn all(&self) -> impl Iterator<Item = (&'static Key, &Value)> {
        KEYS.iter().filter_map(|key| Some((key, self.values.get(key.name)?)))
    }
}

/// The file from the flag or variable; else the one in systemd's ConfigurationDirectory, if there is one.
fn config_file(
    given: &BTreeMap<&'static str, Value>,
    surroundings: &Surroundings,
) -> Result<Option<PathBuf>, String> {
    if let Some(Value { text, source, .. }) = given.get("config-file") {
        let path = if text.is_empty() { Err("empty".to_owned()) } else { surroundings.path(text) };
        return path.map(Some).map_err(|error| format!("{}: {error}", source.place("config-file")));
    }
    let directory = surroundings.environment.get("CONFIGURATION_DIRECTORY");
    let directory = directory.and_then(|list| list.split(':').next()).filter(|first| !first.is_empty());
    Ok(directory.map(|first| PathBuf::from(first).join("solder.toml")).filter(|path| path.exists()))
}

/// Warns about `SOLDER_` variables that look misspelled. This is not an error, because other programs may use them.
/// Also warns about `ETCD_` variables, which Solder ignores, and names the `SOLDER_` equivalent of each.
fn variable_warnings(surroundings: &Surroundings) -> Vec<String> {
    let known: Vec<String> = KEYS.iter().flat_map(Key::names).map(Key::variable).collect();
    let suffixes = || known.iter().filter_map(|name| name.strip_prefix("SOLDER_"));
    let unknown = || surroundings.environment.keys().filter(|name| !known.contains(name));
    let misspelled = unknown().filter_map(|name| {
        let best = nearest(name.to_ascii_uppercase().strip_prefix("SOLDER_")?, suffixes())?;
        Some(format!("{name} is unknown: did you mean SOLDER_{best}?"))
    });
    let for_etcd = unknown().filter_map(|name| {
        let ours = format!("SOLDER_{}", name.strip_prefix("ETCD_")?);
        known.contains(&ours).then(|| format!("{name} is not read: the variable is called {ours} here"))
    });
    misspelled.chain(for_etcd).collect()
}
