//! The staging directory in which a restore builds the data directory DIR, so that an interrupted
//! restore is never mistaken for a complete one.
//!
//! ```text
//!   DIR.partial/RESTORING      the marker file: a later attempt may remove this directory
//!              /made/..        the caller's files
//!                   /db, wal   the store, and a WAL that begins after it
//!   DIR                        the final name of `made`, once everything is synced
//! ```
//!
//! DIR may already exist, for example as a mount point or in a parent directory that is not
//! writable. The restore then works inside it:
//!
//! ```text
//!   DIR/restore.partial/..     as above; RESTORING lists the files that are about to move
//!   DIR/db, wal, ..            moved there one by one, folders first; `member.toml`, which makes
//!                              it a data directory, comes last
//! ```

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use solder_base::system::{rename_durably, sync_directory, with_suffix};

use super::SnapshotError;

/// The name of the marker file of an unfinished restore.
const MARKER_FILE: &str = "RESTORING";

/// The name of the staging directory inside DIR, if DIR already exists.
const STAGING_DIR: &str = "restore.partial";

/// Exists in the root of ext4 file systems.
const LOST_AND_FOUND: &str = "lost+found";

/// The data directory's lock file, which a failed start of the server leaves behind.
const LOCK: &str = "LOCK";

/// Returns whether the directory already exists. Fails if it is not empty. `lost+found`, `LOCK` and
/// the remains of an interrupted restore do not count.
pub(super) fn check_empty(dir: &Path) -> Result<bool, SnapshotError> {
    let unreadable = |error| SnapshotError::io(dir, "cannot be read", error);
    let exists = || SnapshotError::Exists { path: dir.to_path_buf() };

    let files = match fs::read_dir(dir) {
        Ok(files) => files,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) if error.kind() == ErrorKind::NotADirectory => return Err(exists()),
        Err(error) => return Err(unreadable(error)),
    };

    let leftovers = moved_files(&dir.join(STAGING_DIR));
    for file in files {
        let name = file.map_err(unreadable)?.file_name();
        let is_ignored = name == LOST_AND_FOUND || name == STAGING_DIR || name == LOCK;
        let is_leftover = leftovers.iter().any(|leftover| name == leftover.as_str());
        if !is_ignored && !is_leftover {
            return Err(exists());
        }
    }
    Ok(true)
}

/// The files that an interrupted attempt has moved to their final place, or was about to.
fn moved_files(staging: &Path) -> Vec<String> {
    let names = fs::read_to_string(staging.join(MARKER_FILE)).unwrap_or_default();

    // Root deletes these files, but the service's user may have written the marker.
    let is_plain_name = |name: &&str| Path::new(name).file_name() == Some(name.as_ref());
    names.lines().filter(is_plain_name).map(str::to_owned).collect()
}

/// Removes the files that an interrupted attempt has moved into `dir`, then its staging directory.
fn remove_interrupted(dir: &Path, staging: &Path) -> Result<(), SnapshotError> {
    for name in moved_files(staging) {
        let moved = dir.join(name);
        if moved.exists() {
            remove_file_or_dir(&moved)?;
        }
    }

    remove_file_or_dir(staging)
}

fn remove_file_or_dir(path: &Path) -> Result<(), SnapshotError> {
    let result = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    result.map_err(|error| SnapshotError::io(path, "cannot be removed", error))
}

/// Looks for an unfinished restore in a data directory. If the directory is complete
/// (`is_complete`), only the cleanup was missing, and is done now. Returns false if the restore has
/// to be run again.
pub fn clean_up_unfinished(dir: &Path, is_complete: bool) -> bool {
    let staging = dir.join(STAGING_DIR);
    if !staging.join(MARKER_FILE).exists() {
        return true;
    }

    if is_complete {
        // A leftover staging directory is harmless.
        let _ = fs::remove_dir_all(&staging);
    }
    is_complete
}

/// The staging directory of a restore. It is removed on drop, unless the next attempt needs its
/// marker file.
pub(super) struct StagingDir {
    path: PathBuf,
    /// The staging directory is inside the data directory, which already exists, rather than next
    /// to it.
    is_inside: bool,
}

impl StagingDir {
    /// Removes the remains of an interrupted attempt, then creates the staging directory with an
    /// empty marker file.
    pub(super) fn create(dir: &Path, is_inside: bool) -> Result<StagingDir, SnapshotError> {
        let path = if is_inside { dir.join(STAGING_DIR) } else { with_suffix(dir, ".partial") };
        if path.join(MARKER_FILE).exists() {
            remove_interrupted(dir, &path)?;
        }

        make_directory(&path).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => SnapshotError::Exists { path: path.clone() },
            _ => SnapshotError::io(&path, "cannot be created", error),
        })?;

        // From here on, an error drops `staging`, which removes the directory.
        let staging = StagingDir { path, is_inside };
        let unwritable = |error| SnapshotError::io(&staging.path, "cannot be written to", error);
        File::create_new(staging.path.join(MARKER_FILE)).map_err(unwritable)?;
        make_directory(&staging.data_dir()).map_err(unwritable)?;
        Ok(staging)
    }

    /// The directory in which the new data directory is built.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.path.join("made")
    }

    /// Gives the directory its final name. Its content is durable before that, and the name is
    /// durable when this returns.
    pub(super) fn finish(self, dir: &Path) -> io::Result<()> {
        let staged = self.data_dir();
        sync_directory(&staged.join("db"))?;
        sync_directory(&staged.join("wal"))?;
        sync_directory(&staged)?;

        if self.is_inside {
            return self.move_out(dir);
        }
        fs::rename(&staged, dir)?;
        sync_directory(dir.parent().unwrap_or(dir))
    }

    /// Moves the staged files into `dir`. Their names are first synced to the marker file, so that
    /// the next attempt can remove them after a crash.
    fn move_out(&self, dir: &Path) -> io::Result<()> {
        let names = self.staged_names()?;

        let list: String = names.iter().map(|name| format!("{name}\n")).collect();
        let mut marker = File::create(self.path.join(MARKER_FILE))?;
        marker.write_all(list.as_bytes())?;
        marker.sync_all()?;
        sync_directory(&self.path)?;

        for name in names {
            rename_durably(&self.data_dir().join(&name), &dir.join(&name))?;
        }
        Ok(())
    }

    /// The staged names in the order in which they move: folders, then files, each sorted by name.
    fn staged_names(&self) -> io::Result<Vec<String>> {
        let mut folders = Vec::new();
        let mut files = Vec::new();
        for entry in fs::read_dir(self.data_dir())? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_dir() {
                folders.push(name);
            } else {
                files.push(name);
            }
        }

        folders.sort();
        files.sort();
        Ok([folders, files].concat())
    }
}

impl Drop for StagingDir {
    fn drop(&mut self) {
        // If only some files have been moved, the next attempt needs the marker to remove them.
        let has_staged_files =
            fs::read_dir(self.data_dir()).is_ok_and(|mut files| files.next().is_some());
        let is_partly_moved = has_staged_files && !moved_files(&self.path).is_empty();
        if !is_partly_moved {
            // If this fails, too, the remains are marked, and the next attempt removes them.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Creates a directory that only its owner can read, since values may be secrets.
fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}
