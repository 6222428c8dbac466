//! Replaces a board's data and keeps the old data as a backup, for `restore`, `recover` and `join
//! --fresh`. A power cut at any moment leaves either the old or the new data. Both have the
//! board's `record`.
//!
//! The new data is built and synced inside `DIR`, and a [`ContentSwap`] installs it.
//!
//! This runs as root while the server is stopped. The service's user controls `DIR`, and could
//! leave a link to `/etc/shadow` there to receive a readable copy. So a link is followed only to
//! files that this user owns anyway.
//!
//! `create` is for `snapshot restore`, which has no old data and knows of no service.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Dir, Mode, OFlags, openat, statvfs};
use solder_base::system::{
    Owner, act_as_owner, check_links, foreign_link_error, if_exists, sync_directory, write_as_owner,
};
use solder_cli_base::{CliError, CliResult, Progress};
use solder_config::Sections;
use solder_datadir::board::record::{self, BoardName, Scope};
use solder_datadir::board::swap::{self, ContentSwap};
use solder_datadir::board::{has_data, tls_dir};
use solder_datadir::offline;
use solder_peer::TlsIdentity;
use solder_replica::snapshot::SnapshotError;

/// Reads an optional fact from a data directory, with the permissions of its owner.
pub fn inspect<T>(dir: &Path, read: impl FnOnce(&Path) -> Option<T>) -> Option<T> {
    let _owner = act_as_owner(dir).ok()?;
    read(dir)
}

/// Runs `work` with the permissions of a data directory's owner.
pub fn as_owner<T>(dir: &Path, work: impl FnOnce() -> CliResult<T>) -> CliResult<T> {
    let _owner = act_as_owner(dir).map_err(|error| CliError::file(dir, &error))?;
    work()
}

/// The board's certificates and keys, if they are intact.
pub fn keys(dir: &Path) -> Option<TlsIdentity> {
    inspect(dir, |dir| TlsIdentity::open(&tls_dir(dir)).ok()?)
}

/// A completed replacement of a data directory, which the caller then keeps or undoes.
pub struct Replacement {
    dir: PathBuf,
    /// The old data, inside `dir`. The backup is empty if there was no old data.
    backup: PathBuf,
}

/// Replaces the data in `dir` with new data that belongs to `owner`. `fill` gets a directory
/// that has only the board's record. After an error, the old data still applies.
pub fn replace(
    dir: &Path,
    owner: Owner,
    fill: impl FnOnce(&Path) -> CliResult,
) -> CliResult<Replacement> {
    let _progress = Progress::start("preparing the data directory");
    let dir = resolve(dir, owner).map_err(|error| CliError::file(dir, &error))?;
    let failed = |error: io::Error| CliError::file(&dir, &error);
    let swap = lock(&dir).map_err(failed)?;
    // A leftover scratch directory may belong to root.
    swap.remove_scratch().map_err(failed)?;

    let _owner = write_as_owner(&dir).map_err(failed)?;
    // This file stays in place, and `sudo solder serve` may have created it. It need not exist.
    let _ = hand_over(&dir.join("LOCK"), Some(owner));

    let new = swap.create_scratch().map_err(failed)?.join("data");
    let backup = carry_record(&dir, &new).and_then(|()| {
        fill(&new)?;
        hand_over(&new, Some(owner)).map_err(failed)?;
        install(&swap, &new).map_err(failed)
    });

    // Leftovers only waste space, so a failure to delete them does not change the result.
    let _ = swap.remove_scratch();

    let backup = backup.map_err(|error| with_space_advice(error, &dir))?;
    Ok(Replacement { dir, backup })
}

/// Taking the lock also moves the files of an interrupted swap.
fn lock(dir: &Path) -> io::Result<ContentSwap> {
    let _owner = act_as_owner(dir)?;
    ContentSwap::lock(dir)
}

impl Replacement {
    /// Accepts the new data and returns the path of the backup. Deletes the backup if no client
    /// ever used that store.
    pub fn commit(self, sections: Sections) -> Option<PathBuf> {
        // If the store cannot be read, it counts as used and is kept.
        let no_discovery_token = "";
        let evidence_of_use = act_as_owner(&self.backup).map(|_owner| {
            offline::find_store_use(&self.backup, no_discovery_token, sections.device_keys())
        });
        // A relative link leads nowhere from inside the backup, so its store seems to be missing.
        let db = self.backup.join("db");
        let is_unreachable = db.is_symlink() && !db.exists();
        let is_unused = matches!(evidence_of_use, Ok(Ok(None))) && !is_unreachable;
        if is_unused && fs::remove_dir_all(&self.backup).is_ok() {
            return None;
        }

        // The backup stays inside a mount point, or if the parent is read-only.
        let sibling = swap::backup_path(&self.dir);
        let has_moved = fs::rename(&self.backup, &sibling).is_ok();
        Some(if has_moved { sibling } else { self.backup })
    }

    /// Restores the old data and deletes the new data.
    pub fn undo(self) -> CliResult {
        let Replacement { dir, backup } = &self;
        let rejected = lock(dir)
            .and_then(|swap| {
                let _owner = write_as_owner(dir)?;
                install(&swap, backup)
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

/// Creates data in `dir`, which must be empty or missing. `fill` gets an empty directory.
///
/// If root does this in another user's directory, such as `/var/lib/etcd`, that user gets the new
/// files. The user's server could not open them otherwise.
pub fn create<T>(dir: &Path, fill: impl FnOnce(&Path) -> CliResult<T>) -> CliResult<T> {
    let failed = |error: io::Error| CliError::file(dir, &error);
    let absolute = std::path::absolute(dir).map_err(failed)?;
    let _owner = write_as_owner(&absolute).map_err(failed)?;

    let missing: Vec<_> = absolute.ancestors().take_while(|path| !path.exists()).collect();
    if let Some(parent) = missing.get(1) {
        fs::create_dir_all(parent).map_err(failed)?;
    }
    if !missing.is_empty() {
        create_private_dir(dir).map_err(failed)?;
    }

    let filled = fill_empty(dir, fill).inspect_err(|_| {
        for created in &missing {
            // An empty directory that remains is harmless.
            let _ = fs::remove_dir(created);
        }
    })?;
    for parent in missing.iter().filter_map(|created| created.parent()) {
        sync_directory(parent).map_err(failed)?;
    }
    Ok(filled)
}

fn fill_empty<T>(dir: &Path, fill: impl FnOnce(&Path) -> CliResult<T>) -> CliResult<T> {
    let failed = |error: io::Error| CliError::file(dir, &error);
    let exists = || SnapshotError::Exists { path: dir.to_owned() }.into();
    if !dir.is_dir() || has_data(dir) {
        return Err(exists());
    }
    let swap = ContentSwap::lock(dir).map_err(failed)?;
    if !swap.is_empty().map_err(failed)? {
        return Err(exists());
    }

    let new = dir.join(swap::UNFINISHED_RESTORE);
    if_exists(fs::remove_dir_all(&new)).and_then(|_| create_private_dir(&new)).map_err(failed)?;
    let filled = fill(&new).inspect_err(|_| {
        // If this fails too, the next attempt removes the rest.
        let _ = fs::remove_dir_all(&new);
    })?;

    hand_over(&new, None).map_err(failed)?;
    swap.commit_first(&new).and_then(|()| swap.settle()).map_err(failed)?;
    Ok(filled)
}

/// Returns the real path of the data directory, and creates the directory if it is missing.
pub(crate) fn resolve(dir: &Path, owner: Owner) -> io::Result<PathBuf> {
    // A trailing slash would hide a link.
    let dir: PathBuf = dir.components().collect();
    check_links(&dir)?;

    if if_exists(fs::symlink_metadata(&dir))?.is_none() {
        fs::create_dir_all(dir.parent().unwrap_or(&dir))?;
        create_private_dir(&dir)?;
        hand_over(&dir, Some(owner))?;
        sync_directory(dir.parent().unwrap_or(&dir))?;
    }
    dir.canonicalize()
}

/// Installs `source`, and returns where the previous data is. After an error, that data still
/// applies.
fn install(swap: &ContentSwap, source: &Path) -> io::Result<PathBuf> {
    // `commit` decides which data applies. If `settle` fails, the server repeats it when it starts.
    let planned_backup = swap.commit(source);
    match swap.settle() {
        Ok(Some(backup)) => Ok(backup),
        _ => planned_backup,
    }
}

/// Syncs a new tree, and gives it to `owner`, if any. The owner may already control the top
/// directory, so this follows no links.
fn hand_over(path: &Path, owner: Option<Owner>) -> io::Result<()> {
    hand_over_at(CWD, path, owner)
}

fn hand_over_at(parent: BorrowedFd<'_>, name: &Path, owner: Option<Owner>) -> io::Result<()> {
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

    if let Some(owner) = owner {
        fchown(&file, Some(owner.uid), Some(owner.gid))?;
    }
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

fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Creates `new` with the board's record from `dir`.
fn carry_record(dir: &Path, new: &Path) -> CliResult {
    let failed = |error: io::Error| CliError::file(dir, &error);
    record::create_dir(new).map_err(failed)?;

    let mut copier = Copier::new(dir).map_err(failed)?;
    copier.is_behind_link = dir.join(record::DIR).is_symlink();
    for file in record::list(dir).map_err(failed)? {
        let copy = || copier.copy(&dir.join(&file), &new.join(&file));
        match record::scope(&file) {
            Scope::Backup => copy().map_err(|error| CliError::file(&dir.join(&file), &error))?,
            // A damaged disk is a common reason to restore, so unreadable history must not stop it.
            Scope::Board => drop(copy()),
            Scope::Member => {}
        }
    }

    inspect(dir, BoardName::read).map_or(Ok(()), |name| name.save(new).map_err(failed))
}

/// Copies the data in `dir` to `new`, except for the entries that are `left_out`. The copy shares no
/// file with the original.
pub(crate) fn copy_data(dir: &Path, new: &Path, left_out: &[&str]) -> io::Result<()> {
    let copier = Copier::new(dir)?;
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let text = name.to_string_lossy();
        if swap::is_swapped(dir, &text) && !left_out.contains(&&*text) {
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

    /// Copies a directory or a regular file. Skips sockets, pipes, devices and existing copies.
    fn copy(self, from: &Path, to: &Path) -> io::Result<()> {
        let metadata = fs::metadata(from)?;
        let is_behind_link = self.is_behind_link || from.is_symlink();
        let is_hard_link = metadata.is_file() && metadata.nlink() > 1;
        if (is_behind_link || is_hard_link) && metadata.uid() != self.user {
            return Err(foreign_link_error(from));
        }

        let mode = metadata.mode() & 0o777;
        if metadata.is_dir() {
            DirBuilder::new().recursive(true).mode(mode).create(to)?;
            for entry in fs::read_dir(from)? {
                let name = entry?.file_name();
                if name != "lost+found" {
                    Copier { is_behind_link, ..self }.copy(&from.join(&name), &to.join(&name))?;
                }
            }
        } else if metadata.is_file() && !to.exists() {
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
    use solder_datadir::board::record::SERVICES_FILE;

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

        let failed = replace(&dir, owner, |_| Err(CliError::other("disk full")));
        assert!(failed.is_err());
        assert_eq!(names(parent.path()), ["solder"]);

        let clear = || replace(&dir, owner, |_| Ok(())).unwrap();
        let replacement = clear();
        assert_eq!(names(&dir)[..2], [record::DIR, SERVICES_FILE]);
        assert_eq!(names(&replacement.backup), ["member.toml", SERVICES_FILE]);
        assert!(replacement.backup.display().to_string().contains("/solder.old-"));

        replacement.undo().unwrap();
        assert_eq!(names(parent.path()), ["solder"]);
        assert_eq!(names(&dir), ["member.toml", SERVICES_FILE]);

        assert_ne!(clear().backup, clear().backup);
    }

    #[test]
    fn keeps_old_data_whose_store_is_behind_a_relative_link() {
        let parent = tempfile::TempDir::new().unwrap();
        let dir = parent.path().join("solder");
        fs::create_dir(&dir).unwrap();
        fs::create_dir(parent.path().join("disk")).unwrap();
        std::os::unix::fs::symlink("../disk", dir.join("db")).unwrap();
        fs::write(dir.join("db/data.mdb"), "old").unwrap();

        let backup = replace(&dir, owner_of(&dir), |_| Ok(())).unwrap().commit(Sections::NONE);

        assert!(backup.is_some_and(|backup| backup.join("db/data.mdb").exists()));
    }

    #[test]
    fn a_board_without_data_keeps_no_backup() {
        let parent = tempfile::TempDir::new().unwrap();
        let dir = parent.path().join("solder");
        let clear = || replace(&dir, owner_of(parent.path()), |_| Ok(())).unwrap();

        let replacement = clear();
        fs::write(dir.join("member.toml"), "new").unwrap();
        replacement.undo().unwrap();
        assert!(names(&dir).is_empty());

        fs::write(dir.join("LOCK"), "").unwrap();
        assert_eq!(clear().commit(Sections::NONE), None);
        assert_eq!(names(parent.path()), ["solder"]);
    }
}
