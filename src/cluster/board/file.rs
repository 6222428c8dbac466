//! Small TOML files in a board's data directory. Errors are one line that names the file.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Serialize;
use solder_base::system::{if_exists, write_atomic};

/// Why a file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("{path} cannot be read: {error}")]
    Read { path: PathBuf, error: io::Error },
    #[error("{path} cannot be written: {error}")]
    Write { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Encode(#[from] toml::ser::Error),
}

/// Returns `None` if the file does not exist.
pub fn read(folder: &Path, name: &str) -> Result<Option<String>, FileError> {
    let path = folder.join(name);
    if_exists(fs::read_to_string(&path)).map_err(|error| FileError::Read { path, error })
}

/// Replaces the file atomically.
pub fn write(folder: &Path, name: &str, content: &impl Serialize) -> Result<(), FileError> {
    let path = folder.join(name);
    let text = toml::to_string(content)?;
    write_atomic(&path, &text).map_err(|error| FileError::Write { path, error })
}
