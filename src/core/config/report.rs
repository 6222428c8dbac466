//! Formats the output of `solder check-config`. It is a config file that reproduces the effective
//! settings, apart from their secrets.

use std::fmt::Write as _;
use std::path::Path;

use solder_base::logging::hide_secrets;
use solder_base::secret::SecretUrl;
use solder_datadir::board::distinct;
use toml::Value;

use crate::file::FileEntry;
use crate::raw::RawSettings;
use crate::reader::{ReportEntry, SettingsReport};
use crate::{Sections, Settings};

/// Settings are padded to this many columns, to align the comments that give their origins.
const SETTING_WIDTH: usize = 60;

pub(crate) fn text(settings: &Settings, report: &SettingsReport, raw: &RawSettings) -> String {
    let mut text = String::new();
    for warning in &settings.warnings {
        let _ = writeln!(text, "# warning: {warning}");
    }
    write_settings(&mut text, report, raw.sections);
    for (path, entries) in &raw.tables {
        write_tables(&mut text, path, entries);
    }

    hide_secrets(text.trim_start())
}

/// Writes the top-level settings, with one heading for each group.
fn write_settings(text: &mut String, report: &SettingsReport, sections: Sections) {
    let keys = sections.keys();
    let settings =
        keys.iter().filter_map(|key| Some((key.spec()?.group, key.name, report.get(key.name)?)));

    for heading in distinct(settings.clone().map(|(group, ..)| group)) {
        let _ = writeln!(text, "\n# {heading}");
        for (group, name, ReportEntry { value, origin }) in settings.clone() {
            if group == heading {
                write_setting(text, name, value, origin);
            }
        }
    }
}

/// Writes the tables of one config file, in their order.
fn write_tables(text: &mut String, path: &Path, entries: &[FileEntry]) {
    let mut current_table = None;
    for entry in entries {
        if let Some(table) = &entry.table
            && current_table != Some(table)
        {
            current_table = Some(table);
            let quoted_name = Value::from(table.name.as_str());
            let _ = writeln!(text, "\n[{}.{quoted_name}]", table.kind.prefix);
        }

        if !entry.is_placeholder() {
            let origin = format!("{} line {}", path.display(), entry.line);
            write_setting(text, &entry.key, &shown_value(entry), &origin);
        }
    }
}

fn shown_value(entry: &FileEntry) -> Value {
    let url_keys = entry.table.as_ref().map_or(&[][..], |table| table.kind.url_keys);
    let has_urls = url_keys.iter().any(|key| entry.key.eq_ignore_ascii_case(key));

    let hide = |url: &str| SecretUrl::from(url).to_string();
    match entry.to_toml() {
        value if !has_urls => value,
        Value::String(url) => hide(&url).into(),
        Value::Array(urls) => {
            Vec::from_iter(urls.iter().filter_map(Value::as_str).map(hide)).into()
        }
        value => value,
    }
}

fn write_setting(text: &mut String, key: &str, value: &Value, origin: &str) {
    let setting = format!("{key} = {value}");
    let _ = writeln!(text, "{setting:<SETTING_WIDTH$} # {origin}");
}
