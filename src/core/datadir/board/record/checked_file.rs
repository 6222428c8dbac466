//! A small file that detects any damage, and corrects one flipped bit.
//!
//! ```text
//!   # checksum: 5be0cd19137e2179-000004d2     see `checksum_line`
//!   {"boiler":2915743041}                     the body: TOML in a `.toml` file, otherwise JSON
//! ```

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::{Advice, Mode, OFlags, fadvise};
use serde::Serialize;
use serde::de::DeserializeOwned;
use solder_base::system::{if_exists, sync_directory, write_atomic};
use solder_peer::read_uncached;

use super::ensure_dir;
use crate::board::checksum_line::{self, Integrity};
use crate::migrate;

/// Well above the largest file, which has all users and tokens. A damaged length must not exhaust
/// the memory.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read {path}: {error}")]
    Read { path: PathBuf, error: io::Error },
    #[error("{path} is damaged")]
    Damaged { path: PathBuf },
    #[error("cannot write {path}: {error}")]
    Write { path: PathBuf, error: io::Error },
}

impl From<FileError> for io::Error {
    fn from(error: FileError) -> io::Error {
        io::Error::other(error)
    }
}

/// All changes are atomic and durable, except with `write_unsynced`. The methods block.
///
/// A `.toml` file needs the methods that end in `_toml`. Choosing the format at run time would
/// compile both formats for every type.
#[derive(Clone)]
pub struct CheckedFile {
    path: PathBuf,
}

impl CheckedFile {
    pub fn at(path: PathBuf) -> CheckedFile {
        CheckedFile { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns `None` if the file does not exist.
    pub fn load<T: DeserializeOwned>(&self) -> Result<Option<T>, FileError> {
        let Some(body) = self.read()? else { return Ok(None) };
        serde_json::from_str(&body).map(Some).map_err(|_| self.damaged())
    }

    pub fn load_toml<T: DeserializeOwned>(&self) -> Result<Option<T>, FileError> {
        let Some(body) = self.read()? else { return Ok(None) };
        toml::from_str(&body).map(Some).map_err(|_| self.damaged())
    }

    /// For a file whose loss is safe. The check at startup reports any damage.
    pub fn load_if_intact<T: DeserializeOwned>(&self) -> Option<T> {
        self.load().ok()?
    }

    pub fn store(&self, value: &impl Serialize) -> Result<(), FileError> {
        let body = serde_json::to_string(value).map_err(io::Error::other);
        self.write(&body.map_err(|error| self.unwritable(error))?)
    }

    pub fn store_toml(&self, value: &impl Serialize) -> Result<(), FileError> {
        let body = toml::to_string(value).map_err(io::Error::other);
        self.write(&body.map_err(|error| self.unwritable(error))?)
    }

    /// Overwrites the file in place, which costs no more than one write per 30 s however often it
    /// changes. Truncating or renaming would make ext4 flush the file.
    pub fn write_unsynced(&self, json: String) -> Result<(), FileError> {
        let write = || {
            let text = checksum_line::prepend(&(json + "\n"));
            ensure_dir(self.dir())?;
            let mut options = OpenOptions::new();
            options.write(true).create(true).truncate(false).mode(0o600);
            options.open(&self.path)?.write_all(text.as_bytes())
        };
        write().map_err(|error| self.unwritable(error))
    }

    /// Reads what `write_unsynced` has written. The rest of a longer content may follow it.
    pub fn load_unsynced<T: DeserializeOwned>(&self) -> Option<T> {
        let bytes = fs::read(&self.path).ok()?;
        let lines: Vec<_> = bytes.split_inclusive(|&byte| byte == b'\n').take(2).collect();
        serde_json::from_str(&self.decode(&lines.concat()).ok()?).ok()
    }

    pub fn remove(&self) -> Result<(), FileError> {
        let removed = fs::remove_file(&self.path).and_then(|()| sync_directory(self.dir()));
        if_exists(removed).map(drop).map_err(|error| self.unwritable(error))
    }

    /// Returns the body in `bytes`, which are a copy of this file from any version.
    pub fn decode(&self, bytes: &[u8]) -> Result<String, FileError> {
        let body = match checksum_line::verify(bytes) {
            (body, Integrity::Intact | Integrity::Corrected) => String::from_utf8(body).ok(),
            (_, Integrity::Unknown) => migrate::record::convert(self, bytes),
            (_, Integrity::Damaged) => None,
        };
        body.ok_or_else(|| self.damaged())
    }

    pub(crate) fn read(&self) -> Result<Option<String>, FileError> {
        self.read_bytes()?.map(|bytes| self.decode(&bytes)).transpose()
    }

    pub fn write(&self, body: &str) -> Result<(), FileError> {
        ensure_dir(self.dir())
            .and_then(|()| write_atomic(&self.path, &checksum_line::prepend(body)))
            .map_err(|error| self.unwritable(error))
    }

    pub(super) fn read_bytes(&self) -> Result<Option<Vec<u8>>, FileError> {
        if_exists(read_from_disk(&self.path)).map_err(|error| self.unreadable(error))
    }

    pub(crate) fn is_toml(&self) -> bool {
        self.path.extension().is_some_and(|extension| extension == "toml")
    }

    fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn damaged(&self) -> FileError {
        FileError::Damaged { path: self.path.clone() }
    }

    fn unreadable(&self, error: io::Error) -> FileError {
        FileError::Read { path: self.path.clone(), error }
    }

    fn unwritable(&self, error: io::Error) -> FileError {
        FileError::Write { path: self.path.clone(), error }
    }
}

fn read_from_disk(path: &Path) -> io::Result<Vec<u8>> {
    // A pipe must not block a command.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    // If the file system rejects this, the cached copy is all that can be checked.
    let _ = fadvise(&file, 0, None, Advice::DontNeed);

    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A [`CheckedFile`] with the body that it should have. One thread can set the body without waiting
/// for the disk, and another thread can save, check or repair the file.
pub struct RememberedFile {
    pub(crate) file: CheckedFile,
    wanted: Mutex<Option<String>>,
    /// Held during all I/O, so that older content never replaces newer content.
    busy: Mutex<()>,
    has_failed: AtomicBool,
}

impl RememberedFile {
    pub(crate) fn new(file: CheckedFile) -> RememberedFile {
        let has_failed = AtomicBool::new(false);
        RememberedFile { file, wanted: Mutex::default(), busy: Mutex::default(), has_failed }
    }

    pub(crate) fn set(&self, body: &str) {
        *lock(&self.wanted) = Some(body.to_owned());
    }

    /// Returns the body from `set` or `write`.
    pub(crate) fn wanted(&self) -> Option<String> {
        lock(&self.wanted).clone()
    }

    /// Returns whether the last write has failed, so that `save` should be called again.
    pub fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Writes the wanted body, unless the disk has it already. This also repairs the file.
    pub fn save(&self) -> Result<(), FileError> {
        let _busy = lock(&self.busy);
        let Some(body) = self.wanted() else { return Ok(()) };

        // After a failed sync, the file may look right without being durable.
        let stored = read_from_disk(&self.file.path).unwrap_or_default();
        if stored == checksum_line::prepend(&body).as_bytes() && !self.has_failed() {
            return Ok(());
        }

        let result = self.file.write(&body);
        self.has_failed.store(result.is_err(), Ordering::Relaxed);
        result
    }

    /// Sets the body, and writes it immediately.
    pub(crate) fn write(&self, body: &str) -> io::Result<()> {
        let _busy = lock(&self.busy);
        self.set(body);

        let result = write_atomic(&self.file.path, &checksum_line::prepend(body));
        self.has_failed.store(result.is_err(), Ordering::Relaxed);
        result
    }

    /// Compares the disk with the body from `write`. Returns `None` if the disk need not have that
    /// body, because the write has failed.
    pub fn is_damaged(&self) -> Result<Option<bool>, FileError> {
        let _busy = lock(&self.busy);
        let Some(body) = self.wanted().filter(|_| !self.has_failed()) else { return Ok(None) };

        let stored = read_uncached(&self.file.path).map_err(|error| self.file.unreadable(error))?;
        Ok(Some(stored != Some(checksum_line::prepend(&body).into_bytes())))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
