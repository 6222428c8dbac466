//! Keeps data directories from version 0.1 working. Its first release took `--data-dir` and
//! `--name` literally, without expanding `~` or removing quotation marks, so the same settings can
//! now name a different directory.

use std::path::{Path, PathBuf};

use crate::member::DEFAULT_NAME;
use crate::reader::SettingsReader;
use crate::{Dialect, HostInfo, Key};

/// Finds an existing store to use instead of an empty `data_dir`: a path with a literal `~` or
/// quotation marks, or a container's `NAME.solder` outside `STATE_DIRECTORY`. If there is one, adds
/// a warning and records it in the report.
pub(crate) fn legacy_dir(
    reader: &mut SettingsReader<'_>,
    name: &str,
    data_dir: &Path,
) -> Option<PathBuf> {
    let candidates = legacy_candidates(reader, name);
    let legacy = candidates
        .iter()
        .map(|path| reader.host.current_dir.join(path))
        .find(|path| has_data(path))?;
    if has_data(data_dir) {
        return None;
    }

    let legacy_text = legacy.display().to_string();
    reader.warnings.push(format!(
        "using the data in {legacy_text}, because an older version resolved this setting to that \
         directory. To move the data to {}, stop Solder and rename the directory",
        data_dir.display()
    ));
    reader.record_derived("data-dir", legacy_text, "location of the existing data");
    Some(legacy)
}

/// Returns the paths at which version 0.1 may have put the store, given the same settings.
fn legacy_candidates(reader: &SettingsReader<'_>, name: &str) -> Vec<String> {
    let raw = reader.raw;
    if reader.is_explicit("data-dir") {
        return vec![raw.value("data-dir").as_written];
    }

    // Older versions used Solder's default directories under any name.
    if raw.dialect == Dialect::Etcd
        && let Some(directory) = reader.host.systemd_directory("STATE_DIRECTORY")
        && has_data(directory)
    {
        return vec![directory.display().to_string()];
    }

    // The service must not adopt a store that someone created in `/`.
    if reader.host.is_service() {
        return Vec::new();
    }

    if reader.is_explicit("name") {
        let name_as_written = raw.value("name").as_written;
        vec![raw.default_data_dir(name), raw.default_data_dir(&name_as_written)]
    } else {
        vec![raw.default_data_dir(DEFAULT_NAME)]
    }
}

/// Versions before 0.4.0 could take YAML's `null` or `~` for text. Returns true if a member may
/// depend on that.
pub(crate) fn is_literal_null(key: &Key, text: &str, host: &HostInfo) -> bool {
    let has_store = |path: &str| host.resolve_path(path).is_ok_and(|path| has_data(&path));
    match key.name {
        "data-dir" => has_store(text),
        "name" => has_store(&format!("{text}.solder")) || has_store(&format!("{text}.etcd")),
        // All versions must derive the same IDs from the token.
        "initial-cluster-token" => true,
        _ => false,
    }
}

pub(crate) fn has_data(directory: &Path) -> bool {
    directory.join("db").is_dir()
}
