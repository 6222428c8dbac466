//! The unparsed configuration of a server: its flags, environment variables and config files.
//!
//! Other processes act for a server, for example to switch its outputs off after a crash. They get
//! its [`Sources`], because the config file may have changed since the server started.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
#[cfg(feature = "gpio")]
use solder_edge::devices::DeviceSettings;
use solder_edge::programs::Program;
use solder_edge::services::ServiceSettings;

use super::error::ConfigError;
use super::raw::{self, RawSettings};
use super::{Flags, HostInfo, KEYS, Key, Settings, resolve};

/// Everything that a server was configured with. The serialized form must stay compatible: after an
/// upgrade, the new version reads what the old version has written.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sources {
    flags: BTreeMap<String, String>,
    environment: BTreeMap<String, String>,
    current_dir: PathBuf,
    /// Where the config file is expected. The default file does not have to exist.
    config_path: Option<PathBuf>,
    /// The config file as it was read. Empty if there was none.
    files: Vec<ConfigFile>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ConfigFile {
    pub(super) path: PathBuf,
    pub(super) content: Vec<u8>,
}

/// The settings that are needed to run a server's programs and to drive its outputs.
pub struct ProgramSettings {
    pub name: String,
    pub data_dir: PathBuf,
    pub services: ServiceSettings,
    pub on_alert: Option<Program>,
    #[cfg(feature = "gpio")]
    pub devices: Option<DeviceSettings>,
}

impl Sources {
    /// Reads the config file. If `earlier` has the same config path, uses its content instead.
    pub fn read(
        flags: &Flags,
        host: &HostInfo,
        earlier: Option<&Sources>,
    ) -> Result<Sources, ConfigError> {
        let config_path = raw::config_path(flags, host)?;
        let files = match earlier {
            Some(earlier) if earlier.config_path == config_path => earlier.files.clone(),
            _ => read_files(flags, host)?,
        };

        let flags = flags.values.iter().map(|(name, text)| (name.to_string(), text.clone()));
        Ok(Sources {
            flags: flags.collect(),
            environment: host.environment.clone(),
            current_dir: host.current_dir.clone(),
            config_path,
            files,
        })
    }

    /// Returns all settings of the server.
    pub fn settings(&self) -> Result<Settings, ConfigError> {
        let host = self.host()?;
        let mut raw = RawSettings::merge(&self.flags(), &host, &self.files)?;
        raw.add_profile(&host)?;

        let (settings, _) = resolve::settings(&raw, &host)?;
        Ok(settings)
    }

    /// Unlike `settings`, this reads no file that a setting names, such as a key or a board
    /// profile. So it still succeeds after such a file has been damaged or deleted.
    pub fn program_settings(&self) -> Result<ProgramSettings, ConfigError> {
        let host = self.host()?;
        let raw = RawSettings::merge(&self.flags(), &host, &self.files)?;
        resolve::program_settings(&raw, &host)
    }

    /// Returns the config path if both sources have read it, but have found different content.
    pub fn conflict_with(&self, other: &Sources) -> Option<&Path> {
        let conflicts = self.config_path == other.config_path && self.files != other.files;
        if conflicts { self.config_path.as_deref() } else { None }
    }

    /// Returns true if the config files still have the content that was read.
    pub fn is_up_to_date(&self) -> bool {
        let Ok(host) = self.host() else { return false };
        read_files(&self.flags(), &host).is_ok_and(|files| files == self.files)
    }

    fn flags(&self) -> Flags {
        let names = KEYS.iter().flat_map(Key::names);
        Flags::from_pairs(names.map(|name| (name, self.flags.get(name).cloned())))
    }

    /// Describes this machine, with the server's environment and current directory.
    fn host(&self) -> Result<HostInfo, ConfigError> {
        Ok(HostInfo {
            environment: self.environment.clone(),
            current_dir: self.current_dir.clone(),
            ..HostInfo::detect()?
        })
    }
}

/// Reads the config file. A missing file is an error only if the user has named it.
pub(super) fn read_files(flags: &Flags, host: &HostInfo) -> Result<Vec<ConfigFile>, ConfigError> {
    let Some(path) = raw::config_path(flags, host)? else { return Ok(Vec::new()) };

    let is_explicit = RawSettings::from_flags_and_env(flags, host).contains_key("config-file");
    if !is_explicit && !path.exists() {
        return Ok(Vec::new());
    }

    match fs::read(&path) {
        Ok(content) => Ok(vec![ConfigFile { path, content }]),
        Err(source) => Err(ConfigError::ReadFile { path, source }),
    }
}
