//! Keeps a program without extensions from ignoring their settings.
//!
//! Such a program does not know the extensions' names. So it rejects every unknown key, table and
//! `SOLDER_` variable, and adds that `solder` may support it. Otherwise a board could run without
//! the safety settings of its outputs.

use crate::file::{self, FileError, LineError, TomlValueError};
use crate::profile::is_core_key;
use crate::{ConfigError, HostInfo, Key, Sections, SettingsReader, ValueError};

/// Follows an error about an unknown setting, in a program without extensions.
pub const USE_SOLDER: &str = "This program has no devices or services. For those, use `solder`";

const ALERT_KEY: &str = "on-alert";

/// The names after `SOLDER_` that are no settings of the server: the client options, and what the
/// server and its build set for themselves.
const OTHER_VARIABLES: [&str; 17] = [
    "CACERT",
    "CERT",
    "COMMAND_TIMEOUT",
    "COMMIT",
    "DIAL_TIMEOUT",
    "ENDPOINTS",
    "HELD_FOR",
    "HEX",
    "INSECURE_SKIP_TLS_VERIFY",
    "KEEPALIVE_TIME",
    "KEEPALIVE_TIMEOUT",
    "KEY",
    "LOGIN",
    "PASSWORD",
    "UNDER_TEST",
    "USER",
    "WRITE_OUT",
];

/// Likewise, the variables that commands pass to their programs, and those of the tests.
const OTHER_PREFIXES: [&str; 4] = ["ALERT_", "LOCK_", "WATCH_", "TEST_"];

/// Returns true for a `SOLDER_` variable that the core does not know.
pub fn is_extension_variable(name: &str) -> bool {
    let Some(suffix) = name.strip_prefix("SOLDER_") else { return false };

    let is_known = OTHER_VARIABLES.contains(&suffix)
        || OTHER_PREFIXES.iter().any(|prefix| suffix.starts_with(prefix))
        || Sections::NONE.key_names().any(|key| Key::env_name(key) == name);
    !is_known
}

/// Returns true if a config file or a board profile has a table, a key that the core does not
/// know, or `on-alert`.
pub fn has_extension_settings(file: &[u8]) -> bool {
    let needs_extension = |key: &str| !is_core_key(key) || key.eq_ignore_ascii_case(ALERT_KEY);

    match file::parse_entries(file, Sections::NONE) {
        Ok(entries) => entries.iter().any(|entry| needs_extension(&entry.key)),
        Err(error) => may_need_extension(&error),
    }
}

pub(crate) fn check_variables(host: &HostInfo) -> Result<(), ConfigError> {
    if !host.sections.is_empty() {
        return Ok(());
    }

    for (name, text) in &host.environment {
        // As in etcd, an empty variable is ignored.
        if !text.is_empty() && is_extension_variable(name) {
            return Err(ConfigError::ExtensionVariable { name: name.clone() });
        }
    }
    Ok(())
}

/// One elected board sends the alerts of the whole cluster. It must know every kind of problem.
pub(crate) fn check_alerts(reader: &SettingsReader<'_>) -> Result<(), ConfigError> {
    if reader.raw.sections.is_empty() && !reader.is_empty(ALERT_KEY) {
        return Err(reader.error(ALERT_KEY, ValueError::AlertsWithoutExtensions));
    }
    Ok(())
}

/// Adds the advice to use `solder` to an error, if a missing extension may be its cause.
pub(crate) fn with_advice(error: FileError, sections: Sections) -> FileError {
    if !sections.is_empty() || !may_need_extension(&error) {
        return error;
    }

    match error {
        // The usual advice is to remove the header, which would damage a valid file of `solder`.
        FileError::Line { line, source: LineError::Value { key, .. } } => {
            LineError::ExtensionTable { name: key }.at(line)
        }
        FileError::Line { line, source } => LineError::NoExtensions(Box::new(source)).at(line),
        error => error,
    }
}

fn may_need_extension(error: &FileError) -> bool {
    let FileError::Line { source, .. } = error else { return false };
    match source {
        LineError::Syntax { is_table_header, .. } => *is_table_header,
        LineError::Value { source, .. } => matches!(source, TomlValueError::Table),
        LineError::UnknownKey { .. } | LineError::UnknownSection { .. } => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{Flags, Profile, Settings};

    fn resolve(flag: &'static str, value: &str, variable: &str) -> Result<Settings, String> {
        let environment = [(variable.to_owned(), "1".to_owned())].into();
        let host = HostInfo { environment, ..HostInfo::detect(Sections::NONE).unwrap() };
        let flags = Flags::from_pairs([(flag, Some(value.to_owned()))]);
        crate::resolve(&flags, &host).map_err(|error| error.to_string())
    }

    #[test]
    fn rejects_the_keys_and_tables_of_extensions() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file.toml");

        for text in [
            "gpio = 'auto'",
            "dns: off",
            "device-capacity = 5",
            "[devices.lamp]\nline = GPIO17",
            "[devices.hot water]\nline = 'GPIO17'",
            "[service.web]",
        ] {
            fs::write(&path, text).unwrap();

            for flag in ["config-file", "board"] {
                let error = resolve(flag, path.to_str().unwrap(), "HOME").unwrap_err();
                assert!(error.ends_with(USE_SOLDER), "{text}: {error}");
            }
            assert!(has_extension_settings(text.as_bytes()), "{text}");
        }
        assert!(!has_extension_settings(b"name = 'shed'\nno-mdns = true"));
    }

    #[test]
    fn rejects_the_variables_of_extensions() {
        for variable in ["SOLDER_GPIO_ALL", "SOLDER_MQTT", "SOLDER_COMMAND_SOCKET"] {
            let error = resolve("name", "shed", variable).unwrap_err();
            assert_eq!(error, format!("{variable} is unknown. {USE_SOLDER}"));
        }

        for variable in ["SOLDER_VOTERS", "SOLDER_ENDPOINTS", "SOLDER_LOCK_KEY"] {
            resolve("name", "shed", variable).unwrap();
        }
    }

    #[test]
    fn rejects_alerts() {
        let error = resolve("on-alert", "/bin/true", "HOME").unwrap_err();
        assert!(error.starts_with("--on-alert: one board sends the alerts"), "{error}");
        assert!(has_extension_settings(b"on-alert = '/bin/true'"));
    }

    #[test]
    fn loads_the_built_in_profiles() {
        for name in Profile::names() {
            assert_eq!(resolve("board", name, "HOME").unwrap().board.profile.unwrap(), name);
        }
    }
}
