//! Replaces a rendered file atomically, in three steps: `prepare`, `swap` and `commit`. Until the
//! last step, `undo` brings back the old file.
//!
//! Hidden files in the same directory record the progress, so that a change can be recovered after
//! a power failure. Patterns such as `conf.d/*` do not match them.
//!
//! - `.NAME.solder-new` is the new text, before the swap. Recovery removes it.
//! - `.NAME.solder-old` is the old file, until the user's check and reload commands have succeeded.
//!   Recovery restores it.
//! - `.NAME.solder-none` replaces `solder-old` if the file did not exist. Recovery removes the
//!   file.
//! - `.NAME.solder-reload`, the reload marker, means that the program which uses the file may have
//!   loaded different content. The program must be reloaded.
//!
//! A rollback needs no free space.
//!
//! A mount point cannot be replaced, and a container keeps the inode that it has mounted. Such a
//! file is overwritten instead. It may be incomplete for a moment, or after a power failure until
//! the old file is restored.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use solder_base::system;

use super::{attributes, new_mode};

/// The kernel's limit on a chain of symlinks.
const SYMLINKS_MAX: usize = 40;

/// The paths of the output file and its hidden files. Holds a lock on their directory, so that a
/// check never sees a file that another `render` has not yet accepted.
pub(super) struct LockedFile {
    dir: File,
    file: PathBuf,
    new: PathBuf,
    old: PathBuf,
    none: PathBuf,
    reload: PathBuf,
    /// Overwrite the file instead of replacing it.
    in_place: bool,
}

impl LockedFile {
    /// Fails with `WouldBlock` if another process has locked the directory.
    pub(super) fn lock(path: PathBuf, in_place: bool) -> io::Result<LockedFile> {
        let file = resolve_symlinks(path);
        let not_regular = || io::Error::other("it is not a regular file. Use - to print the text");
        if fs::symlink_metadata(&file).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(not_regular());
        }
        let parent = file.parent().ok_or_else(not_regular)?;
        let name = file.file_name().ok_or_else(not_regular)?;

        let dir = File::open(parent)?;
        dir.try_lock()?;

        let hidden = |suffix: &str| {
            let mut hidden_name = OsString::from(".");
            hidden_name.push(name);
            hidden_name.push(suffix);
            parent.join(hidden_name)
        };
        Ok(LockedFile {
            new: hidden(".solder-new"),
            old: hidden(".solder-old"),
            none: hidden(".solder-none"),
            reload: hidden(".solder-reload"),
            dir,
            file,
            in_place,
        })
    }

    /// The output file, after following symlinks.
    pub(super) fn path(&self) -> &Path {
        &self.file
    }

    pub(super) fn has_content(&self, text: &[u8]) -> bool {
        fs::read(&self.file).is_ok_and(|content| content == text)
    }

    /// Where the new text is between `prepare` and `swap`.
    pub(super) fn new_text_path(&self) -> &Path {
        &self.new
    }

    pub(super) fn has_reload_marker(&self) -> bool {
        self.reload.exists()
    }

    pub(super) fn remove_reload_marker(&self) -> io::Result<()> {
        remove_if_exists(&self.reload)
    }

    /// Backs up the old file, and writes the new text to a hidden file.
    pub(super) fn prepare(&self, text: &[u8], new_file_mode: u32) -> io::Result<()> {
        self.back_up()?;
        self.write_new(text, new_file_mode)
    }

    fn back_up(&self) -> io::Result<()> {
        if !self.file.try_exists()? {
            return create_marker(&self.none);
        }

        // A link is no backup of a file that will be overwritten.
        if !self.in_place {
            let linked = fs::hard_link(&self.file, &self.old);
            if linked.is_ok() {
                return Ok(());
            }
        }

        // Copy the file instead. Links also do not work across mounts or on FAT, as in /boot.
        self.write_new(&fs::read(&self.file)?, new_mode::PRIVATE)?;
        system::rename_durably(&self.new, &self.old)
    }

    /// Writes `text` durably to the `new` path, with the owner, permissions and attributes of the
    /// output file if that exists, and otherwise with `new_file_mode`.
    fn write_new(&self, text: &[u8], new_file_mode: u32) -> io::Result<()> {
        // The text stays private until it has the permissions of the file that it replaces.
        let metadata = fs::metadata(&self.file).ok();
        let mode = if metadata.is_some() { new_mode::PRIVATE } else { new_file_mode };
        let mut new = OpenOptions::new().write(true).create_new(true).mode(mode).open(&self.new)?;
        new.write_all(text)?;

        if let Some(metadata) = metadata {
            let owner_changed = fchown(&new, Some(metadata.uid()), Some(metadata.gid()));
            let attributes_copied = attributes::copy_all(&self.file, &new);
            match owner_changed.and(attributes_copied) {
                Ok(()) => new.set_permissions(metadata.permissions())?,
                // A file that is overwritten keeps both anyway. The copy stays private, because the
                // same mode would admit other users.
                Err(_) if self.in_place => {}
                Err(error) => return Err(error),
            }
        }
        new.sync_all()
    }

    /// Puts the new text in place. The reload marker is made durable first, so that a crash cannot
    /// lose the reload.
    pub(super) fn swap(&self) -> io::Result<()> {
        create_marker(&self.reload)?;
        self.dir.sync_all()?;
        self.move_into_place(&self.new)
    }

    /// Moves `source` onto the file. If the file cannot or must not be replaced, it is overwritten.
    fn move_into_place(&self, source: &Path) -> io::Result<()> {
        if self.in_place && self.file.exists() {
            self.overwrite_with(source)?;
        } else {
            match system::rename_durably(source, &self.file) {
                // The file is a mount point.
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {
                    self.overwrite_with(source)?
                }
                result => result?,
            }
        }

        // Even a rename leaves `source` in place if both paths are hard links to one file.
        remove_if_exists(source)
    }

    fn overwrite_with(&self, source: &Path) -> io::Result<()> {
        let text = fs::read(source)?;
        // A read-only mount must not keep a failed change from being undone.
        if fs::read(&self.file)? == text {
            return Ok(());
        }

        let mut file =
            OpenOptions::new().write(true).custom_flags(libc::O_NOFOLLOW).open(&self.file)?;
        file.write_all(&text)?;
        file.set_len(text.len() as u64)?;
        file.sync_all()
    }

    /// Accepts the change by removing the backup and the markers.
    pub(super) fn commit(&self) -> io::Result<()> {
        remove_if_exists(&self.old)?;
        remove_if_exists(&self.none)?;
        self.dir.sync_all()?;
        self.remove_reload_marker()
    }

    /// Rolls back an unfinished change. Returns false if there was none.
    pub(super) fn undo(&self) -> io::Result<bool> {
        remove_if_exists(&self.new)?;

        if self.old.exists() {
            self.move_into_place(&self.old)?;
        } else if self.none.exists() {
            remove_if_exists(&self.file)?;
            self.dir.sync_all()?;
            remove_if_exists(&self.none)?;
        } else {
            return Ok(false);
        }

        self.dir.sync_all()?;
        Ok(true)
    }
}

/// Follows symlinks, even dangling ones, so that the target is replaced and not the link.
fn resolve_symlinks(mut path: PathBuf) -> PathBuf {
    for _ in 0..SYMLINKS_MAX {
        let Ok(target) = fs::read_link(&path) else { break };
        path.pop();
        path.push(target);
    }
    path
}

/// Creates an empty marker file. Never follows a symlink, which another user of the directory could
/// have planted.
fn create_marker(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    // Check first: on a read-only file system, even removing a missing file fails.
    if fs::symlink_metadata(path).is_ok() {
        fs::remove_file(path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
    enum Step {
        Prepare,
        Swap,
        Commit,
    }

    #[test]
    fn a_change_that_ends_after_any_step_is_undone_unless_it_was_accepted() {
        for old_text in [None, Some("old"), Some("older and longer")] {
            for in_place in [false, true] {
                for last_step in [Step::Prepare, Step::Swap, Step::Commit] {
                    check_undo_after(last_step, old_text, in_place);
                }
            }
        }
    }

    fn check_undo_after(last_step: Step, old_text: Option<&str>, in_place: bool) {
        let dir = tempfile::tempdir().unwrap();
        let locked = LockedFile::lock(dir.path().join("site.conf"), in_place).unwrap();
        if let Some(old_text) = old_text {
            fs::write(&locked.file, old_text).unwrap();
        }

        let is_committed = last_step == Step::Commit;
        locked.prepare(b"new", new_mode::PRIVATE).unwrap();
        if last_step >= Step::Swap {
            locked.swap().unwrap();
        }
        if is_committed {
            locked.commit().unwrap();
        }
        let was_undone = locked.undo().unwrap();

        let expected = if is_committed { Some("new") } else { old_text };
        assert_eq!(was_undone, !is_committed, "{last_step:?}");
        assert_eq!(fs::read_to_string(&locked.file).ok().as_deref(), expected, "{last_step:?}");
        for hidden in [&locked.new, &locked.old, &locked.none] {
            assert!(!hidden.exists(), "{hidden:?} after {last_step:?}");
        }
        assert_eq!(locked.has_reload_marker(), last_step == Step::Swap, "{last_step:?}");
    }
}
