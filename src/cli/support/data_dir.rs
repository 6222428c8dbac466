//! Replaces a board's data directory and keeps the old directory as a backup. A power failure at any moment leaves
//! either the old or the new data in place. The exception is a file system that cannot exchange two directories
//! atomically. There, the old data can be left in `DIR.moving`.
//!
//! ```text
//!   DIR.new                  is filled while DIR is unchanged
//!   DIR      <-exchanged->   DIR.new
//!   DIR.old-2026-12-24       the backup, which only the operator deletes
//! ```

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown},
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use solder_base::{logging::utc, system::sync_directory};
use solder_edge::services::KEPT_FILE;
use solder_node::member;

use crate::Failure;

/// A completed replacement of a data directory, which the caller then keeps or undoes.
pub(crate) struct Aside {
    dir: PathBuf,
    owner: (u32, u32),
    /// The path of the backup, or `None` if there was no old data.
    old: Option<PathBuf>,
}

/// Replaces `dir` with a new directory that belongs to `owner`. `fill` must create and populate the directory at the
/// path that it is given. If `fill` fails, `dir` is unchanged. The exception is an empty mount point: `fill` is given
/// `dir` itself, and a failure can leave files there.
pub(crate) fn replace(
    dir: &Path,
    owner: (u32, u32),
    fill: impl FnOnce(&Path) -> Result<(), Failure>,
) -> Result<Aside, Failure> {
    // If the path is a symlink, replace its target.
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let is_used =
        fs::read_dir(&dir).is_ok_and(|mut files| files.any(|file| file.is_ok_and(|file| counts(&file))));
    if is_mount_point(&dir) {
        if is_used {
            return Err(Failure::error(format!(
                "{0} is a disk of its own, so its data cannot be put aside: move the files in {0} to another place, then run this again",
                dir.display()
            )));
        }
        fill(&dir)?;
        own(&dir, owner).map_err(|error| Failure::of_file(&dir, &error))?;
        return Ok(Aside { dir, owner, old: None });
    }
    let new = free_name(&beside(&dir, ".new"));
    let made = fill(&new).and_then(|()| {
        own(&new, owner).and_then(|()| exchange(&new, &dir)).map_err(|error| Failure::of_file(&dir, &error))
    });
    if let Err(failure) = made {
        // The partial directory is useless, and may be the reason why the disk is full.
        let _ = fs::remove_dir_all(&new);
        return Err(failure);
    }
    // After the exchange, `new` holds the old data.
    if !is_used {
        let _ = fs::remove_dir_all(&new);
        return Ok(Aside { dir, owner, old: None });
    }
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let date = utc(now_s).split('T').next().unwrap_or_default().to_owned();
    let old = free_name(&beside(&dir, &format!(".old-{date}")));
    // If the rename fails, the backup stays under the name `new`.
    let old = if fs::rename(&new, &old).is_ok() { old } else { new };
    Ok(Aside { dir, owner, old: Some(old) })
}

impl Aside {
    /// Accepts the new data and returns the path of the backup. Deletes the backup if no client ever used that store.
    pub(crate) fn keep(self) -> Option<PathBuf> {
        let old = self.old?;
        match member::use_of(&old, "") {
            Ok(None) if fs::remove_dir_all(&old).is_ok() => None,
            _ => Some(old),
        }
    }

    /// Restores the old data and deletes the new data.
    pub(crate) fn undo(self) -> Result<(), Failure> {
        let Some(old) = &self.old else {
            return self.clear().map_err(|error| Failure::of_file(&self.dir, &error));
        };
        exchange(old, &self.dir).map_err(|error| {
            let (old, dir) = (old.display(), self.dir.display());
            format!("the former data is in {old}, and cannot be moved back to {dir}: {error}")
        })?;
        // After the exchange, `old` holds the new data.
        let _ = fs::remove_dir_all(old);
        Ok(())
    }

    fn clear(&self) -> io::Result<()> {
        for file in fs::read_dir(&self.dir)? {
            let path = file?.path();
            if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
        }
        own(&self.dir, self.owner)
    }
}

/// Creates an empty data directory. The board's service definitions are kept, because they are not cluster data.
pub(crate) fn blank(new: &Path, former: &Path) -> Result<(), Failure> {
    // An empty mount point is used in place.
    if !new.is_dir() {
        DirBuilder::new().mode(0o700).create(new).map_err(|error| Failure::of_file(new, &error))?;
    }
    keep_services(new, former)
}

pub(crate) fn keep_services(new: &Path, former: &Path) -> Result<(), Failure> {
    let copied = fs::copy(former.join(KEPT_FILE), new.join(KEPT_FILE)).map(drop);
    member::unless_missing(copied).map_err(|error| Failure::of_file(&new.join(KEPT_FILE), &error))
}

/// Whether a file counts as data. An unused directory may contain files from a failed start or from the file system.
fn counts(file: &fs::DirEntry) -> bool {
    !["LOCK", "lost+found"].iter().any(|name| file.file_name() == *name)
}

fn is_mount_point(dir: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    let above = dir.parent().and_then(device);
    device(dir).is_some_and(|own| Some(own) != above)
}

/// Appends to the directory's name: `/var/lib/solder` and `.new` give `/var/lib/solder.new`.
fn beside(dir: &Path, ending: &str) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_os_string();
    name.push(ending);
    dir.with_file_name(name)
}

fn free_name(path: &Path) -> PathBuf {
    let numbered = (2..).map(|number| beside(path, &format!("-{number}")));
    let mut names = std::iter::once(path.to_owned()).chain(numbered);
    names.find(|name| fs::symlink_metadata(name).is_err()).expect("there are more numbers than files")
}

/// Swaps the two directories. If `dir` does not exist, renames `new` to `dir`.
fn exchange(new: &Path, dir: &Path) -> io::Result<()> {
    match renameat_with(CWD, new, CWD, dir, RenameFlags::EXCHANGE) {
        Ok(()) => {}
        Err(rustix::io::Errno::NOENT) => fs::rename(new, dir)?,
        // This file system does not support an atomic exchange.
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOSYS) => {
            let between = free_name(&beside(dir, ".moving"));
            fs::rename(dir, &between)?;
            if let Err(error) = fs::rename(new, dir) {
                fs::rename(&between, dir)?;
                return Err(error);
            }
            fs::rename(&between, new)?;
        }
        Err(error) => return Err(error.into()),
    }
    sync_directory(dir.parent().unwrap_or(Path::new("/")))
}

fn own(path: &Path, owner: (u32, u32)) -> io::Result<()> {
    lchown(path, Some(owner.0), Some(owner.1))?;
    if fs::symlink_metadata(path)?.is_dir() {
        for file in fs::read_dir(path)? {
            own(&file?.path(), owner)?;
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
        fs::create_dir(&dir).expect("room");
        fs::write(dir.join("member.toml"), "old").expect("room");
        fs::write(dir.join(KEPT_FILE), "format = 1").expect("room");

        let refused = replace(&dir, owner, |new| {
            fs::create_dir(new).expect("room");
            Err(Failure::error("no room"))
        });
        assert!(refused.is_err());
        assert_eq!(names(scratch.path()), ["solder"]);

        let aside = replace(&dir, owner, |new| blank(new, &dir)).expect("it is ours");
        let old = aside.old.clone().expect("there was data");
        assert_eq!(names(&dir), [KEPT_FILE]);
        assert_eq!(names(&old), ["member.toml", KEPT_FILE]);
        assert!(old.display().to_string().contains("/solder.old-"), "{}", old.display());
        aside.undo().expect("it is ours");
        assert_eq!(names(scratch.path()), ["solder"]);
        assert_eq!(names(&dir), ["member.toml", KEPT_FILE]);

        let twice = [(); 2].map(|()| replace(&dir, owner, |new| blank(new, &dir)).expect("it is ours").old);
        assert!(twice[0].is_some() && twice[0] != twice[1], "{twice:?}");
    }

    #[test]
    fn a_directory_that_cannot_be_replaced_is_used_in_place() {
        let mount_point = tempfile::TempDir::new().expect("a temporary directory");
        assert!(blank(mount_point.path(), mount_point.path()).is_ok());
    }

    #[test]
    fn a_board_without_data_leaves_nothing_aside() {
        let scratch = tempfile::TempDir::new().expect("a temporary directory");
        let found = fs::metadata(scratch.path()).expect("it is there");
        let owner = (found.uid(), found.gid());
        for is_there in [false, true] {
            let dir = scratch.path().join(is_there.to_string());
            if is_there {
                fs::create_dir(&dir).expect("room");
                fs::write(dir.join("LOCK"), "").expect("room");
            }
            let aside = replace(&dir, owner, |new| blank(new, &dir)).expect("it is ours");
            assert_eq!((aside.old.as_ref(), names(&dir)), (None, Vec::new()));
            fs::write(dir.join("member.toml"), "new").expect("room");
            aside.undo().expect("it is ours");
            assert_eq!(names(&dir), Vec::<String>::new());
        }
    }
}
