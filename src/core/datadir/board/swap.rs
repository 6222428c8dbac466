//! Replaces the contents of a data directory. The directory itself stays, because it may be a mount
//! point, or in a read-only parent.
//!
//! ```text
//!   step                                                    after a power cut
//!   1. the caller builds the data in DIR/replace.partial    the old data is unchanged
//!   2. the old files move to DIR/replace.old                they move back
//!   3. the new data is renamed to DIR/replace.new           the swap continues
//!   4. DIR/replace.old is renamed to DIR/solder.old-DATE    the swap continues
//!   5. the new files move to DIR                            the swap continues
//! ```
//!
//! An empty directory has no steps 2 and 4. Its data is built in `DIR/restore.partial`, which keeps
//! a server from starting with an empty store instead.
//!
//! `member.toml`, which holds the member's identity, leaves first and arrives last. A version that
//! does not know these steps therefore rejects a half-swapped directory. `LOCK`, `lost+found` and
//! backups stay where they are. So do other programs' files, if the directory is a mount point.
//!
//! If `wal` is a mount point or a link, it stays too. Step 2 copies its files, and step 5 replaces
//! them.
//!
//! Root runs these steps in a directory that the service's user can write. So the progress is
//! recorded only in fixed directory names. Only the link `wal` is followed, with that user's
//! permissions.
//!
//! `crash_point` does nothing in a release. Tests use it to abort the process between two steps.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use solder_base::logging::format_utc;
use solder_base::system::{act_as_owner, if_exists, sync_directory, with_suffix};
use solder_base::types::crash_point;
use solder_mvcc::store::FileLock;
use solder_wal::WalDirectory;

use super::data_dir::{LOCK, LOST_AND_FOUND, MEMBER, WAL, is_empty_wal, is_known_file};
use super::open_error::OpenError;
use crate::migrate;

const SCRATCH: &str = "replace.partial";
const OUTGOING: &str = "replace.old";
const INCOMING: &str = "replace.new";

/// What an interrupted `solder snapshot restore` leaves behind. It belongs to the old data.
pub const UNFINISHED_RESTORE: &str = "restore.partial";

const BACKUP_STEM: &str = "solder";
const BACKUP_SUFFIX: &str = ".old-";

/// Exclusive access to a data directory, in order to replace its contents.
pub struct ContentSwap {
    dir: PathBuf,
    _locks: Vec<FileLock>,
}

impl ContentSwap {
    /// Locks out servers and other swaps, and completes or reverts an interrupted swap.
    pub fn lock(dir: &Path) -> io::Result<ContentSwap> {
        // The lock on the directory excludes other swaps, and the lock on `LOCK` excludes a server.
        let mut locks = vec![try_lock(File::open(dir)?)?];

        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        match rustix::fs::open(dir.join(LOCK), flags, Mode::empty()) {
            Ok(file) => locks.push(try_lock(file.into())?),
            // The file is missing, or is a symbolic link, which must not be followed.
            Err(Errno::NOENT | Errno::LOOP) => {}
            Err(error) => return Err(error.into()),
        }

        let swap = ContentSwap { dir: dir.to_owned(), _locks: locks };
        migrate::adopt_restore(&swap, dir)?;
        swap.settle()?;
        Ok(swap)
    }

    /// Step 1: creates an empty directory that only the calling user can enter, and returns its
    /// path.
    pub fn create_scratch(&self) -> io::Result<PathBuf> {
        self.remove_scratch()?;
        let scratch = self.dir.join(SCRATCH);
        DirBuilder::new().mode(0o700).create(&scratch)?;
        Ok(scratch)
    }

    pub fn remove_scratch(&self) -> io::Result<()> {
        let scratch = self.dir.join(SCRATCH);
        if keep_only_directory(&scratch)? {
            fs::remove_dir_all(&scratch)?;
        }
        Ok(())
    }

    /// Steps 2 and 3: makes the synced files in `source` the directory's data, and returns the
    /// future path of the backup. After an error, the old data still applies. Call `settle` in both
    /// cases.
    pub fn commit(&self, source: &Path) -> io::Result<PathBuf> {
        prepare_source(source)?;
        if has_external_wal(&self.dir) {
            // Without it, step 5 would leave the old WAL in place.
            DirBuilder::new().recursive(true).mode(0o700).create(source.join(WAL))?;
            sync_directory(source)?;
        }
        let new_names = list_member_last(source)?;
        crash_point("swap-filled");

        // After a power cut, the service's user must be able to move the files back.
        let outgoing = self.dir.join(OUTGOING);
        let owner = fs::metadata(&self.dir)?;
        DirBuilder::new().mode(0o700).create(&outgoing)?;
        crash_point("swap-created");
        lchown(&outgoing, Some(owner.uid()), Some(owner.gid()))?;
        sync_directory(&outgoing)?;
        sync_directory(&self.dir)?;

        for name in list_member_last(&self.dir)?.iter().rev() {
            if name == WAL && has_external_wal(&self.dir) {
                self.copy_wal(&self.dir, &outgoing)?;
            } else if is_swapped(&self.dir, &name.to_string_lossy()) || new_names.contains(name) {
                move_durably(&self.dir.join(name), &outgoing.join(name))?;
            }
            crash_point(&format!("swap-out-{}", name.display()));
        }

        fs::rename(source, self.dir.join(INCOMING))?;
        crash_point("swap-committed");
        Ok(backup_path(&self.dir.join(BACKUP_STEM)))
    }

    /// Returns whether the directory has no data, and no files of an operator.
    pub fn is_empty(&self) -> io::Result<bool> {
        let is_ignored = |name: &OsString| {
            let name = &*name.to_string_lossy();
            [LOCK, LOST_AND_FOUND, UNFINISHED_RESTORE].contains(&name)
                || is_empty_wal(&self.dir, name)
        };
        Ok(list_member_last(&self.dir)?.iter().all(is_ignored))
    }

    /// Like `commit`, for a directory without old data.
    pub fn commit_first(&self, source: &Path) -> io::Result<()> {
        prepare_source(source)?;
        crash_point("swap-filled");
        move_durably(source, &self.dir.join(INCOMING))
    }

    /// Completes a committed swap (steps 4 and 5), or reverts a swap that was not committed.
    /// Returns the path of the backup if this call created it.
    pub fn settle(&self) -> io::Result<Option<PathBuf>> {
        let outgoing = self.dir.join(OUTGOING);
        let incoming = self.dir.join(INCOMING);
        let has_outgoing = keep_only_directory(&outgoing)?;
        let is_committed = keep_only_directory(&incoming)?;

        if !is_committed {
            if has_outgoing {
                if has_external_wal(&self.dir) {
                    // The original is unchanged, and the copy may be incomplete.
                    if_exists(fs::remove_dir_all(outgoing.join(WAL)))?;
                }
                self.move_in(&outgoing)?;
            }
            return Ok(None);
        }

        // The commit must be durable before the old files lose their way back.
        sync_directory(&self.dir)?;
        let mut backup = None;
        if has_outgoing {
            let path = backup_path(&self.dir.join(BACKUP_STEM));
            move_durably(&outgoing, &path)?;
            crash_point("swap-backed-up");
            backup = Some(path);
        }

        self.move_in(&incoming)?;
        Ok(backup)
    }

    /// Moves all files from `source` to the data directory, and removes `source`.
    fn move_in(&self, source: &Path) -> io::Result<()> {
        // An empty `source` may still belong to root, so that this user cannot list it.
        let was_empty = fs::remove_dir(source).is_ok();
        if !was_empty {
            for name in list_member_last(source)? {
                if name == WAL && has_external_wal(&self.dir) {
                    self.replace_external_wal(source)?;
                } else {
                    move_durably(&source.join(&name), &self.dir.join(&name))?;
                }
                crash_point(&format!("swap-in-{}", name.display()));
            }
            fs::remove_dir(source)?;
        }
        sync_directory(&self.dir)
    }

    /// This starts again after a power cut, until the WAL has left `source` in one rename.
    fn replace_external_wal(&self, source: &Path) -> io::Result<()> {
        WalDirectory::remove_files(&self.dir.join(WAL))?;
        crash_point("swap-wal-emptied");
        self.copy_wal(source, &self.dir)?;

        self.remove_scratch()?;
        move_durably(&source.join(WAL), &self.dir.join(SCRATCH))?;
        self.remove_scratch()
    }

    /// Durably copies the WAL of the directory `from` to the directory `to`.
    fn copy_wal(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _owner = act_as_owner(&self.dir)?;
        let target = to.join(WAL);
        DirBuilder::new().recursive(true).mode(0o700).create(&target)?;

        for file in WalDirectory::files_in(&from.join(WAL))? {
            let copy = target.join(file.file_name().unwrap_or_default());
            fs::copy(&file, &copy).and_then(|_| File::open(&copy)?.sync_all()).map_err(
                |error| {
                    io::Error::new(error.kind(), format!("cannot copy {}: {error}", file.display()))
                },
            )?;
        }
        sync_directory(&target)?;
        sync_directory(to)
    }
}

/// Leaves either the old or the new data in a directory whose swap was interrupted. This must run
/// before anything reads the directory.
pub fn settle_interrupted(dir: &Path) -> Result<(), OpenError> {
    let exists = |name| fs::symlink_metadata(dir.join(name)).is_ok();
    let is_committed = exists(INCOMING) || migrate::has_committed_restore(dir);
    if !is_committed && !exists(OUTGOING) {
        return Ok(());
    }

    // Taking the lock settles the swap.
    ContentSwap::lock(dir).map_err(|error| {
        OpenError::io(dir, "has an unfinished restore, recovery or join", error)
    })?;

    let outcome = if is_committed { "new" } else { "old" };
    log::warn!(
        "a restore, recovery or join was interrupted. {} has the {outcome} data",
        dir.display()
    );
    Ok(())
}

/// Rejects a link, and deletes a `LOCK` that would replace the locked file.
fn prepare_source(source: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(source)?.is_dir() {
        return Err(Errno::NOTDIR.into());
    }
    if_exists(fs::remove_file(source.join(LOCK))).map(drop)
}

/// Returns the incomplete data of an interrupted swap, if there is any.
pub fn abandoned_scratch(dir: &Path) -> Option<PathBuf> {
    let scratch = dir.join(SCRATCH);
    scratch.exists().then_some(scratch)
}

/// Returns whether this entry of `dir` is part of the data that a swap replaces.
pub fn is_swapped(dir: &Path, name: &str) -> bool {
    let stays = [LOCK, LOST_AND_FOUND, OUTGOING].contains(&name) || is_left_by_swap(name);
    let is_data = is_known_file(name) || name == UNFINISHED_RESTORE;
    !stays && (is_data || may_move_foreign(dir, name))
}

/// A partition may be shared with other programs, and another user's directory cannot be moved.
fn may_move_foreign(dir: &Path, name: &str) -> bool {
    let owner = |metadata: fs::Metadata| metadata.uid();
    !is_mount_point(dir)
        && fs::symlink_metadata(dir.join(name)).map(owner).ok() == fs::metadata(dir).map(owner).ok()
}

/// Returns whether the WAL of a data directory is behind a mount point or a link.
pub(super) fn has_external_wal(dir: &Path) -> bool {
    let wal = dir.join(WAL);
    wal.is_dir() && (wal.is_symlink() || is_mount_point(&wal))
}

fn is_mount_point(dir: &Path) -> bool {
    // Renaming `.` always fails, and the error is `EXDEV` if the paths are on different mounts.
    rustix::fs::rename(dir.join("."), dir.join("../.")) == Err(Errno::XDEV)
}

/// Returns whether a swap leaves an entry of this name next to the data.
pub(super) fn is_left_by_swap(name: &str) -> bool {
    name == SCRATCH || is_backup(name)
}

fn is_backup(name: &str) -> bool {
    name.strip_prefix(BACKUP_STEM).is_some_and(|rest| rest.starts_with(BACKUP_SUFFIX))
}

/// Returns whether a swap has left a backup in `dir`.
pub fn has_backup(dir: &Path) -> bool {
    let Ok(names) = list_member_last(dir) else { return false };
    names.iter().any(|name| is_backup(&name.to_string_lossy()))
}

/// Returns an unused path of the form `STEM.old-DATE`, with a number if necessary.
pub fn backup_path(stem: &Path) -> PathBuf {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let timestamp = format_utc(now.as_secs());
    let date = timestamp.split('T').next().unwrap_or_default();
    let path = with_suffix(stem, &format!("{BACKUP_SUFFIX}{date}"));

    let mut candidate = path.clone();
    let mut number = 2;
    while fs::symlink_metadata(&candidate).is_ok() {
        candidate = with_suffix(&path, &format!("-{number}"));
        number += 1;
    }
    candidate
}

fn try_lock(file: File) -> io::Result<FileLock> {
    let in_use =
        |_| io::Error::new(io::ErrorKind::ResourceBusy, "another Solder process is using it");
    FileLock::try_lock(file)?.map_err(in_use)
}

/// Returns whether `path` is a directory. Deletes anything else, such as a link to a directory.
pub(crate) fn keep_only_directory(path: &Path) -> io::Result<bool> {
    let Some(metadata) = if_exists(fs::symlink_metadata(path))? else { return Ok(false) };
    if !metadata.is_dir() {
        fs::remove_file(path)?;
    }
    Ok(metadata.is_dir())
}

/// Lists a directory in alphabetical order, except that `member.toml` comes last.
fn list_member_last(dir: &Path) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        names.push(entry?.file_name());
    }
    names.sort_by_key(|name| (name == MEMBER, name.clone()));
    Ok(names)
}

fn move_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot move {}: {error}", from.display()))
    })?;

    // On FAT, only a sync of a file writes its size under the new name.
    if fs::symlink_metadata(to)?.is_file()
        && let Ok(file) = File::open(to)
    {
        file.sync_all()?;
    }
    for path in [to, from] {
        if let Some(parent) = path.parent() {
            sync_directory(parent)?;
        }
    }
    Ok(())
}
