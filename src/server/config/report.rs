//! Formats the output of `solder check-config`. It is a config file that reproduces the effective
//! settings.

use std::fmt::Write as _;

use solder_base::logging::hide_secrets;

use super::Settings;
use super::keys::KEYS;
use super::raw::RawSettings;
use super::reader::SettingsReport;

pub(super) fn text(settings: &Settings, report: &SettingsReport, raw: &RawSettings) -> String {
    let mut text = String::new();
    for warning in &settings.warnings {
        let _ = writeln!(text, "# warning: {warning}");
    }
    let mut group = "";
    for (key, spec) in KEYS.iter().filter_map(|key| Some((key, key.spec()?))) {
        let Some((value, source)) = report.get(key.name) else { continue };
        if group != spec.group {
            group = spec.group;
            let _ = writeln!(text, "\n# {group}");
        }
        let _ = writeln!(text, "{:<60} # {source}", format!("{} = {value}", key.name));
    }
    let (mut current_table, path) = (None, raw.config_file.display());
    for entry in &raw.tables {
        if let Some(table) = entry.table.as_ref().filter(|table| current_table != Some(*table)) {
            current_table = Some(table);
            let _ =
                writeln!(text, "\n[{}.{}]", table.kind.prefix(), toml::Value::from(&*table.name));
        }
        if entry.key.is_empty() {
            continue;
        }
        let setting = format!("{} = {}", entry.key, toml::Value::from(&*entry.text));
        let _ = writeln!(text, "{setting:<60} # {path} line {}", entry.line);
    }
    hide_secrets(text.trim_start())
}
