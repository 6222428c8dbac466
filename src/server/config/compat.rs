//! Keeps data directories from version 0.1 working. Its first release took `--data-dir` and `--name` literally, without
//! expanding `~` or removing quotation marks, so the same settings can now name a different directory.

use std::path::{Path, PathBuf};

use super::{Surroundings, reading::Reading, resolve::DEFAULT_NAME};

/// Finds an existing store to use instead of an empty `data_dir`: a path with a literal `~` or quotation marks, or a
/// container's `NAME.solder` outside `STATE_DIRECTORY`. If there is one, adds a warning and records it in the report.
pub(super) fn legacy_data_dir(reading: &mut Reading<'_>, name: &str, data_dir: &Path) -> Option<PathBuf> {
    let Surroundings { directory, environment, .. } = reading.surroundings;
    let as_written = |key| reading.written.value(key).as_written;
    let role = reading.written.role;
    // The systemd unit sets both variables. It must not adopt a store that someone created in `/`.
    let is_service =
        ["STATE_DIRECTORY", "CONFIGURATION_DIRECTORY"].iter().all(|key| environment.contains_key(*key));
    let candidates = match (reading.is_given("data-dir"), reading.is_given("name")) {
        (true, _) => vec![as_written("data-dir")],
        _ if is_service => return None,
        (false, true) => vec![role.data_dir(name), role.data_dir(&as_written("name"))],
        (false, false) => vec![role.data_dir(DEFAULT_NAME)],
    };
    let mut candidates = candidates.iter().map(|path| directory.join(path));
    let legacy = candidates.find(|path| has_data(path) && !has_data(data_dir))?;
    let (old, new) = (legacy.display(), data_dir.display());
    reading.warnings.push(format!(
        "the data is in {old}, as an earlier version read this setting, and is used there: to move it to {new}, stop this board and \
         rename the directory"
    ));
    reading.derive("data-dir", old.to_string(), "where its data is");
    Some(legacy)
}

pub(super) fn has_data(directory: &Path) -> bool {
    directory.join("db").is_dir()
}
