//! Small TOML files in a board's data directory. Errors are one line that names the file.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use serde::Serialize;
use solder_base::system::{if_exists, write_atomic};
use solder_peer::read_uncached;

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

/// A file that remembers what this process last wrote to it, so that another thread can check it.
pub(crate) struct RememberedFile {
    path: PathBuf,
    /// `None` before the first write, and after a failed write. Locked during all I/O.
    written: Mutex<Option<String>>,
}

impl RememberedFile {
    pub(super) fn new(path: PathBuf) -> RememberedFile {
        RememberedFile { path, written: Mutex::default() }
    }

    /// Replaces the file atomically.
    pub(super) fn write(&self, text: String) -> io::Result<()> {
        let mut written = self.lock();
        *written = None;
        write_atomic(&self.path, &text)?;
        *written = Some(text);
        Ok(())
    }

    /// Reads the file from the disk, and compares it with what was written.
    pub(crate) fn is_damaged(&self) -> Result<bool, FileError> {
        self.lock().as_ref().map_or(Ok(false), |text| self.differs_from(text))
    }

    pub(crate) fn rewrite_if_damaged(&self) -> Result<(), FileError> {
        if let Some(text) = &*self.lock()
            && self.differs_from(text)?
        {
            write_atomic(&self.path, text)
                .map_err(|error| FileError::Write { path: self.path.clone(), error })?;
        }
        Ok(())
    }

    fn differs_from(&self, text: &str) -> Result<bool, FileError> {
        let stored = read_uncached(&self.path)
            .map_err(|error| FileError::Read { path: self.path.clone(), error })?;
        Ok(stored.as_deref() != Some(text.as_bytes()))
    }

    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
