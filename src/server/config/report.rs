//! Formats the output of `solder check-config`. It is a config file that reproduces the effective settings.

use std::fmt::Write as _;

use super::{Settings, keys::KEYS, reading::Report, written::Written};

pub(super) fn text(settings: &Settings, report: &Report, written: &Written) -> String {
    let mut text = String::new();
    for warning in &settings.warnings {
        let _ = writeln!(text, "# warning: {warning}");
    }
    let mut group = "";
    for (key, used) in KEYS.iter().filter_map(|key| Some((key, key.used()?))) {
        let Some((value, source)) = report.get(key.name) else { continue };
        if group != used.group {
            group = used.group;
            let _ = writeln!(text, "\n# {group}");
        }
        let _ = writeln!(text, "{:<60} # {source}", format!("{} = {value}", key.name));
    }
    let (mut current_table, path) = (None, written.config_file.display());
    for entry in &written.tables {
        if let Some(table) = entry.table.as_ref().filter(|table| current_table != Some(*table)) {
            current_table = Some(table);
            let _ = writeln!(text, "\n[{}.{}]", table.kind.word(), toml::Value::from(&*table.name));
        }
        if entry.key.is_empty() {
            continue;
        }
        let setting = format!("{} = {}", entry.key, toml::Value::from(&*entry.text));
        let _ = writeln!(text, "{setting:<60} # {path} line {}", entry.line);
    }
    text.trim_start().to_string()
}
