//! Resolves the member's name and data directory.

use std::path::PathBuf;

use super::compat;
use super::error::{ConfigError, ValueError};
use super::reader::SettingsReader;

/// etcd's default.
pub(super) const DEFAULT_NAME: &str = "default";

/// Returns the member's name. The default is the host name, or etcd's `default` if
/// --initial-cluster is set.
pub(super) fn name(reader: &mut SettingsReader<'_>) -> Result<String, ConfigError> {
    let name = reader.text("name");
    if !reader.is_explicit("name") {
        let host = reader.host.hostname.split('.').next().unwrap_or_default();
        let is_usable = !host.is_empty() && validate_name(host).is_ok();
        let (name, origin) = if is_usable && !reader.is_explicit("initial-cluster") {
            (host, "host name")
        } else {
            (DEFAULT_NAME, "default")
        };
        reader.record_derived("name", name, origin);
        return Ok(name.to_owned());
    }

    if name.is_empty() {
        return Err(reader.error("name", ValueError::EmptyName));
    }
    reader.parse("name", validate_name)
}

/// Rejects characters that would break --initial-cluster or the data directory's name, which both
/// contain the name.
pub(super) fn validate_name(name: &str) -> Result<String, ValueError> {
    match name.chars().find(|c| ",=/".contains(*c) || c.is_control()) {
        Some(character) => Err(ValueError::InvalidName { name: name.into(), character }),
        None => Ok(name.to_owned()),
    }
}

/// Returns the configured data directory, unless an older version has put the data elsewhere.
pub(super) fn data_dir(
    reader: &mut SettingsReader<'_>,
    name: &str,
) -> Result<PathBuf, ConfigError> {
    let configured = configured_data_dir(reader, name)?;
    Ok(compat::legacy_dir(reader, name, &configured).unwrap_or(configured))
}

/// Returns --data-dir, or else systemd's `STATE_DIRECTORY`, or else a default in the current
/// directory.
fn configured_data_dir(
    reader: &mut SettingsReader<'_>,
    name: &str,
) -> Result<PathBuf, ConfigError> {
    let host = reader.host;
    let text = reader.text("data-dir");
    if !text.is_empty() {
        let literal = host.current_dir.join(&text);
        let path = match host.resolve_path(&text) {
            Ok(path) => path,
            // Version 0.1 did not expand `~`, so a store may exist at the literal path.
            Err(_) if compat::has_data(&literal) => literal,
            Err(error) => return Err(reader.error("data-dir", error)),
        };
        reader.record("data-dir", path.display().to_string());
        return Ok(path);
    }
    if reader.is_explicit("data-dir") {
        return Err(reader.error("data-dir", ValueError::Empty));
    }
    let state = host.environment.get("STATE_DIRECTORY").and_then(|list| list.split(':').next());
    let (path, origin) = match state.filter(|state| !state.is_empty()) {
        Some(state) => (PathBuf::from(state), "STATE_DIRECTORY"),
        None => {
            // Do not use the host name here: version 0.1 named the default directory after etcd's
            // default name.
            let name = if reader.is_explicit("name") { name } else { DEFAULT_NAME };
            (host.current_dir.join(reader.raw.default_data_dir(name)), "default")
        }
    };
    reader.record_derived("data-dir", path.display().to_string(), origin);
    Ok(path)
}
