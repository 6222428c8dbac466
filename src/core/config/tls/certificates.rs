//! Reads the kinds of certificate settings that clients and peers have in common.

use std::path::PathBuf;

use rustls::pki_types::ServerName;
use solder_base::tls::AllowedNames;

use crate::error::{ConfigError, ConflictError, ValueError};
use crate::reader::SettingsReader;

/// Reads the paths of a certificate and its private key. Requires both or neither.
pub(super) fn cert_and_key(
    reader: &mut SettingsReader<'_>,
    cert_setting: &'static str,
    key_setting: &'static str,
) -> Result<Option<(PathBuf, PathBuf)>, ConfigError> {
    match (reader.optional_path(cert_setting)?, reader.optional_path(key_setting)?) {
        (Some(cert), Some(key)) => Ok(Some((cert, key))),
        (None, None) => Ok(None),
        (None, Some(_)) => Err(missing(cert_setting, key_setting)),
        (Some(_), None) => Err(missing(key_setting, cert_setting)),
    }
}

/// Reads a list of host names and IP addresses. An empty list allows any name.
pub(super) fn allowed_hosts(
    reader: &mut SettingsReader<'_>,
    key: &'static str,
) -> Result<AllowedNames, ConfigError> {
    let mut hosts = Vec::new();
    for text in reader.list(key) {
        let without_brackets = text.trim_matches(['[', ']']).to_owned();
        match ServerName::try_from(without_brackets) {
            Ok(host) => hosts.push(host),
            Err(_) => return Err(reader.error(key, ValueError::InvalidHost { text })),
        }
    }

    Ok(if hosts.is_empty() { AllowedNames::Any } else { AllowedNames::Hosts(hosts) })
}

/// Returns the first of `keys` that has a value.
pub(super) fn first_set(
    reader: &SettingsReader<'_>,
    keys: &[&'static str],
) -> Option<&'static str> {
    keys.iter().copied().find(|key| !reader.raw.value(key).text.is_empty())
}

pub(super) fn missing(key: &'static str, required_by: &'static str) -> ConfigError {
    ConflictError::Missing { key, required_by }.into()
}
