//! Finds the parts of a configuration that older versions would reject, or read differently. Unless
//! a function names another version, it compares with version 0.2.0.

use serde_json::Value;
use solder_base::input;
use solder_base::types::limits;

use crate::file::{Collection, FileEntry, TableKind};
use crate::raw::RawSettings;
use crate::sources::ConfigFile;
use crate::{Key, Sources, format, services};

/// Version 0.2.0 does not know these keys.
const UNKNOWN_KEYS: [&str; 13] = [
    "check-networks",
    "ca-file",
    "peer-ca-file",
    "discovery-cert",
    "discovery-key",
    "discovery-cacert",
    "discovery-user",
    "discovery-password",
    "discovery-insecure-skip-tls-verify",
    "experimental-set-member-localaddr",
    "experimental-snapshot-catch-up-entries",
    "experimental-wait-cluster-ready-timeout",
    "log-output",
];

/// Version 0.2.0 rejects these keys, unless they are empty or false.
const REJECTED_KEYS: [&str; 12] = [
    "auto-tls",
    "cipher-suites",
    "client-cert-allowed-hostname",
    "client-crl-file",
    "listen-client-http-urls",
    "peer-auto-tls",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-client-cert-file",
    "peer-client-key-file",
    "peer-crl-file",
    "tls-max-version",
];

impl Sources {
    /// Describes each newer setting and its location. Never quotes a value, which may be a secret.
    /// What this version cannot parse either is no reason against a downgrade, and is skipped.
    pub fn newer_settings(&self) -> Vec<String> {
        let mut found = Vec::new();
        if let Ok(host) = self.host() {
            for (key, value) in RawSettings::from_flags_and_env(&self.flags(), &host) {
                if is_newer_setting(key, &value.text) {
                    found.push(format!("`{key}`, from {}", value.source));
                }
            }
        }

        let main_file = self.files().iter().find(|file| Some(&*file.path) == self.config_path());
        found.extend(main_file.into_iter().flat_map(newer_in_file));

        if let Ok(settings) = self.settings() {
            if settings.api.request_bytes_max > limits::COMMAND_BYTES_MAX {
                found.push("`max-request-bytes` above its default".to_owned());
            }
            if settings.api.txn_ops_max > limits::TXN_OPS_MAX {
                found.push("`max-txn-ops` above its default".to_owned());
            }
        }
        found
    }

    /// Describes where `key` is set, for a key that older versions do not know.
    pub fn uses_of(&self, key: &str) -> Vec<String> {
        let mut found = Vec::new();
        if let Ok(host) = self.host() {
            for (name, value) in RawSettings::from_flags_and_env(&self.flags(), &host) {
                if name == key {
                    found.push(format!("`{key}`, from {}", value.source));
                }
            }
        }

        for file in self.files() {
            for entry in file.entries().unwrap_or_default() {
                if entry.table.is_none() && entry.key.eq_ignore_ascii_case(key) {
                    found.push(format!("`{key}`, in {} line {}", file.path.display(), entry.line));
                }
            }
        }
        found
    }

    /// Describes the device settings that version 0.3.0 rejects.
    pub fn newer_device_settings(&self) -> Vec<String> {
        let mut raw = RawSettings::default();
        for file in self.files() {
            raw.tables.push((file.path.clone(), file.entries().unwrap_or_default()));
        }

        let mut found = Vec::new();
        for section in raw.sections(TableKind::Device) {
            let name = section.name;
            let path = section.path.display();

            let is_virtual =
                section.entry("virtual").and_then(|it| input::parse_bool(input::unquote(&it.text)));
            if is_virtual == Some(true) && section.entry("min").is_some() {
                found.push(format!("the virtual number {name}, in {path}"));
            }
            for key in ["alert", "min-on", "min-off"] {
                if let Some(entry) = section.entry(key) {
                    found.push(format!("`{key}` of device {name}, in {path} line {}", entry.line));
                }
            }
        }
        found
    }

    /// Describes what the server cannot do without in `conf.d`, which version 0.2.0 ignores.
    pub fn essential_drop_ins(&self) -> Vec<String> {
        let drop_ins = match self.drop_ins() {
            Ok(drop_ins) => drop_ins,
            Err(error) => return vec![format!("a file that cannot be checked: {error}")],
        };

        // Without a setting such as `data-dir`, the board could start with an empty store.
        let mut found = Vec::new();
        let mut main_only = self.clone();
        for drop_in in &drop_ins {
            let path = drop_in.path.display();
            found.extend(drop_in.restart_keys.iter().map(|key| format!("{key} in {path}")));
            main_only.set_content(&drop_in.path, None);
        }

        if self.settings().is_ok()
            && let Err(error) = main_only.settings()
        {
            found.push(format!("the main config file alone is invalid: {error}"));
        }
        found
    }
}

fn newer_in_file(file: &ConfigFile) -> Vec<String> {
    let path = file.path.display();
    let Ok(entries) = file.entries() else { return Vec::new() };
    let text = input::decode_text(&file.content).unwrap_or_default();

    let mut found = Vec::new();
    if format::needs_yaml_parser(&text) {
        found.push(format!("YAML such as anchors or lists with dashes, in {path}"));
    }
    for entry in entries.iter().filter(|entry| is_newer_entry(entry, &text)) {
        let table = entry.table.as_ref().map(|table| format!(" of {table}")).unwrap_or_default();
        found.push(format!("`{}`{table}, in {path} line {}", entry.key, entry.line));
    }

    let mut raw = RawSettings::default();
    raw.tables.push((file.path.clone(), entries));
    for section in raw.sections(TableKind::Service) {
        if services::parse_service(&section)
            .is_ok_and(|service| service.definition().released_pairs().is_none())
        {
            found.push(format!("service {}, in {path}", section.name));
        }
    }
    found
}

fn is_newer_entry(entry: &FileEntry, file: &str) -> bool {
    let key = entry.key.to_ascii_lowercase();
    let value = input::unquote(&entry.text).to_ascii_lowercase();

    match entry.table.as_ref().map(|table| table.kind) {
        // The parser adds the unit to a YAML duration that version 0.2.0 reads as seconds.
        None if value.ends_with("ns") && Key::find(&key).is_some_and(Key::is_duration) => {
            !file.contains(&entry.text)
        }
        None => is_newer_setting(&key, &value),
        Some(TableKind::Service) => match entry.collection.as_ref().map(Collection::to_json) {
            // Version 0.2.0 splits such a table at every comma.
            Some(Value::Object(pairs)) => {
                pairs.values().filter_map(Value::as_str).any(|value| value.contains(','))
            }
            _ => key == "id" || key == "name",
        },
        Some(TableKind::Device) => match key.as_str() {
            "rest" | "max-age" | "virtual" => true,
            "restore" => value == "rules",
            "failsafe-after" => value == "never",
            "pwm" => !value.contains(':'),
            _ => false,
        },
    }
}

fn is_newer_setting(key: &str, value: &str) -> bool {
    let has_unix_socket = value.contains("unix://") || value.contains("unixs://");
    match key {
        "listen-client-urls" | "advertise-client-urls" => has_unix_socket,
        "listen-metrics-urls" => has_unix_socket || value.contains("https://"),
        _ if REJECTED_KEYS.contains(&key) => {
            !value.is_empty() && input::parse_bool(value) != Some(false)
        }
        _ => UNKNOWN_KEYS.contains(&key),
    }
}
