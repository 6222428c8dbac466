//! A file in `past/` with a `checksum_line`. One thread can set its content without waiting for
//! the disk, and another thread can save it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rustix::fs::{Advice, fadvise};
use solder_base::system::{if_exists, sync_directory, write_atomic};

use super::checksum_line::{self, Integrity};
use super::record;

pub(crate) struct CheckedFile {
    data_dir: PathBuf,
    path: PathBuf,
    wanted: Mutex<Option<String>>,
    /// Held during a save, so that older content never replaces newer content.
    saving: Mutex<()>,
}

impl CheckedFile {
    pub(crate) fn new(data_dir: &Path, name: &str) -> CheckedFile {
        CheckedFile {
            data_dir: data_dir.to_owned(),
            path: data_dir.join(record::DIR).join(name),
            wanted: Mutex::default(),
            saving: Mutex::default(),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns `None` if the file is missing, unreadable or damaged.
    pub(crate) fn read(&self) -> Option<Vec<u8>> {
        let (body, integrity) = checksum_line::verify(&fs::read(&self.path).ok()?);
        matches!(integrity, Integrity::Intact | Integrity::Corrected).then_some(body)
    }

    pub(crate) fn set(&self, body: String) {
        *self.wanted.lock().unwrap_or_else(PoisonError::into_inner) = Some(body);
    }

    /// Writes the content from `set`, unless the disk has it already. This also repairs the file.
    pub(crate) fn save(&self) -> io::Result<()> {
        let _saving = self.saving.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = self.wanted.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(text) = wanted.as_deref().map(checksum_line::prepend) else { return Ok(()) };

        match self.read_from_disk() {
            Ok(stored) if stored == text => return Ok(()),
            Ok(_) => {}
            Err(_) => drop(record::create_dir(&self.data_dir)?),
        }
        write_atomic(&self.path, &text)
    }

    fn read_from_disk(&self) -> io::Result<String> {
        let file = File::open(&self.path)?;
        // If the file system rejects this, the cached copy is all that can be checked.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        io::read_to_string(file)
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        match if_exists(fs::remove_file(&self.path))? {
            Some(()) => sync_directory(&self.data_dir.join(record::DIR)),
            None => Ok(()),
        }
    }
}
