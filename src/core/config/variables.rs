//! Decides which environment variables set a key, and reports the variables that have no effect.
//!
//! `SOLDER_` variables always apply. `ETCD_` variables apply only under the name `etcd`, because a
//! machine may run both servers. As in etcd, they do not apply together with etcd's config file.

use solder_base::input;

use crate::error::ConfigError;
use crate::raw::RawSettings;
use crate::suggest::nearest;
use crate::{Dialect, Flags, HostInfo, Key, Origin, Sections};

const ETCD_PREFIX: &str = "ETCD_";
const ETCD_CONFIG_FILE: &str = "ETCD_CONFIG_FILE";

/// A key concerns membership, the data directory or security if its name contains one of these.
const ESSENTIAL_WORDS: [&str; 9] = [
    "initial-cluster",
    "initial-advertise",
    "-dir",
    "-file",
    "auth",
    "tls",
    "cipher",
    "allowed",
    "whitelist",
];

/// The other ways to find the members.
const DISCOVERY_KEYS: [&str; 4] =
    ["discovery", "discovery-srv", "discovery-token", "discovery-endpoints"];

/// Returns the variables that can set `key`, from the lowest precedence to the highest.
pub(crate) fn names(key: &Key, flags: &Flags, host: &HostInfo) -> Vec<String> {
    let mut names = Vec::new();
    if flags.dialect == Dialect::Etcd && (key.name == "config-file" || !has_etcd_file(flags, host))
    {
        names.extend(key.names().map(etcd_name));
    }
    names.extend(key.names().map(Key::env_name));
    names
}

/// Returns true if Solder runs as `etcd`, with a config file that etcd would have read too.
pub(crate) fn has_etcd_file(flags: &Flags, host: &HostInfo) -> bool {
    let paths = [flags.values.get("config-file"), host.environment.get(ETCD_CONFIG_FILE)];
    flags.dialect == Dialect::Etcd
        && paths.into_iter().flatten().any(|path| !input::unquote(path).is_empty())
}

/// Returns the key for a variable such as `ETCD_DATA_DIR`.
pub(crate) fn etcd_key(variable: &str, sections: Sections) -> Option<&'static Key> {
    let key = sections.find_key(&variable.strip_prefix(ETCD_PREFIX)?.replace('_', "-"))?;
    key.names().any(|name| etcd_name(name) == variable).then_some(key)
}

fn etcd_name(name: &str) -> String {
    format!("{ETCD_PREFIX}{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// Rejects an `ETCD_` variable that is in use but is not UTF-8. `HostInfo` has only replaced the
/// invalid bytes, because most commands ignore these variables.
pub(crate) fn check_encoding(raw: &RawSettings) -> Result<(), ConfigError> {
    for (_, value) in raw.explicit_values() {
        if let Origin::Variable { name } = &value.source
            && name.starts_with(ETCD_PREFIX)
            && value.text.contains(char::REPLACEMENT_CHARACTER)
        {
            return Err(ConfigError::VariableNotUtf8 { name: name.clone() });
        }
    }
    Ok(())
}

/// Returns the `ETCD_` variables for membership, the data directory and security that `solder
/// serve` ignores, unless they have the default value or another source sets the same key.
pub(crate) fn dropped(raw: &RawSettings, host: &HostInfo) -> Vec<String> {
    let mut dropped = Vec::new();
    if raw.dialect == Dialect::Etcd || raw.discovery_only {
        return dropped;
    }

    for (variable, text) in &host.environment {
        let Some(key) = etcd_key(variable, host.sections) else { continue };
        let effective = raw.value(key.name);
        let text = input::unquote(text);

        let is_off = text.is_empty() || (key.switch && input::parse_bool(text) == Some(false));
        // Another config file need not have the same settings.
        let is_replaced = effective.source != Origin::Default && variable != ETCD_CONFIG_FILE;
        let is_lost = !is_off && !is_replaced && text != effective.text;
        if is_lost && is_essential(key, text) {
            dropped.push(variable.clone());
        }
    }
    dropped
}

fn is_essential(key: &Key, text: &str) -> bool {
    // File permissions protect a Unix socket, whereas every local user can reach the default URL.
    let is_protected = ["https:", "unix:", "unixs:"].iter().any(|scheme| text.contains(scheme));

    (key.name.starts_with("listen-") && is_protected)
        || DISCOVERY_KEYS.contains(&key.name)
        || ESSENTIAL_WORDS.iter().any(|word| key.name.contains(word))
}

/// Warns about variables that are misspelled or ignored. They are not errors, because other
/// programs may use them.
pub(crate) fn warnings(flags: &Flags, host: &HostInfo) -> Vec<String> {
    let known: Vec<String> = host.sections.key_names().map(Key::env_name).collect();

    let misspelled = host.environment.keys().filter_map(|name| spelling_warning(name, &known));
    let ignored = host.environment.keys().filter_map(|name| etcd_warning(name, flags, host));
    misspelled.chain(ignored).collect()
}

/// Compares only the part after `SOLDER_`, because the common prefix would make any two short names
/// look similar.
fn spelling_warning(name: &str, known: &[String]) -> Option<String> {
    if known.iter().any(|known| known == name) {
        return None;
    }

    let known_suffixes = known.iter().filter_map(|name| name.strip_prefix("SOLDER_"));
    let suffix = nearest(name.to_ascii_uppercase().strip_prefix("SOLDER_")?, known_suffixes)?;
    Some(format!("{name} is unknown: did you mean SOLDER_{suffix}?"))
}

fn etcd_warning(name: &str, flags: &Flags, host: &HostInfo) -> Option<String> {
    let suffix = name.strip_prefix(ETCD_PREFIX)?;
    match (flags.dialect, etcd_key(name, host.sections)) {
        (Dialect::Solder, Some(_)) => {
            Some(format!("{name} is ignored. Use SOLDER_{suffix} instead"))
        }
        (Dialect::Etcd, None) => Some(format!("{name} is ignored: there is no such setting")),
        (Dialect::Etcd, Some(_)) if name != ETCD_CONFIG_FILE && has_etcd_file(flags, host) => {
            Some(format!("{name} is ignored: as in etcd, the config file replaces the variables"))
        }
        _ => None,
    }
}
