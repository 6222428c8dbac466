//! Resolves the member's name and data directory.
//!
//! The `record` calls note each value and its origin for `solder check-config`.

use std::path::PathBuf;

use crate::error::{ConfigError, ValueError};
use crate::reader::SettingsReader;
use crate::{Dialect, migrate};

/// etcd's default.
pub(crate) const DEFAULT_NAME: &str = "default";

/// Returns the member's name.
pub(crate) fn name(reader: &mut SettingsReader<'_>) -> Result<String, ConfigError> {
    if !reader.is_explicit("name") {
        return Ok(default_name(reader));
    }

    let name = reader.text("name");
    if name.is_empty() {
        return Err(reader.error("name", ValueError::EmptyName));
    }
    reader.parse("name", validate_name)
}

/// Returns the host name without its domain. Returns etcd's default if the host name is not a valid
/// name, if --initial-cluster is set, or under the name `etcd`.
fn default_name(reader: &mut SettingsReader<'_>) -> String {
    let hostname = reader.host.hostname.split('.').next().unwrap_or_default();
    let is_usable = !hostname.is_empty() && validate_name(hostname).is_ok();

    if is_usable && !reader.is_explicit("initial-cluster") && reader.raw.dialect == Dialect::Solder
    {
        reader.record_derived("name", hostname, "host name");
        hostname.to_owned()
    } else {
        reader.record_derived("name", DEFAULT_NAME, "default");
        DEFAULT_NAME.to_owned()
    }
}

/// Rejects characters that would break --initial-cluster or the data directory's name, which both
/// contain the name.
pub(crate) fn validate_name(name: &str) -> Result<String, ValueError> {
    match name.chars().find(|c| ",=/".contains(*c) || c.is_control()) {
        Some(character) => Err(ValueError::InvalidName { name: name.into(), character }),
        None => Ok(name.to_owned()),
    }
}

/// Returns the configured data directory, unless `migrate` finds the data elsewhere.
pub(crate) fn data_dir(
    reader: &mut SettingsReader<'_>,
    name: &str,
) -> Result<PathBuf, ConfigError> {
    let configured = if reader.is_explicit("data-dir") {
        explicit_data_dir(reader)?
    } else if reader.raw.dialect == Dialect::Etcd {
        etcd_data_dir(reader, name)
    } else {
        default_data_dir(reader, name)
    };

    let legacy = migrate::legacy_dir(reader, name, &configured);
    Ok(legacy.unwrap_or(configured))
}

fn explicit_data_dir(reader: &mut SettingsReader<'_>) -> Result<PathBuf, ConfigError> {
    let text = reader.text("data-dir");
    if text.is_empty() {
        return Err(reader.error("data-dir", ValueError::Empty));
    }

    let literal = reader.host.current_dir.join(&text);
    let path = match reader.host.resolve_path(&text) {
        Ok(path) => path,
        // A store may exist at the literal path (see `migrate`).
        Err(_) if migrate::has_data(&literal) => literal,
        Err(error) => return Err(reader.error("data-dir", error)),
    };

    reader.record("data-dir", path.display().to_string());
    Ok(path)
}

/// Returns etcd's default, so that the server does not overlook etcd's data.
fn etcd_data_dir(reader: &mut SettingsReader<'_>, name: &str) -> PathBuf {
    let path = reader.host.current_dir.join(format!("{name}.etcd"));
    reader.record_derived("data-dir", path.display().to_string(), "default");
    path
}

/// Returns systemd's `STATE_DIRECTORY`, or else a directory in the current directory.
fn default_data_dir(reader: &mut SettingsReader<'_>, name: &str) -> PathBuf {
    let host = reader.host;
    if let Some(path) = host.systemd_directory("STATE_DIRECTORY") {
        reader.record_derived("data-dir", path.display().to_string(), "STATE_DIRECTORY");
        return path.to_owned();
    }

    // Do not use the host name here: existing directories are named after etcd's default name.
    let name = if reader.is_explicit("name") { name } else { DEFAULT_NAME };
    let path = host.current_dir.join(reader.raw.default_data_dir(name));
    reader.record_derived("data-dir", path.display().to_string(), "default");
    path
}
