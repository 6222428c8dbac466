//! The production implementation of `Disk`: a directory with one file per slot. A *slot* is a
//! numbered file that the WAL reuses for one segment after another.
//!
//! ```text
//!   wal/00.seg  wal/01.seg  ...     segments, always at their full size
//!   wal/02.new                      a segment being created; deleted if found
//!   wal/03.damaged                  a file of a damaged WAL that has been replaced
//! ```
//!
//! Only the owner can read the files, since values may be secrets. A file is renamed to `.seg` only
//! after it has been filled with zeros and synced, so a `.seg` file that is too short must be
//! damaged.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;
use solder_base::system::{
    disable_copy_on_write, if_exists, is_copy_on_write, rename_durably, restrict_to_owner,
    sync_directory,
};

use super::disk::{Disk, Slot};
use super::error::is_full;

const SET_ASIDE_EXTENSION: &str = "damaged";

/// Zeros are written in pieces of this size.
const ZEROS_BYTES: usize = 64 << 10;

/// A segment that is created in the background is synced in chunks of this size, so that the WAL's
/// own writes do not wait long. One chunk takes about 20 ms on a slow SD card.
const SYNC_CHUNK_BYTES: u64 = 128 << 10;

/// A WAL directory and its open segment files.
#[derive(Debug)]
pub struct WalDirectory {
    path: PathBuf,
    writable: bool,
    files: BTreeMap<Slot, File>,
}

impl WalDirectory {
    /// Opens the directory for writing, and creates it if it does not exist.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<WalDirectory> {
        let path = path.into();
        if !path.is_dir() {
            DirBuilder::new().mode(0o700).create(&path)?;
            sync_directory(path.parent().unwrap_or(Path::new(".")))?;
        }

        restrict_to_owner(&path);
        disable_copy_on_write(&path);
        Ok(WalDirectory { path, writable: true, files: BTreeMap::new() })
    }

    /// Opens the directory read-only. Another process may be writing the WAL at the same time.
    pub fn open_read_only(path: impl Into<PathBuf>) -> io::Result<WalDirectory> {
        let path = path.into();
        // Fail now if the directory is missing or unreadable.
        fs::read_dir(&path)?;
        Ok(WalDirectory { path, writable: false, files: BTreeMap::new() })
    }

    /// Lists the WAL's files in `path`, including damaged and unfinished segments. The directory
    /// may be the root of another disk, and have other files too.
    pub fn files_in(path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in if_exists(fs::read_dir(path))?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name();
            let Some((number, rest)) = name.to_str().and_then(|name| name.split_once('.')) else {
                continue;
            };

            let is_known =
                ["seg", "new", SET_ASIDE_EXTENSION].iter().any(|it| rest.starts_with(it));
            if is_known && number.parse::<u32>().is_ok() && entry.file_type()?.is_file() {
                files.push(entry.path());
            }
        }
        Ok(files)
    }

    /// Durably deletes the WAL in `path`. The directory stays, because it may be a mount point or a
    /// link.
    pub fn remove_files(path: &Path) -> io::Result<()> {
        for file in WalDirectory::files_in(path)? {
            fs::remove_file(file)?;
        }
        if_exists(sync_directory(path)).map(drop)
    }

    /// The file of a slot.
    pub fn path(&self, slot: Slot) -> PathBuf {
        self.path.join(format!("{slot}.seg"))
    }

    fn open_file(&mut self, slot: Slot) -> io::Result<&File> {
        if !self.files.contains_key(&slot) {
            let file = OpenOptions::new().read(true).write(self.writable).open(self.path(slot))?;
            self.files.insert(slot, file);
        }
        Ok(&self.files[&slot])
    }

    fn pending_segment(&self, slot: Slot, bytes: u64) -> PendingSegment {
        PendingSegment {
            temp_path: self.path.join(format!("{slot}.new")),
            path: self.path(slot),
            bytes,
        }
    }

    /// Returns the slot that a file holds, or `None` if it is not a segment file.
    fn slot_of(path: &Path) -> Option<Slot> {
        let stem = path.file_name()?.to_str()?.strip_suffix(".seg")?;
        let slot = Slot(stem.parse().ok()?);

        // Ignore other spellings of the number, such as `1.seg` for `01.seg`.
        if slot.to_string() != stem {
            return None;
        }
        Some(slot)
    }
}

/// A segment file that has yet to be created, possibly by another thread.
pub struct PendingSegment {
    temp_path: PathBuf,
    path: PathBuf,
    bytes: u64,
}

impl PendingSegment {
    /// Creates the file in small chunks. It calls `proceed` between chunks, which may sleep, or
    /// return false to abort.
    pub fn create(&self, proceed: &mut dyn FnMut() -> bool) -> io::Result<()> {
        self.create_in_chunks(&[], SYNC_CHUNK_BYTES, proceed)
    }

    fn create_in_chunks(
        &self,
        content: &[u8],
        chunk_bytes: u64,
        proceed: &mut dyn FnMut() -> bool,
    ) -> io::Result<()> {
        let result = self
            .fill(content, chunk_bytes, proceed)
            .and_then(|()| rename_durably(&self.temp_path, &self.path));

        if result.is_err() {
            // Delete the temporary file to free its space. If that fails too, `list` tries again.
            let _ = fs::remove_file(&self.temp_path);
        }
        result
    }

    fn create_temp_file(&self) -> io::Result<File> {
        if_exists(fs::remove_file(&self.temp_path))?;
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.temp_path)
    }

    /// Fills the temporary file with `content` and zeros. Syncs it after each chunk and at the end.
    fn fill(
        &self,
        content: &[u8],
        chunk_bytes: u64,
        proceed: &mut dyn FnMut() -> bool,
    ) -> io::Result<()> {
        let mut file = self.create_temp_file()?;
        let zeros = [0; ZEROS_BYTES];

        file.write_all(content)?;
        let mut written = content.len() as u64;
        while written < self.bytes {
            let bytes = (self.bytes - written).min(ZEROS_BYTES as u64);
            file.write_all(&zeros[..bytes as usize])?;
            written += bytes;

            let is_between_chunks = written < self.bytes && written.is_multiple_of(chunk_bytes);
            if is_between_chunks {
                file.sync_data()?;
                if !proceed() {
                    return Err(io::ErrorKind::Interrupted.into());
                }
            }
        }

        file.sync_all()
    }
}

impl Disk for WalDirectory {
    fn list(&mut self) -> io::Result<Vec<(Slot, u64)>> {
        if !self.writable {
            // The writer may have deleted a file and created another with the same name.
            self.files.clear();
        }

        let mut slots = Vec::new();
        for file in fs::read_dir(&self.path)? {
            let file = file?;
            let path = file.path();
            let is_unfinished = path.extension().is_some_and(|extension| extension == "new");

            if let Some(slot) = WalDirectory::slot_of(&path) {
                if self.writable {
                    restrict_to_owner(&path);
                }
                slots.push((slot, file.metadata()?.len()));
            } else if self.writable && is_unfinished {
                fs::remove_file(&path)?;
            }
        }

        slots.sort();
        Ok(slots)
    }

    fn allocate(&mut self, slot: Slot, bytes: u64, content: &[u8]) -> io::Result<()> {
        self.pending_segment(slot, bytes).create_in_chunks(content, bytes, &mut || true)
    }

    fn allocate_later(&mut self, slot: Slot, bytes: u64) -> Option<PendingSegment> {
        Some(self.pending_segment(slot, bytes))
    }

    fn read(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.open_file(slot)?.read_exact_at(buffer, offset)
    }

    fn write(&mut self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.open_file(slot)?.write_all_at(bytes, offset)
    }

    fn sync(&mut self, slot: Slot) -> io::Result<()> {
        // Syncing the data is enough, because the file's size and blocks never change after
        // creation.
        self.open_file(slot)?.sync_data()
    }

    fn drop_cache(&mut self, slot: Slot) -> io::Result<()> {
        match fadvise(self.open_file(slot)?, 0, None, Advice::DontNeed) {
            // Some kernels are built without `fadvise`.
            Ok(()) | Err(Errno::NOSYS | Errno::OPNOTSUPP) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn is_overwritten_in_place(&self, slot: Slot) -> bool {
        !is_copy_on_write(&self.path(slot))
    }

    fn remove(&mut self, slot: Slot) -> io::Result<()> {
        self.files.remove(&slot);
        fs::remove_file(self.path(slot))?;
        sync_directory(&self.path)
    }

    fn set_aside(&mut self, slot: Slot) -> io::Result<()> {
        self.files.remove(&slot);
        let path = self.path(slot);
        match rename_durably(&path, &path.with_extension(SET_ASIDE_EXTENSION)) {
            // Even a new name can need space.
            Err(error) if is_full(&error) => self.remove(slot),
            result => result,
        }
    }

    fn remove_set_aside(&mut self) -> io::Result<bool> {
        let mut has_removed = false;
        for file in fs::read_dir(&self.path)? {
            let path = file?.path();
            if path.extension().is_some_and(|extension| extension == SET_ASIDE_EXTENSION) {
                fs::remove_file(&path)?;
                has_removed = true;
            }
        }

        if has_removed {
            sync_directory(&self.path)?;
        }
        Ok(has_removed)
    }

    fn file(&self, slot: Slot) -> String {
        self.path(slot).display().to_string()
    }

    fn directory(&self) -> String {
        self.path.display().to_string()
    }
}
