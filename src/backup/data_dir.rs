//! Replaces a board's data and keeps the old data as a backup, for `restore`, `recover` and `join
//! --fresh`. A power cut at any moment leaves either the old or the new data. Both have the
//! board's `record`.
//!
//! The new data is built and synced first, and then installed in one of two ways:
//!
//! - By *exchange*. The data is built in `DIR.new`, and one atomic rename exchanges it with `DIR`.
//!   The old data is then renamed to `DIR.old-DATE`.
//! - *In place*, if `DIR` is a mount point, its parent is read-only, or its file system cannot
//!   exchange directories. `ContentSwap` moves the files one by one, in a way that the next start
//!   can finish or revert. The backup is then inside `DIR`.
//!
//! This runs as root while the service is stopped. The service's user controls `DIR`, and could
//! leave a link to `/etc/shadow` there to receive a readable copy. So a link is followed only to
//! files that this user owns anyway.
//!
//! `create` is for `snapshot restore`, which has no old data and knows of no service.
//!
//! `crash_point` marks the places at which tests kill the process.

use std::ffi::{OsStr};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::{io};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::ffi::{OsStrExt as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, CWD, Dir, Mode, OFlags, RenameFlags, access, openat, renameat_with, statvfs};
use rustix::io::{Errno};
use rustix::process::{geteuid, getuid};
use solder_base::system::{Owner, OwnerGuard, act_as_owner, check_links, foreign_link_error, if_exists, sync_directory, with_suffix, write_as_owner};
use solder_base::types::{crash_point};
use solder_cluster::board::record::{self, BoardName};
use solder_cluster::board::swap::{ContentSwap, self};
use solder_cluster::board::{has_data, tls_dir};
use solder_cluster::{startup};
use solder_peer::{TlsIdentity};
use solder_command::{CliError, CliResult, Progress};

/// Reads an optional fact from a data directory, with the permissions of its owner.
pub fn inspect<T>(dir: &Path, read: impl FnOnce(&Path) -> Option<T>) -> Option<T> {
    let _owner = act_as_owner(dir).ok()?;
    read(dir)
}

/// The board's certificates and keys, if they are intact.
pub fn keys(dir: &Path) -> Option<TlsIdentity> {
    inspect(dir, |dir| TlsIdentity::open(&tls_dir(dir)).ok()?)
}

/// A completed replacement of a data directory, which the caller then keeps or undoes.
pub struct Replacement {
    dir: PathBuf,
    /// The old data, next to `dir` or inside it. The backup is empty if there was no old data.
    backup: PathBuf,
}

/// Replaces the data in `dir` with new data that belongs to `owner`. `fill` must create and
/// populate a directory at the path that it is given. After an error, the old data still applies.
pub fn replace(
    dir: &Path,
    owner: Owner,
    fill: impl FnOnce(&Path) -> CliResult,
) -> CliResult<Replacement> {
    let _progress = Progress::start("preparing the data directory");
    let dir = resolve(dir, owner).map_err(|error| CliError::file(dir, &error))?;
    let failed = |error: io::Error| CliError::file(&dir, &error);
    let swap = lock(&dir).map_err(failed)?;
    // Older versions leave a scratch directory that only root can delete.
    swap.remove_scratch().map_err(failed)?;

    let is_in_place = !can_rename(&dir);
    let _owner = guard_swap(&dir, is_in_place).map_err(failed)?;
    let new = if !is_in_place {
        swap::unused_path(&with_suffix(&dir, ".new"))
    } else {
        swap.create_scratch().map_err(failed)?.join("data")
    };
    let backup = fill(&new).and_then(|()| {
        copy_record(&dir, &new)?;
        hand_over(&new, owner).map_err(failed)?;
        install(&swap, &new, &dir).map_err(failed)
    });

    // Leftovers only waste space, so a failure to delete them does not change the result.
    if backup.is_err() {
        let _ = fs::remove_dir_all(&new);
    }
    let _ = swap.remove_scratch();

    let backup = backup.map_err(|error| with_space_advice(error, &dir))?;
    Ok(Replacement { dir, backup })
}

/// Taking the lock also moves the files of an interrupted swap.
fn lock(dir: &Path) -> io::Result<ContentSwap> {
    let _owner = act_as_owner(dir)?;
    ContentSwap::lock(dir)
}

/// Acts as the owner of `dir` if that user controls the directory that holds the other data.
fn guard_swap(dir: &Path, is_in_place: bool) -> io::Result<Option<OwnerGuard>> {
    let owns_parent = Owner::of(dir.parent().unwrap_or(dir))?.uid == Owner::of(dir)?.uid;
    (is_in_place || owns_parent).then(|| write_as_owner(dir)).transpose()
}

impl Replacement {
    /// Accepts the new data and returns the path of the backup. Deletes the backup if no client
    /// ever used that store.
    pub fn commit(self) -> Option<PathBuf> {
        // If the store cannot be read, it counts as used and is kept.
        let no_discovery_token = "";
        let evidence_of_use = act_as_owner(&self.backup).map(|_owner| {
            startup::find_store_use(
                &self.backup,
                no_discovery_token,
                &solder_config::DeviceKeyLayout,
            )
        });
        let is_unused = matches!(evidence_of_use, Ok(Ok(None)));
        if is_unused && fs::remove_dir_all(&self.backup).is_ok() {
            return None;
        }
        Some(self.backup)
    }

    /// Restores the old data and deletes the new data.
    pub fn undo(self) -> CliResult {
        let Replacement { dir, backup } = &self;
        let rejected = lock(dir)
            .and_then(|swap| {
                let _owner = guard_swap(dir, backup.starts_with(dir))?;
                install(&swap, backup, dir)
            })
            .map_err(|error| {
                CliError::other(format!(
                    "cannot move the old data from {} back to {}: {error}",
                    backup.display(),
                    dir.display()
                ))
            })?;

        let _ = fs::remove_dir_all(rejected);
        Ok(())
    }
}

/// Runs `fill`, which creates the data in `dir`, after creating any missing parent directories.
///
/// If root does this in another user's directory, such as `/var/lib/etcd`, that user gets the new
/// files. The user's server could not open them otherwise.
pub fn create<T>(dir: &Path, fill: impl FnOnce() -> CliResult<T>) -> CliResult<T> {
    let failed = |error: io::Error| CliError::file(dir, &error);
    let dir = std::path::absolute(dir).map_err(failed)?;
    let _owner = write_as_owner(&dir).map_err(failed)?;

    let new_parents: Vec<_> = dir.ancestors().skip(1).take_while(|path| !path.exists()).collect();
    if let Some(parent) = new_parents.first() {
        fs::create_dir_all(parent).map_err(failed)?;
    }
    let filled = fill().inspect_err(|_| {
        for parent in &new_parents {
            // An empty directory that remains is harmless.
            let _ = fs::remove_dir(parent);
        }
    })?;
    for above in new_parents.iter().filter_map(|parent| parent.parent()) {
        sync_directory(above).map_err(failed)?;
    }

    if geteuid() != getuid() {
        errln!("The files belong to user {}, like their directory", geteuid().as_raw());
    }
    Ok(filled)
}

/// Returns the real path of the data directory, and creates the directory if it is missing.
fn resolve(dir: &Path, owner: Owner) -> io::Result<PathBuf> {
    // A trailing slash would hide a link.
    let dir: PathBuf = dir.components().collect();
    check_links(&dir)?;

    if if_exists(fs::symlink_metadata(&dir))?.is_none() {
        DirBuilder::new().mode(0o700).create(&dir)?;
        hand_over(&dir, owner)?;
    }
    dir.canonicalize()
}

/// Returns whether a sibling directory can take the place of `dir`.
fn can_rename(dir: &Path) -> bool {
    let Some(parent) = dir.parent() else { return false };
    let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
    // A bind mount can have its parent's device number, so also probe with a rename that changes
    // nothing. Renaming `.` always fails, and the error is `EXDEV` if the two paths are on
    // different mounts.
    let is_mount_point = device(dir) != device(parent)
        || rustix::fs::rename(dir.join("."), parent.join(".")) == Err(Errno::XDEV);

    // An exchange would move the backups inside `dir` into the new backup, which
    // `Replacement::commit` may delete.
    !is_mount_point && access(parent, Access::WRITE_OK).is_ok() && !swap::has_backup(dir)
}

/// Makes `source` the data of `dir`, and returns where the previous data is. An error means that
/// the previous data still applies, so later failures are only warnings.
fn install(swap: &ContentSwap, source: &Path, dir: &Path) -> io::Result<PathBuf> {
    // A directory cannot be exchanged with its own subdirectory.
    if !source.starts_with(dir) {
        crash_point("exchange-filled");
        match renameat_with(CWD, source, CWD, dir, RenameFlags::EXCHANGE) {
            Ok(()) => return Ok(keep_as_backup(source, dir)),
            // The file system cannot exchange these directories.
            Err(Errno::INVAL | Errno::NOSYS | Errno::XDEV) => {}
            Err(error) => return Err(error.into()),
        }
    }

    // In place. `commit` decides which data applies, so its result is the result of this function.
    // `settle` must run either way: it completes a successful commit, and reverts a failed commit.
    let planned_backup = swap.commit(source);
    match swap.settle() {
        Ok(Some(backup)) => Ok(backup),
        Ok(None) => planned_backup,
        Err(error) => {
            errln!("Warning: {error}. The service moves the remaining files when it starts.");
            planned_backup
        }
    }
}

/// Gives the data that was exchanged with `dir` the name of a backup, and returns its path.
fn keep_as_backup(old: &Path, dir: &Path) -> PathBuf {
    crash_point("exchange-done");
    let backup = swap::backup_path(dir);
    let backup = if fs::rename(old, &backup).is_ok() { backup } else { old.to_owned() };

    if let Err(error) = sync_directory(dir.parent().unwrap_or(dir)) {
        errln!(
            "Warning: cannot sync {}: {error}. A power cut may undo this change.",
            dir.display()
        );
    }
    backup
}

/// Gives a newly created tree to `owner`, and syncs it. The owner may already control the top
/// directory, so this follows no links.
fn hand_over(path: &Path, owner: Owner) -> io::Result<()> {
    hand_over_at(CWD, path, owner)
}

fn hand_over_at(parent: BorrowedFd<'_>, name: &Path, owner: Owner) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(openat(parent, name, flags, Mode::empty())?);

    let metadata = file.metadata()?;
    if metadata.is_dir() {
        for entry in Dir::read_from(&file)? {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if !matches!(name, b"." | b".." | b"lost+found") {
                hand_over_at(file.as_fd(), OsStr::from_bytes(name).as_ref(), owner)?;
            }
        }
    } else if metadata.nlink() > 1 {
        return Err(foreign_link_error(name));
    }

    fchown(&file, Some(owner.uid), Some(owner.gid))?;
    file.sync_all()
}

/// Adds advice to an error if the disk has no space for a second copy of the data.
fn with_space_advice(error: CliError, dir: &Path) -> CliError {
    let Ok(disk) = statvfs(dir) else { return error };
    let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
    let store_files =
        ["db", "wal"].into_iter().flat_map(|name| fs::read_dir(dir.join(name))).flatten();
    let data_bytes: u64 =
        store_files.flat_map(|entry| entry?.metadata()).map(|file| file.len()).sum();
    if free_bytes >= data_bytes {
        return error;
    }

    error.map_message(|message| {
        format!(
            "{message}\nThe disk of {} must hold both the old and the new data, but has only {} \
             KiB free. Free some space, for example by moving earlier backups (*.old-DATE) to \
             another disk",
            dir.display(),
            free_bytes >> 10
        )
    })
}

pub fn create_empty(new: &Path) -> CliResult {
    DirBuilder::new().mode(0o700).create(new).map_err(|error| CliError::file(new, &error))
}

/// Copies those parts of the board's record that `new` lacks.
pub fn copy_record(dir: &Path, new: &Path) -> CliResult {
    let files =
        record::files(dir).map_err(|error| CliError::file(&dir.join(record::DIR), &error))?;
    for file in files.iter().filter(|file| !new.join(file).exists()) {
        if_exists(copy_record_file(dir, new, file))
            .map_err(|error| CliError::file(&dir.join(file), &error))?;
    }

    if !has_data(new)
        && BoardName::read(new).is_none()
        && let Some(name) = inspect(dir, BoardName::read)
    {
        name.save(new).map_err(|error| CliError::file(new, &error))?;
    }
    Ok(())
}

fn copy_record_file(dir: &Path, new: &Path, file: &Path) -> io::Result<()> {
    let mut copier = Copier::new(dir)?;
    if file.starts_with(record::DIR) {
        copier.is_behind_link = dir.join(record::DIR).is_symlink();
        record::create_dir(new)?;
    }
    copier.copy(&dir.join(file), &new.join(file))
}

/// Creates `new` as a copy of the data in `dir`. The copy shares no file with the original.
pub fn copy_data(dir: &Path, new: &Path) -> io::Result<()> {
    let copier = Copier::new(dir)?;
    let is_in_place = new.starts_with(dir.canonicalize()?);
    DirBuilder::new().mode(0o700).create(new)?;

    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        // In place, `dir` also holds `new` itself and earlier backups, which must not be copied.
        // `is_swapped` selects the files of the store.
        if !is_in_place || swap::is_swapped(&name.to_string_lossy()) {
            copier.copy(&dir.join(&name), &new.join(&name))?;
        }
    }
    Ok(())
}

/// Copies files out of a data directory. It follows links, because `wal` may be on another disk.
#[derive(Clone, Copy)]
struct Copier<'a> {
    dir: &'a Path,
    /// The user who owns the data directory, and will be able to read the copy.
    user: u32,
    /// A symbolic link has led out of the data directory.
    is_behind_link: bool,
}

impl Copier<'_> {
    fn new(dir: &Path) -> io::Result<Copier<'_>> {
        Ok(Copier { dir, user: fs::metadata(dir)?.uid(), is_behind_link: false })
    }

    /// Copies a directory or a regular file. Skips sockets, pipes and devices, which hold no data.
    fn copy(self, from: &Path, to: &Path) -> io::Result<()> {
        let metadata = fs::metadata(from)?;
        let is_behind_link = self.is_behind_link || from.is_symlink();
        let is_hard_link = metadata.is_file() && metadata.nlink() > 1;
        if (is_behind_link || is_hard_link) && metadata.uid() != self.user {
            return Err(foreign_link_error(from));
        }

        let mode = metadata.mode() & 0o777;
        if metadata.is_dir() {
            DirBuilder::new().mode(mode).create(to)?;
            for entry in fs::read_dir(from)? {
                let name = entry?.file_name();
                if name != "lost+found" {
                    Copier { is_behind_link, ..self }.copy(&from.join(&name), &to.join(&name))?;
                }
            }
        } else if metadata.is_file() {
            // The file may have become a link since the check above.
            let mut original = act_as_owner(self.dir).and_then(|_owner| File::open(from))?;
            let mut copy = OpenOptions::new().write(true).create_new(true).mode(mode).open(to)?;
            io::copy(&mut original, &mut copy)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use solder_cluster::board::record::SERVICES_FILE;

    use super::*;

    fn names(path: &Path) -> Vec<String> {
        let entries = fs::read_dir(path).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    fn owner_of(path: &Path) -> Owner {
        Owner::of(path).unwrap()
    }

    #[test]
    fn moves_the_data_to_a_backup_and_back() {
        let parent = tempfile::TempDir::new().unwrap();
        let dir = parent.path().join("solder");
        let owner = owner_of(parent.path());
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("member.toml"), "old").unwrap();
        fs::write(dir.join(SERVICES_FILE), "format = 1").unwrap();

        let failed = replace(&dir, owner, |new| {
            fs::create_dir(new).unwrap();
            Err(CliError::other("disk full"))
        });
        assert!(failed.is_err());
        assert_eq!(names(parent.path()), ["solder"]);

        let clear = || replace(&dir, owner, create_empty).unwrap();
        let replacement = clear();
        assert_eq!(names(&dir), [SERVICES_FILE]);
        assert_eq!(names(&replacement.backup), ["member.toml", SERVICES_FILE]);
        assert!(replacement.backup.display().to_string().contains("/solder.old-"));

        replacement.undo().unwrap();
        assert_eq!(names(parent.path()), ["solder"]);
        assert_eq!(names(&dir), ["member.toml", SERVICES_FILE]);

        assert_ne!(clear().backup, clear().backup);
    }

    #[test]
    fn a_board_without_data_keeps_no_backup() {
        let parent = tempfile::TempDir::new().unwrap();
        let dir = parent.path().join("solder");
        let clear = || replace(&dir, owner_of(parent.path()), create_empty).unwrap();

        let replacement = clear();
        fs::write(dir.join("member.toml"), "new").unwrap();
        replacement.undo().unwrap();
        assert!(names(&dir).is_empty());

        fs::write(dir.join("LOCK"), "").unwrap();
        assert_eq!(clear().commit(), None);
        assert_eq!(names(parent.path()), ["solder"]);
    }
}
