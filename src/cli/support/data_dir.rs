//! Replaces a board's data directory and keeps the old directory as a backup. A power failure at any moment leaves
//! either the old or the new data in place. The exception is a file system that cannot exchange two directories
//! atomically. There, the old data can be left in `DIR.moving`.
//!
//! ```text
//!   DIR.new                  is filled while DIR is unchanged
//!   DIR      <-exchanged->   DIR.new
//!   DIR.old-2026-12-24       the backup, which only the operator deletes
//! ```

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use solder_base::system::{if_exists, with_suffix};
use solder_base::{logging::format_utc, system::sync_directory};
use solder_edge::services::SERVICES_FILE;
use solder_node::member;

use crate::{CliError, CliResult, Progress};

const LOST_AND_FOUND: &str = "lost+found";

/// A completed replacement of a data directory, which the caller then keeps or undoes.
pub(crate) struct Replacement {
    dir: PathBuf,
    owner: (u32, u32),
    /// The path of the backup, or `None` if there was no old data.
    backup: Option<PathBuf>,
}

/// Replaces `dir` with a new directory that belongs to `owner`. `fill` must create and populate the directory at the
/// path that it is given. If `fill` fails, `dir` is unchanged. The exception is an empty mount point: `fill` is given
/// `dir` itself, and a failure can leave files there.
pub(crate) fn replace(
    dir: &Path,
    owner: (u32, u32),
    fill: impl FnOnce(&Path) -> CliResult,
) -> CliResult<Replacement> {
    let _progress = Progress::start("preparing the data directory");
    // If the path is a symlink, replace its target.
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let is_used =
        fs::read_dir(&dir).is_ok_and(|mut files| files.any(|file| file.is_ok_and(|file| is_data(&file))));
    if is_mount_point(&dir) {
        if is_used {
            return Err(CliError::other(format!(
                "cannot move {0} to a backup, because it is a mount point. Move the files out of {0}, then \
                 try again",
                dir.display()
            )));
        }
        fill(&dir)?;
        chown_all(&dir, owner).map_err(|error| CliError::file(&dir, &error))?;
        return Ok(Replacement { dir, owner, backup: None });
    }
    let new = unused_path(&with_suffix(&dir, ".new"));
    let result = fill(&new).and_then(|()| {
        let swapped = chown_all(&new, owner).and_then(|()| exchange(&new, &dir));
        swapped.map_err(|error| CliError::file(&dir, &error))
    });
    // After the exchange, `new` holds the old data. After a failure it is useless, and may be why the disk is full.
    if result.is_err() || !is_used {
        let _ = fs::remove_dir_all(&new);
        return result.map(|()| Replacement { dir, owner, backup: None });
    }
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let date = format_utc(now_s).split('T').next().unwrap_or_default().to_owned();
    let old = unused_path(&with_suffix(&dir, &format!(".old-{date}")));
    // If the rename fails, the backup stays under the name `new`.
    let old = if fs::rename(&new, &old).is_ok() { old } else { new };
    Ok(Replacement { dir, owner, backup: Some(old) })
}

impl Replacement {
    /// Accepts the new data and returns the path of the backup. Deletes the backup if no client ever used that store.
    pub(crate) fn commit(self) -> Option<PathBuf> {
        let old = self.backup?;
        match member::find_store_use(&old, "") {
            Ok(None) if fs::remove_dir_all(&old).is_ok() => None,
            _ => Some(old),
        }
    }

    /// Restores the old data and deletes the new data.
    pub(crate) fn undo(self) -> CliResult {
        let Some(old) = &self.backup else {
            return self.clear().map_err(|error| CliError::file(&self.dir, &error));
        };
        exchange(old, &self.dir).map_err(|error| {
            let (old, dir) = (old.display(), self.dir.display());
            format!("cannot move the old data from {old} back to {dir}: {error}")
        })?;
        // After the exchange, `old` holds the new data.
        let _ = fs::remove_dir_all(old);
        Ok(())
    }

    fn clear(&self) -> io::Result<()> {
        for file in fs::read_dir(&self.dir)? {
            let path = file?.path();
            // At a mount point, this directory belongs to the file system, and may hold files that fsck has recovered.
            if path.ends_with(LOST_AND_FOUND) {
                continue;
            }
            if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
        }
        chown_all(&self.dir, self.owner)
    }
}

/// Creates an empty data directory. The board's service definitions are kept, because they are not cluster data.
pub(crate) fn create_empty(new: &Path, previous: &Path) -> CliResult {
    // An empty mount point is used in place.
    if !new.is_dir() {
        DirBuilder::new().mode(0o700).create(new).map_err(|error| CliError::file(new, &error))?;
    }
    copy_services(new, previous)
}

pub(crate) fn copy_services(new: &Path, previous: &Path) -> CliResult {
    let copied = if_exists(fs::copy(previous.join(SERVICES_FILE), new.join(SERVICES_FILE)));
    copied.map(drop).map_err(|error| CliError::file(&new.join(SERVICES_FILE), &error))
}

/// Whether a file counts as data. An unused directory may contain files from a failed start or from the file system.
fn is_data(file: &fs::DirEntry) -> bool {
    !["LOCK", LOST_AND_FOUND].iter().any(|name| file.file_name() == *name)
}

fn is_mount_point(dir: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    let parent = dir.parent().and_then(device);
    device(dir).is_some_and(|own_device| Some(own_device) != parent)
}

fn unused_path(path: &Path) -> PathBuf {
    let numbered = (2..).map(|number| with_suffix(path, &format!("-{number}")));
    let mut names = std::iter::once(path.to_owned()).chain(numbered);
    names.find(|name| fs::symlink_metadata(name).is_err()).expect("an unused file name exists")
}

/// Swaps the two directories. If `dir` does not exist, renames `new` to `dir`.
fn exchange(new: &Path, dir: &Path) -> io::Result<()> {
    match renameat_with(CWD, new, CWD, dir, RenameFlags::EXCHANGE) {
        Ok(()) => {}
        Err(rustix::io::Errno::NOENT) => fs::rename(new, dir)?,
        // This file system does not support an atomic exchange.
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOSYS) => {
            let temporary = unused_path(&with_suffix(dir, ".moving"));
            fs::rename(dir, &temporary)?;
            if let Err(error) = fs::rename(new, dir) {
                fs::rename(&temporary, dir)?;
                return Err(error);
            }
            fs::rename(&temporary, new)?;
        }
        Err(error) => return Err(error.into()),
    }
    sync_directory(dir.parent().unwrap_or(Path::new("/")))
}

fn chown_all(path: &Path, owner: (u32, u32)) -> io::Result<()> {
    lchown(path, Some(owner.0), Some(owner.1))?;
    if fs::symlink_metadata(path)?.is_dir() {
        for file in fs::read_dir(path)? {
            chown_all(&file?.path(), owner)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(path: &Path) -> Vec<String> {
        let files = fs::read_dir(path).expect("it can be listed");
        let mut names: Vec<String> =
            files.map(|file| file.expect("a file").file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    #[test]
    fn data_goes_aside_and_comes_back() {
        let scratch = tempfile::TempDir::new().expect("a temporary directory");
        let dir = scratch.path().join("solder");
        let found = fs::metadata(scratch.path()).expect("it is there");
        let owner = (found.uid(), found.gid());
        fs::create_dir(&dir).expect("a writable directory");
        fs::write(dir.join("member.toml"), "old").expect("a writable directory");
        fs::write(dir.join(SERVICES_FILE), "format = 1").expect("a writable directory");

        let refused = replace(&dir, owner, |new| {
            fs::create_dir(new).expect("a writable directory");
            Err(CliError::other("disk full"))
        });
        assert!(refused.is_err());
        assert_eq!(names(scratch.path()), ["solder"]);

        let replacement = replace(&dir, owner, |new| create_empty(new, &dir)).expect("permission");
        let old = replacement.backup.clone().expect("there was data");
        assert_eq!(names(&dir), [SERVICES_FILE]);
        assert_eq!(names(&old), ["member.toml", SERVICES_FILE]);
        assert!(old.display().to_string().contains("/solder.old-"), "{}", old.display());
        replacement.undo().expect("permission");
        assert_eq!(names(scratch.path()), ["solder"]);
        assert_eq!(names(&dir), ["member.toml", SERVICES_FILE]);

        let twice =
            [(); 2].map(|()| replace(&dir, owner, |new| create_empty(new, &dir)).expect("permission").backup);
        assert!(twice[0].is_some() && twice[0] != twice[1], "{twice:?}");
    }

    #[test]
    fn a_directory_that_cannot_be_replaced_is_used_in_place() {
        let mount_point = tempfile::TempDir::new().expect("a temporary directory");
        assert!(create_empty(mount_point.path(), mount_point.path()).is_ok());
    }

    #[test]
    fn a_rollback_at_a_mount_point_keeps_lost_and_found() {
        let mount_point = tempfile::TempDir::new().expect("a temporary directory");
        let dir = mount_point.path().to_owned();
        let found = fs::metadata(&dir).expect("it is there");
        for path in ["lost+found/#12", "db"] {
            fs::create_dir_all(dir.join(path)).expect("a writable directory");
        }
        let replacement = Replacement { dir: dir.clone(), owner: (found.uid(), found.gid()), backup: None };
        replacement.undo().expect("permission");
        assert_eq!(names(&dir), ["lost+found"]);
        assert_eq!(names(&dir.join("lost+found")), ["#12"]);
    }

    #[test]
    fn a_board_without_data_leaves_nothing_aside() {
        let scratch = tempfile::TempDir::new().expect("a temporary directory");
        let found = fs::metadata(scratch.path()).expect("it is there");
        let owner = (found.uid(), found.gid());
        for is_there in [false, true] {
            let dir = scratch.path().join(is_there.to_string());
            if is_there {
                fs::create_dir(&dir).expect("a writable directory");
                fs::write(dir.join("LOCK"), "").expect("a writable directory");
            }
            let replacement = replace(&dir, owner, |new| create_empty(new, &dir)).expect("permission");
            assert_eq!((replacement.backup.as_ref(), names(&dir)), (None, Vec::new()));
            fs::write(dir.join("member.toml"), "new").expect("a writable directory");
            replacement.undo().expect("permission");
            assert_eq!(names(&dir), Vec::<String>::new());
        }
    }
}
