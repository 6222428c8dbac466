//! `services.toml` in the data directory, which persists the instances that requests have added.
//!
//! ```toml
//! format = 1
//!
//! # + 5be0cd19137e2179
//!  [instances.web]
//!  checks = [{ check = "/health" }]
//!  name = "web"
//!  port = 8080
//!
//! # + 1f83d9abfb41bd6b
//!  [instances.web-2]
//!  id = "web-2"
//!  name = "web"
//!  tags = ["traefik.enable=true"]
//! ```
//!
//! The file is a log of [records](record), and also a TOML document that an operator can edit.
//!
//! Solder never destroys what it cannot read. It writes an invalid entry back, copies a damaged
//! file to a backup, and does not replace an unreadable or newer file.

mod entry;
mod migrate;
mod reader;
mod record;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use solder_base::system::{create_temporary, if_exists, rename_durably, with_suffix};

pub(super) use self::entry::{EntryError, SavedEntry};
pub(super) use self::reader::FileContents;
pub(super) use self::writer::FileLayout;

pub const FILE: &str = solder_datadir::board::record::SERVICES_FILE;
const FORMAT: i64 = 1;

/// A failure to read or write the file.
#[derive(Debug, thiserror::Error)]
pub enum ServicesFileError {
    #[error("{path} cannot be read: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} cannot be written: {source}")]
    Write { path: PathBuf, source: io::Error },
    #[error("{path} is damaged near line {line}")]
    Damaged { path: PathBuf, line: usize },
    #[error("{path} was written by a newer version of Solder")]
    NewerFormat { path: PathBuf },
}

/// The entries of the file, by instance ID.
pub(super) type SavedEntries = BTreeMap<String, SavedEntry>;

/// Changes whenever the file is written or replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct FileStamp {
    inode: u64,
    size_bytes: u64,
    changed_at: (i64, i64),
}

impl FileStamp {
    fn new(file: &fs::Metadata) -> FileStamp {
        let changed_at = (file.ctime(), file.ctime_nsec());
        FileStamp { inode: file.ino(), size_bytes: file.len(), changed_at }
    }

    /// Returns `None` if there is no such file.
    pub(super) fn read(data_dir: &Path) -> Option<FileStamp> {
        let file = fs::metadata(data_dir.join(FILE)).ok().filter(fs::Metadata::is_file)?;
        Some(FileStamp::new(&file))
    }
}

/// Reads the file, if it exists. Skips its damaged parts.
pub(super) fn read(data_dir: &Path) -> Result<FileContents, ServicesFileError> {
    let path = data_dir.join(FILE);
    match if_exists(File::open(&path)) {
        Ok(Some(file)) => decode(BufReader::new(file), path),
        Ok(None) => Ok(FileContents::default()),
        Err(source) => Err(ServicesFileError::Read { path, source }),
    }
}

fn decode(file: impl BufRead, path: PathBuf) -> Result<FileContents, ServicesFileError> {
    match reader::read(file) {
        Ok(contents) if contents.format.is_none_or(|format| format == FORMAT) => Ok(contents),
        Ok(_) => Err(ServicesFileError::NewerFormat { path }),
        Err(source) => Err(ServicesFileError::Read { path, source }),
    }
}

fn require_intact(
    contents: FileContents,
    path: PathBuf,
) -> Result<SavedEntries, ServicesFileError> {
    match contents.damaged_line {
        Some(line) => Err(ServicesFileError::Damaged { path, line }),
        None => Ok(contents.entries),
    }
}

/// Returns the IDs of the instances that are saved in a data directory.
pub fn saved_instance_ids(data_dir: &Path) -> Result<Vec<String>, ServicesFileError> {
    let entries = require_intact(read(data_dir)?, data_dir.join(FILE))?;
    Ok(entries.into_keys().collect())
}

/// Adds the instances from another copy of the file. They replace instances with the same ID.
pub fn add_saved_instances(data_dir: &Path, copy: &[u8]) -> Result<(), ServicesFileError> {
    let mut contents = read(data_dir)?;
    contents.entries.extend(require_intact(decode(copy, FILE.into())?, FILE.into())?);

    if contents.damaged_line.is_some() {
        back_up(data_dir)?;
    }
    write(data_dir, &contents.entries, None).map(drop)
}

/// Saves `entries` durably. With the `layout` from the previous call, writes only the changes.
pub(super) fn write(
    data_dir: &Path,
    entries: &SavedEntries,
    layout: Option<FileLayout>,
) -> Result<FileLayout, ServicesFileError> {
    let path = data_dir.join(FILE);
    writer::write(&path, entries, layout)
        .map_err(|source| ServicesFileError::Write { path, source })
}

/// Copies a damaged file, so that it can be replaced. After a rename instead, a power cut would
/// lose the intact entries.
pub(super) fn back_up(data_dir: &Path) -> Result<(), ServicesFileError> {
    let mut backups =
        (1..=u64::MAX).map(|number| data_dir.join(format!("{FILE}.damaged-{number}")));
    let path = backups.find(|backup| !backup.exists()).expect("some number is unused");

    copy_damaged(&data_dir.join(FILE), &path)
        .map_err(|source| ServicesFileError::Write { path, source })
}

fn copy_damaged(path: &Path, backup: &Path) -> io::Result<()> {
    let Some(mut damaged) = if_exists(File::open(path))? else { return Ok(()) };
    let temporary = with_suffix(path, ".new");
    let mut copy = create_temporary(&temporary)?;

    io::copy(&mut damaged, &mut copy)?;
    copy.sync_all()?;
    rename_durably(&temporary, backup)?;
    log::warn!("copied the damaged {FILE} to {}", backup.display());
    Ok(())
}
