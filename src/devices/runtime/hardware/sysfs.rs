//! Reads and writes the files of sysfs.
//!
//! In the modules that use them, the parameter `sys` is the root of sysfs: `/sys`, except in tests.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::HardwareError;

/// Returns the sorted names and paths in a directory. An unreadable directory counts as empty.
pub(super) fn list_dir(dir: &Path) -> Vec<(String, PathBuf)> {
    let Ok(listing) = fs::read_dir(dir) else { return Vec::new() };

    let mut entries = Vec::new();
    for entry in listing.flatten() {
        entries.push((entry.file_name().to_string_lossy().into_owned(), entry.path()));
    }
    entries.sort();
    entries
}

/// Reads a file of sysfs. An unreadable file counts as empty.
pub(super) fn read_attribute(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default().trim().to_owned()
}

pub(super) fn file_names(dir: &Path) -> Vec<String> {
    list_dir(dir).into_iter().map(|(name, _)| name).collect()
}

pub(super) fn read_number(path: &Path) -> Result<u32, HardwareError> {
    let text = read(path)?;
    text.trim().parse().map_err(|_| HardwareError::NotANumber { path: path.to_owned(), text })
}

pub(super) fn read(path: &Path) -> Result<String, HardwareError> {
    fs::read_to_string(path).map_err(|error| HardwareError::Read { path: path.to_owned(), error })
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), HardwareError> {
    fs::write(path, text).map_err(|error| write_error(path, error))
}

pub(super) fn write_error(path: &Path, error: io::Error) -> HardwareError {
    HardwareError::Write { path: path.to_owned(), error }
}

#[cfg(test)]
pub(super) mod fake {
    use tempfile::TempDir;

    use super::*;

    /// Creates a fake `/sys` with these files.
    pub(crate) fn fake_sysfs(files: &[(&str, &str)]) -> TempDir {
        let sys = TempDir::new().expect("a temporary directory");
        for (name, text) in files {
            let path = sys.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent directory")).expect("free space");
            fs::write(path, text).expect("free space");
        }
        sys
    }

    pub(crate) fn content(sys: &TempDir, file: &str) -> String {
        fs::read_to_string(sys.path().join(file)).expect("the file exists")
    }
}
