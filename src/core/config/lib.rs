//! Reads settings from flags, environment variables and files, and validates them.
//!
//! ```text
//!   flag  >  SOLDER_... variable  >  --config-file  >  board profile  >  default
//!      \______________|_________________|__________________/
//!                             v
//!            RawSettings: each key's text and source               raw.rs, file.rs, profile.rs
//!                             v   resolve.rs, and one file for each group of settings
//!            Settings: typed, absolute, checked                    settings.rs
//! ```
//!
//! A *board profile* is a file of defaults for a kind of board, selected by `--board`. The config
//! file can be extended by the files in `conf.d` (see `drop_ins.rs`).
//!
//! One table in `keys.rs` lists the core's keys, their meaning, and how Solder handles them. An
//! extension adds keys and tables as a [`Section`]. The flags, environment variables, config file
//! keys and the output of `solder check-config` are generated from the keys. Names and meanings
//! follow etcd.
//!
//! - An etcd setting that Solder does not need is accepted with a warning.
//! - A setting that Solder does not support is rejected, unless its value has no effect.
//! - An unknown setting is rejected, and the error suggests the closest known name.
//!
//! Unlike in etcd, `--config-file` does not disable flags and environment variables. Each key is
//! looked up separately. [`Dialect`] lists what differs when Solder runs under the name `etcd`.
//!
//! Reading settings has no side effects. This crate opens no sockets and does not read the store.

mod arguments;
mod authentication;
mod client_url;
mod clients;
mod cluster;
mod core_only;
mod definitions;
mod drop_ins;
mod edit;
mod endurance;
mod error;
mod file;
mod flatten;
mod format;
mod host;
mod key;
mod keys;
mod member;
mod member_options;
mod migrate;
mod origin;
mod peers;
mod pieces;
mod profile;
mod quota;
mod raw;
mod reader;
mod repair;
mod report;
mod resolve;
mod section;
mod settings;
mod sources;
mod store;
mod suggest;
mod tls;
mod v3_discovery;
mod variables;
mod writers;
mod yaml;

pub use arguments::{Dialect, Flags, normalize_args};
pub use core_only::{USE_SOLDER, has_extension_settings, is_extension_variable};
pub use definitions::{Definition, DropIn, Item};
pub use edit::with_setting;
pub use error::{Cause, ConfigError, ConflictError, ValueError};
pub use file::{
    Collection, FileEntry, FileError, LineError, Table, TableKind, TableName, parse_entries,
};
pub use host::HostInfo;
pub use key::{Handling, Key, KeySpec};
use keys::KEYS;
pub use member_options::member_options;
pub use origin::{Origin, SettingLocation};
pub use profile::Profile;
pub use quota::{DiskSpace, default_quota_bytes};
use raw::RawSettings;
pub use reader::{SettingsReader, invalid_choice, parse_bool, parse_listen_address};
pub use section::{BoardFacts, ExtensionSettings, Section, Sections, Stage};
pub use settings::{
    ApiSettings, BoardSettings, CertificateSource, ClientSettings, ClientTls, ClusterSettings,
    IntegrationSettings, ListenUrl, PeerSettings, ResourceLimits, Settings, StoreSettings,
};
use sources::ConfigFile;
pub use sources::{JOIN_KEYS, ProgramSettings, Sources};
pub use suggest::Hint;
pub use writers::writable_program_warning;

/// Loads the settings of `solder serve` on this machine.
pub fn load(flags: &Flags, sections: Sections) -> Result<Settings, ConfigError> {
    resolve(flags, &HostInfo::detect(sections)?)
}

/// Like `load`, but for the machine that `host` describes.
pub fn resolve(flags: &Flags, host: &HostInfo) -> Result<Settings, ConfigError> {
    let mut raw = RawSettings::merge(flags, host, &sources::read_files(flags, host)?)?;
    raw.add_profile(host)?;

    let (settings, _) = resolve::settings(&raw, host)?;
    Ok(settings)
}

/// Returns true if a flag or environment variable sets any server setting or the config directory,
/// or if the settings are etcd's.
pub fn has_explicit_settings(flags: &Flags, host: &HostInfo) -> bool {
    let overrides = RawSettings::from_flags_and_env(flags, host);
    flags.dialect == Dialect::Etcd
        || !overrides.is_empty()
        || host.environment.contains_key("CONFIGURATION_DIRECTORY")
}

/// Returns true if a flag or environment variable gives the server its own data directory, config
/// file or client address, or if the settings are etcd's.
pub fn is_separate_server(flags: &Flags, host: &HostInfo) -> bool {
    const OWN_KEYS: [&str; 3] = ["data-dir", "config-file", "listen-client-urls"];
    const OWN_DIRECTORIES: [&str; 2] = ["STATE_DIRECTORY", "CONFIGURATION_DIRECTORY"];

    let overrides = RawSettings::from_flags_and_env(flags, host);
    flags.dialect == Dialect::Etcd
        || OWN_KEYS.iter().any(|key| overrides.contains_key(key))
        || OWN_DIRECTORIES.iter().any(|variable| host.systemd_directory(variable).is_some())
}

/// The output of `solder check-config`: a config file with all settings, each with its source.
pub fn check(flags: &Flags, host: &HostInfo) -> Result<String, ConfigError> {
    check_with_settings(flags, host).map(|(_, text)| text)
}

/// Like `check`, but also returns the settings.
pub fn check_with_settings(
    flags: &Flags,
    host: &HostInfo,
) -> Result<(Settings, String), ConfigError> {
    let mut raw = RawSettings::merge(flags, host, &files_to_check(flags, host)?)?;
    raw.add_profile(host)?;
    let (mut settings, report) = resolve::settings(&raw, host)?;

    let reader = SettingsReader::new(&raw, host);
    for section in host.sections.0 {
        section.check(&reader)?;
    }

    if let Some(program) = &settings.integrations.on_alert
        && let Err(error) = program.check()
    {
        settings.warnings.push(format!("on-alert: {error}"));
    }

    let certificate_warnings = tls::inspect_certificates(&reader, &settings)?;
    settings.warnings.extend(certificate_warnings);

    let text = report::text(&settings, &report, &raw);
    Ok((settings, text))
}

/// A drop-in is checked as the server reads it: with its main file and the other drop-ins.
fn files_to_check(flags: &Flags, host: &HostInfo) -> Result<Vec<ConfigFile>, ConfigError> {
    // Read the named file in any case, so that a mistyped name is an error.
    let named = sources::read_files(flags, host)?;

    match raw::config_path(flags, host)?.as_deref().and_then(drop_ins::main_file_of) {
        Some(main_file) => sources::read_with_drop_ins(main_file, sources::MainFile::Optional),
        None => Ok(named),
    }
}
