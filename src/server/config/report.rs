//! Formats the output of `solder check-config`. It is a config file that reproduces the effective settings.

use std::{fmt::Write as _, path::PathBuf};

use super::{
    Settings,
    file::Entry,
    keys::{KEYS, Key},
    reading::Report,
};

pub(super) fn text(settings: &Settings, report: &Report, tables: Option<&(PathBuf, Vec<Entry>)>) -> String {
    let mut text = String::new();
    for warning in &settings.warnings {
        let _ = writeln!(text, "# warning: {warning}");
    }
    let mut group = "";
    for (key, used) in KEYS.iter().filter_map(|key: &Key| Some((key, key.used()?))) {
        let Some((value, source)) = report.get(key.name) else { continue };
        if group != used.group {
            group = used.group;
            let _ = writeln!(text, "\n# {group}");
        }
        let _ = writeln!(text, "{:<60} # {source}", format!("{} = {value}", key.name));
    }
    let mut table = None;
    for (path, entry) in
        tables.iter().flat_map(|(path, entries)| entries.iter().map(move |entry| (path, entry)))
    {
        if table != entry.table.as_ref() {
            table = entry.table.as_ref();
            if let Some(table) = table {
                let _ = writeln!(text, "\n[{}.{}]", table.kind.word(), toml::Value::from(&*table.name));
            }
        }
        if entry.key.is_empty() {
            continue;
        }
        let setting = format!("{} = {}", entry.key, toml::Value::from(&*entry.text));
        let _ = writeln!(text, "{setting:<60} # {} line {}", path.display(), entry.line);
    }
    text.trim_start().to_string()
}
