//! The unparsed configuration of a server: its flags, environment variables and config files.
//!
//! Other processes act for a server, for example to switch its outputs off after a crash. They get
//! its [`Sources`], because the config file may have changed since the server started.
//!
//! A reload replaces the files, but most settings cannot change while the server runs. If such a
//! setting was edited, its value comes from the files that the server started with. For example,
//! `solder fail-safe` must look in the data directory that is in use.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use solder_base::input;
use solder_base::system::if_exists;
use solder_program_runner::Program;

use crate::error::ConfigError;
use crate::file::{self, FileEntry, FileError};
use crate::raw::{self, RawSettings};
use crate::{
    Dialect, ExtensionSettings, Flags, HostInfo, Key, Sections, Settings, core_only, drop_ins,
    resolve,
};

/// The settings that join or start a cluster. They must not act a second time after a restore.
pub const JOIN_KEYS: [&str; 3] = ["discovery", "replace", "force-new-cluster"];

/// Everything that a server was configured with. The serialized form must stay compatible: after an
/// upgrade, Solder reads what it has written before.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sources {
    #[serde(default)]
    dialect: Dialect,
    flags: BTreeMap<String, String>,
    environment: BTreeMap<String, String>,
    current_dir: PathBuf,
    /// Where the config file is expected. The default file does not have to exist.
    config_path: Option<PathBuf>,
    /// The main config file, if there was one, and then the drop-ins.
    files: Vec<ConfigFile>,
    /// The files that the server started with. `None` unless a change is waiting for a restart.
    #[serde(default)]
    started_files: Option<Vec<ConfigFile>>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConfigFile {
    pub(crate) path: PathBuf,
    pub(crate) content: Vec<u8>,
}

impl ConfigFile {
    pub(crate) fn read(path: PathBuf) -> Result<ConfigFile, ConfigError> {
        let content = input::read_settings_file(&path).map_err(ConfigError::reading(&path))?;
        Ok(ConfigFile { path, content })
    }

    pub(crate) fn entries(&self, sections: Sections) -> Result<Vec<FileEntry>, ConfigError> {
        file::parse_entries(&self.content, sections).map_err(|error| self.error(error, sections))
    }

    pub(crate) fn error(&self, error: FileError, sections: Sections) -> ConfigError {
        ConfigError::File {
            path: self.path.clone(),
            source: core_only::with_advice(error, sections),
        }
    }
}

/// Returns the `SOLDER_` form of a `SOLDER_` or `ETCD_` variable's name.
fn solder_variable(name: &str) -> Option<String> {
    let key = name.strip_prefix("SOLDER_").or_else(|| name.strip_prefix("ETCD_"))?;
    Some(format!("SOLDER_{key}"))
}

/// The settings that are needed to run a server's programs and to drive its outputs.
pub struct ProgramSettings {
    pub name: String,
    pub data_dir: PathBuf,
    pub on_alert: Option<Program>,
    /// See [`IntegrationSettings`](crate::IntegrationSettings).
    pub command_socket: Option<PathBuf>,
    pub extensions: ExtensionSettings,
}

impl Sources {
    /// Reads the config files. If `earlier` has the same config path, uses its content instead.
    pub fn read(
        flags: &Flags,
        host: &HostInfo,
        earlier: Option<&Sources>,
    ) -> Result<Sources, ConfigError> {
        let config_path = raw::config_path(flags, host)?;
        let earlier = earlier.filter(|earlier| earlier.config_path == config_path);
        let files = match earlier {
            Some(earlier) => earlier.files.clone(),
            None => read_files(flags, host)?,
        };

        let started_files = earlier.and_then(|earlier| earlier.started_files.clone());
        Ok(Sources { started_files, ..Sources::new(flags, host, config_path, files) })
    }

    /// Reads the sources of a stopped server. `flags` override what the server has `remembered`,
    /// which overrides the variables of `host`. The config file need not exist, because a restore
    /// may create it.
    pub fn of_stopped_server(
        flags: &Flags,
        host: &HostInfo,
        remembered: Option<Sources>,
    ) -> Result<Sources, ConfigError> {
        let (mut flags, mut host) = (flags.clone(), host.clone());
        if let Some(remembered) = remembered {
            let given = std::mem::replace(&mut flags, remembered.flags(host.sections));
            flags.values.extend(given.values);
            host.environment.extend(remembered.environment);
            host.current_dir = remembered.current_dir;
        }

        let config_path = raw::config_path(&flags, &host)?;
        let files = config_path.clone().map(|path| read_with_drop_ins(path, MainFile::Optional));
        Ok(Sources::new(&flags, &host, config_path, files.transpose()?.unwrap_or_default()))
    }

    fn new(
        flags: &Flags,
        host: &HostInfo,
        config_path: Option<PathBuf>,
        files: Vec<ConfigFile>,
    ) -> Sources {
        let values = flags.values.iter().map(|(name, text)| (name.to_string(), text.clone()));
        Sources {
            dialect: flags.dialect,
            flags: values.collect(),
            environment: host.environment.clone(),
            current_dir: host.current_dir.clone(),
            config_path,
            files,
            started_files: None,
        }
    }

    /// What a server remembers for [`Sources::of_stopped_server`]: the flags and variables of its
    /// settings, except for the [`JOIN_KEYS`]. Its config files are always read from the disk.
    pub fn to_remember(&self, sections: Sections) -> Sources {
        let mut sources = Sources { files: Vec::new(), started_files: None, ..self.clone() };
        let keys: Vec<_> = sections.key_names().filter(|key| !JOIN_KEYS.contains(key)).collect();
        sources.flags.retain(|name, _| keys.contains(&name.as_str()));

        // The other variables are for clients, and may hold a password.
        let variables: Vec<_> = keys.into_iter().map(Key::env_name).collect();
        sources
            .environment
            .retain(|name, _| solder_variable(name).is_none_or(|it| variables.contains(&it)));
        sources
    }

    /// The names and values of the flags.
    pub fn given_flags(&self) -> &BTreeMap<String, String> {
        &self.flags
    }

    /// The names and values of the variables that hold settings, unless a flag overrides them.
    pub fn given_variables(&self, sections: Sections) -> BTreeMap<String, String> {
        let overridden: Vec<_> = self.flags.keys().map(|name| Key::env_name(name)).collect();
        let mut variables = self.to_remember(sections).environment;
        variables
            .retain(|name, _| solder_variable(name).is_some_and(|it| !overridden.contains(&it)));
        variables
    }

    /// The directory at which relative paths start.
    pub fn current_dir(&self) -> &Path {
        &self.current_dir
    }

    /// Overrides a setting, as its flag would.
    pub fn set_flag(&mut self, name: &str, value: &str) {
        self.flags.insert(name.to_owned(), value.to_owned());
    }

    /// Reads the files again for a reload, with the same flags and environment. Validates them like
    /// `program_settings`, both for the running server and for its next start.
    pub fn reread(&self, sections: Sections) -> Result<Sources, ConfigError> {
        let mut new = self.with_current_files(sections)?;
        new.for_restart().program_settings(sections)?;

        if new.needs_restart(sections).is_empty() {
            new.started_files = None;
        } else {
            new.program_settings(sections)?;
        }
        Ok(new)
    }

    /// Like `reread`, but validates nothing, so that the caller can repair the files.
    pub fn with_current_files(&self, sections: Sections) -> Result<Sources, ConfigError> {
        // A pipe would be empty by now, which would remove all devices.
        if let Some(path) = &self.config_path {
            drop_ins::reject_special_file(path)?;
        }

        let files = read_files(&self.flags(sections), &self.host(sections)?)?;
        let started_files = self.started_files.as_ref().unwrap_or(&self.files).clone();
        Ok(Sources { files, started_files: Some(started_files), ..self.clone() })
    }

    /// Returns the sources that a server would have if it started with the same files.
    pub fn for_restart(&self) -> Sources {
        Sources { started_files: None, ..self.clone() }
    }

    /// Returns the keys that were edited since the start, and that a reload cannot change.
    pub fn needs_restart(&self, sections: Sections) -> Vec<&'static str> {
        // `reread` has already reported invalid files.
        let merged = self.host(sections).and_then(|host| self.merge(&host));
        merged.map(|(_, keys)| keys).unwrap_or_default()
    }

    /// Returns the names of the settings' environment variables that differ in `host`.
    pub fn changed_variables(&self, host: &HostInfo) -> Vec<String> {
        let names = host.sections.key_names().map(Key::env_name);
        names.filter(|name| self.environment.get(name) != host.environment.get(name)).collect()
    }

    pub fn has_same_files(&self, other: &Sources) -> bool {
        self.files == other.files
    }

    /// Where the main config file is expected.
    pub fn config_path(&self) -> Option<&Path> {
        self.config_path.as_deref()
    }

    /// The path of `conf.d`, or `None` if this server reads no drop-ins.
    pub fn drop_in_directory(&self) -> Option<PathBuf> {
        drop_ins::directory_of(self.config_path()?)
    }

    /// Returns the content of one of the config files.
    pub fn content(&self, path: &Path) -> Option<&[u8]> {
        self.files.iter().find(|file| file.path == path).map(|file| file.content.as_slice())
    }

    pub fn largest_file(&self) -> Option<&Path> {
        let files = self.files.iter().chain(self.started_files.iter().flatten());
        files.max_by_key(|file| file.content.len()).map(|file| file.path.as_path())
    }

    /// Replaces, adds or removes a file in memory, so that an edit can be validated before it is
    /// written. An added file comes last.
    pub fn set_content(&mut self, path: &Path, content: Option<&[u8]>) {
        let Some(content) = content.map(<[u8]>::to_vec) else {
            return self.files.retain(|file| file.path != path);
        };

        match self.files.iter_mut().find(|file| file.path == path) {
            Some(file) => file.content = content,
            None => self.files.push(ConfigFile { path: path.to_owned(), content }),
        }
    }

    /// Returns all settings of the server.
    pub fn settings(&self, sections: Sections) -> Result<Settings, ConfigError> {
        let host = self.host(sections)?;
        let (mut raw, _) = self.merge(&host)?;
        raw.add_profile(&host)?;

        let (settings, _) = resolve::settings(&raw, &host)?;
        Ok(settings)
    }

    /// Unlike `settings`, this reads no file that a setting names, such as a key or a board
    /// profile. So it still succeeds after such a file has been damaged or deleted.
    pub fn program_settings(&self, sections: Sections) -> Result<ProgramSettings, ConfigError> {
        let host = self.host(sections)?;
        let (raw, _) = self.merge(&host)?;
        resolve::program_settings(&raw, &host)
    }

    /// Returns the config path if both sources have read it, but have found different content.
    pub fn conflict_with(&self, other: &Sources) -> Option<&Path> {
        let conflicts = self.config_path == other.config_path && self.files != other.files;
        if conflicts { self.config_path.as_deref() } else { None }
    }

    /// Returns true if a restart would read the same configuration that is running.
    pub fn is_up_to_date(&self, sections: Sections) -> bool {
        let Ok(host) = self.host(sections) else { return false };
        self.started_files.is_none()
            && read_files(&self.flags(sections), &host).is_ok_and(|files| files == self.files)
    }

    pub(crate) fn files(&self) -> &[ConfigFile] {
        &self.files
    }

    /// Returns the settings that are in effect, and the keys whose edits are not.
    fn merge(&self, host: &HostInfo) -> Result<(RawSettings, Vec<&'static str>), ConfigError> {
        let flags = self.flags(host.sections);
        let mut raw = RawSettings::merge(&flags, host, &self.files)?;

        let reverted = match &self.started_files {
            Some(files) => raw.revert_restart_keys(RawSettings::merge(&flags, host, files)?),
            None => Vec::new(),
        };
        Ok((raw, reverted))
    }

    fn flags(&self, sections: Sections) -> Flags {
        let names = sections.key_names();
        Flags::from_pairs(names.map(|name| (name, self.flags.get(name).cloned())))
            .with_dialect(self.dialect)
    }

    /// Describes this machine, with the server's environment and current directory.
    fn host(&self, sections: Sections) -> Result<HostInfo, ConfigError> {
        Ok(HostInfo {
            environment: self.environment.clone(),
            current_dir: self.current_dir.clone(),
            ..HostInfo::detect(sections)?
        })
    }
}

/// Reads the config files. A missing main file is an error only if the user has named it.
pub(crate) fn read_files(flags: &Flags, host: &HostInfo) -> Result<Vec<ConfigFile>, ConfigError> {
    let Some(path) = raw::config_path(flags, host)? else { return Ok(Vec::new()) };

    let is_explicit = RawSettings::from_flags_and_env(flags, host).contains_key("config-file");
    read_with_drop_ins(path, if is_explicit { MainFile::Required } else { MainFile::Optional })
}

#[derive(PartialEq)]
pub(crate) enum MainFile {
    Required,
    Optional,
}

pub(crate) fn read_with_drop_ins(
    path: PathBuf,
    main_file: MainFile,
) -> Result<Vec<ConfigFile>, ConfigError> {
    let mut files = Vec::new();

    // A dangling link or an unreadable directory does not count as a missing file.
    let is_missing = matches!(if_exists(fs::symlink_metadata(&path)), Ok(None));
    if main_file == MainFile::Required || !is_missing {
        files.push(ConfigFile::read(path.clone())?);
    }

    files.extend(drop_ins::read(&path)?);
    Ok(files)
}
