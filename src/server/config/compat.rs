//! Keeps data directories from version 0.1 working. Its first release took `--data-dir` and
//! `--name` literally, without expanding `~` or removing quotation marks, so the same settings can
//! now name a different directory.

use std::path::{Path, PathBuf};

use super::HostInfo;
use super::member::DEFAULT_NAME;
use super::reader::SettingsReader;

/// Finds an existing store to use instead of an empty `data_dir`: a path with a literal `~` or
/// quotation marks, or a container's `NAME.solder` outside `STATE_DIRECTORY`. If there is one, adds
/// a warning and records it in the report.
pub(super) fn legacy_dir(
    reader: &mut SettingsReader<'_>,
    name: &str,
    data_dir: &Path,
) -> Option<PathBuf> {
    let HostInfo { current_dir, environment, .. } = reader.host;
    let raw_text = |key| reader.raw.value(key).as_written;
    let default_dir = |name: &str| reader.raw.default_data_dir(name);
    // The systemd unit sets both variables. It must not adopt a store that someone created in `/`.
    let is_service = ["STATE_DIRECTORY", "CONFIGURATION_DIRECTORY"]
        .iter()
        .all(|key| environment.contains_key(*key));
    // Where that release would have put the store: at --data-dir as written, or else in the default
    // directory for --name (unquoted or as written), or else in that for etcd's default name.
    let candidates = match (reader.is_explicit("data-dir"), reader.is_explicit("name")) {
        (true, _) => vec![raw_text("data-dir")],
        _ if is_service => return None,
        (false, true) => vec![default_dir(name), default_dir(&raw_text("name"))],
        (false, false) => vec![default_dir(DEFAULT_NAME)],
    };
    let mut candidates = candidates.iter().map(|path| current_dir.join(path));
    let legacy = candidates.find(|path| has_data(path) && !has_data(data_dir))?;
    let (old, new) = (legacy.display(), data_dir.display());
    reader.warnings.push(format!(
        "using the data in {old}, because an older version resolved this setting to that directory. To move \
         the data to {new}, stop Solder and rename the directory"
    ));
    reader.record_derived("data-dir", old.to_string(), "location of the existing data");
    Some(legacy)
}

pub(super) fn has_data(directory: &Path) -> bool {
    directory.join("db").is_dir()
}
