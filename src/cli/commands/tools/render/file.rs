//! Replaces a rendered file atomically, and ensures that the program which uses the file eventually
//! reloads it.
//!
//! Hidden files in the same directory record the progress, so that a change can be recovered after
//! a power failure. Patterns such as `conf.d/*` do not match them. The last column is the recovery
//! action:
//!
//! ```text
//!   .NAME.solder-new       the new text, before the swap                          remove it
//!   .NAME.solder-old       the old file, until check and reload have succeeded    restore it
//!   .NAME.solder-none      replaces solder-old if the file did not exist          remove the file
//!   .NAME.solder-reload    the program may have loaded different content          reload
//! ```
//!
//! A rollback needs no free space.
//!
//! A mount point cannot be replaced, and a container keeps the inode that it has mounted. Such a
//! file is overwritten instead. It may be incomplete for a moment, or after a power failure until
//! the old file is restored.

use std::cell::Cell;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use async_io::Timer;
use rustix::fs::{FlockOperation, flock};
use solder_base::system;

use super::{ReloadArgs, quote, shell};
use crate::{CliError, CliResult, go};

const LOCK_POLL: Duration = Duration::from_millis(50);

/// How long recovery waits for the directory lock. It is short because the boot waits for recovery.
const RECOVERY_WAIT: Duration = Duration::from_secs(5);

/// The output file, with its check and reload commands.
pub(super) struct OutputFile {
    pub(super) path: PathBuf,
    commands: ReloadArgs,
    in_place: bool,
    pub(super) next_reload_at: Cell<Instant>,
}

impl OutputFile {
    pub(super) fn new(path: PathBuf, commands: ReloadArgs, in_place: bool) -> OutputFile {
        let path = std::path::absolute(&path).unwrap_or(path);
        OutputFile { path, commands, in_place, next_reload_at: Cell::new(Instant::now()) }
    }

    /// The message to print after `install` has succeeded.
    pub(super) fn success_message(&self, is_written: bool, revision: i64) -> String {
        let what = match (is_written, &self.commands.reload) {
            (false, _) => "is up to date",
            (true, None) => "was written",
            (true, Some(_)) => "was written and reloaded",
        };
        let revision = if revision > 0 { format!(" (revision {revision})") } else { String::new() };
        format!("{} {what}{revision}", self.path.display())
    }

    /// Rolls back an interrupted change.
    pub(super) async fn recover(&self) -> CliResult {
        self.open(RECOVERY_WAIT.min(self.commands.time_limit)).await.map(drop)
    }

    /// Locks the directory, waiting at most `max_wait`, and rolls back any interrupted change.
    async fn open(&self, max_wait: Duration) -> CliResult<LockedFile> {
        let started = Instant::now();
        let locked = loop {
            match LockedFile::lock(self.path.clone(), self.in_place) {
                Err(error)
                    if error.kind() == ErrorKind::WouldBlock && started.elapsed() < max_wait =>
                {
                    Timer::after(LOCK_POLL).await
                }
                result => break result.map_err(|error| self.write_error(&error))?,
            };
        };
        if locked.undo().map_err(|error| self.write_error(&error))? {
            errln!("rolled back an interrupted change to {}", self.path.display());
        }
        Ok(locked)
    }

    /// Writes `text`, if given, and ensures that the program has reloaded the file. Returns true if
    /// the content changed.
    ///
    /// Without new text, only a reload that is still pending runs. If a step fails, the old file is
    /// restored, and is reloaded if the program may have read other content.
    pub(super) async fn install(&self, text: Option<&[u8]>) -> CliResult<bool> {
        let (locked, path) = (self.open(self.commands.time_limit).await?, self.path.display());
        let Some(text) = text.filter(|text| !fs::read(&locked.file).is_ok_and(|old| old == *text))
        else {
            let reloaded = self.finish_reload(&locked).await;
            return reloaded
                .map(|()| false)
                .map_err(|reason| CliError::other(format!("{path} was not reloaded: {reason}")));
        };
        let mut needs_reload = locked.reload.exists();
        let Err(reason) = self.replace(&locked, text, &mut needs_reload).await else {
            return Ok(true);
        };
        // Restore the old file. Keep the reload marker only if the program may have read other
        // content.
        let undone = locked
            .undo()
            .and_then(|_| if needs_reload { Ok(false) } else { remove(&locked.reload) });
        undone.map_err(|error| {
            CliError::other(format!(
                "{reason}. Cannot restore the old {path}: {}",
                go::reason(&error)
            ))
        })?;
        let is_reloaded = self.finish_reload(&locked).await.is_ok();
        let also = if is_reloaded { "" } else { ". The reload also failed with the old file" };
        Err(CliError::other(format!("{path} was left unchanged: {reason}{also}")))
    }

    /// `needs_reload` is set once the program may have read the new text.
    async fn replace(
        &self,
        locked: &LockedFile,
        text: &[u8],
        needs_reload: &mut bool,
    ) -> CliResult {
        let unwritable = |error: io::Error| self.write_error(&error);
        let check = self.commands.check.as_deref();
        // A check with `{}` is given the path of the new text, so it runs before the swap. Any
        // other check reads the real path, so it runs after the swap.
        let early_check =
            check.filter(|line| line.contains("{}")).map(|line| with_path(line, &locked.new));
        locked.prepare(text).map_err(unwritable)?;
        self.run(early_check.as_deref()).await?;
        locked.swap().map_err(unwritable)?;
        self.run(check.filter(|_| early_check.is_none())).await?;
        *needs_reload = true;
        self.reload().await?;
        locked.commit().map_err(unwritable)
    }

    /// Runs the reload command if the reload marker exists.
    async fn finish_reload(&self, locked: &LockedFile) -> CliResult {
        if locked.reload.exists() {
            self.reload().await?;
            remove(&locked.reload).map_err(|error| self.write_error(&error))?;
        }
        Ok(())
    }

    /// Reloads without waiting for `--min-interval`, because the reload after a rollback is urgent.
    /// Each reload postpones the next change instead.
    async fn reload(&self) -> CliResult {
        let ReloadArgs { reload: Some(line), min_interval, .. } = &self.commands else {
            return Ok(());
        };
        let result = self.run(Some(line)).await;
        let start = self.next_reload_at.get().max(Instant::now());
        self.next_reload_at.set(start.checked_add(*min_interval).unwrap_or(start));
        result
    }

    async fn run(&self, line: Option<&str>) -> CliResult {
        let Some(line) = line else { return Ok(()) };
        Ok(shell::run(line, self.commands.time_limit).await?)
    }

    fn write_error(&self, error: &io::Error) -> CliError {
        let advice = match error.kind() {
            ErrorKind::PermissionDenied => {
                ". Run as root, or as the owner of the file and its directory"
            }
            ErrorKind::WouldBlock => {
                ". Another program has locked the directory, such as a `solder render` that is \
                 reloading"
            }
            ErrorKind::NotFound => ". Create its directory first",
            _ => "",
        };
        let path = self.path.display();
        CliError::other(format!("cannot write {path}: {}{advice}", go::reason(error)))
    }
}

/// Replaces each `{}`, with or without quotes around it, by the shell-quoted path.
fn with_path(check: &str, path: &Path) -> String {
    check
        .replace("'{}'", "{}")
        .replace("\"{}\"", "{}")
        .replace("{}", &quote::shell(&path.to_string_lossy()))
}

/// The paths of the output file and its hidden files. Holds a lock on their directory, so that a
/// check never sees a file that another `render` has not yet accepted.
struct LockedFile {
    dir: File,
    file: PathBuf,
    new: PathBuf,
    old: PathBuf,
    none: PathBuf,
    reload: PathBuf,
    in_place: bool,
}

impl LockedFile {
    fn lock(mut file: PathBuf, in_place: bool) -> io::Result<LockedFile> {
        // Resolve symlinks, even dangling ones, so that the target is replaced and not the link.
        // The limit is the kernel's.
        const LINKS_MAX: usize = 40;
        for _ in 0..LINKS_MAX {
            let Ok(target) = fs::read_link(&file) else { break };
            file.pop();
            file.push(target);
        }
        let is_special = fs::symlink_metadata(&file).is_ok_and(|found| !found.is_file());
        let (Some(parent), Some(name), false) = (file.parent(), file.file_name(), is_special)
        else {
            return Err(io::Error::other("it is not a regular file. Use - to print the text"));
        };
        let dir = File::open(parent)?;
        flock(&dir, FlockOperation::NonBlockingLockExclusive)?;
        let [new, old, none, reload] = ["new", "old", "none", "reload"].map(|kind| {
            parent.join(OsString::from_iter([
                ".".as_ref(),
                name,
                ".solder-".as_ref(),
                kind.as_ref(),
            ]))
        });
        Ok(LockedFile { dir, file, new, old, none, reload, in_place })
    }

    /// Backs up the old file, and writes the new text to a hidden file.
    fn prepare(&self, text: &[u8]) -> io::Result<()> {
        if !self.file.try_exists()? {
            create_marker(&self.none)?;
        } else if self.in_place || fs::hard_link(&self.file, &self.old).is_err() {
            // Links do not work across mounts or on FAT, as in /boot.
            self.write_new(&fs::read(&self.file)?)?;
            system::rename_durably(&self.new, &self.old)?;
        }
        self.write_new(text)
    }

    /// Writes `text` durably to the `new` path, with the owner and permissions of the output file
    /// if that exists.
    fn write_new(&self, text: &[u8]) -> io::Result<()> {
        let metadata = fs::metadata(&self.file).ok();
        let mode = if metadata.is_some() { 0o600 } else { 0o644 };
        let mut new = OpenOptions::new().write(true).create_new(true).mode(mode).open(&self.new)?;
        new.write_all(text)?;
        if let Some(metadata) = metadata {
            // A file that is overwritten keeps its owner anyway.
            fchown(&new, Some(metadata.uid()), Some(metadata.gid()))
                .or_else(|error| if self.in_place { Ok(()) } else { Err(error) })?;
            new.set_permissions(metadata.permissions())?;
        }
        new.sync_all()
    }

    /// Puts the new text in place. The reload marker is made durable first, so that a crash cannot
    /// lose the reload.
    fn swap(&self) -> io::Result<()> {
        create_marker(&self.reload)?;
        self.dir.sync_all()?;
        self.move_into_place(&self.new)
    }

    /// Moves `source` onto the file. If the file cannot or must not be replaced, it is overwritten.
    fn move_into_place(&self, source: &Path) -> io::Result<()> {
        if !self.in_place || !self.file.exists() {
            match system::rename_durably(source, &self.file) {
                Err(error) if error.kind() == ErrorKind::ResourceBusy => {}
                // If both paths are hard links to one file, rename leaves both in place.
                renamed => return renamed.and_then(|()| remove(source).map(drop)),
            }
        }
        let text = fs::read(source)?;
        // A read-only mount must not keep a failed change from being undone.
        if fs::read(&self.file)? != text {
            let mut file =
                OpenOptions::new().write(true).custom_flags(libc::O_NOFOLLOW).open(&self.file)?;
            file.write_all(&text)?;
            file.set_len(text.len() as u64)?;
            file.sync_all()?;
        }
        remove(source).map(drop)
    }

    /// Accepts the change by removing the backup and the markers.
    fn commit(&self) -> io::Result<()> {
        remove(&self.old)?;
        remove(&self.none)?;
        self.dir.sync_all()?;
        remove(&self.reload).map(drop)
    }

    /// Rolls back an unfinished change. Returns false if there was none.
    fn undo(&self) -> io::Result<bool> {
        remove(&self.new)?;
        if self.old.exists() {
            self.move_into_place(&self.old)?;
        } else if self.none.exists() {
            remove(&self.file)?;
            self.dir.sync_all()?;
            remove(&self.none)?;
        } else {
            return Ok(false);
        }
        self.dir.sync_all().map(|()| true)
    }
}

/// Creates an empty marker file. Never follows a symlink, which another user of the directory could
/// have planted.
fn create_marker(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Removes a file. Returns false if it did not exist.
fn remove(path: &Path) -> io::Result<bool> {
    // Check first: on a read-only file system, even removing a missing file fails.
    if fs::symlink_metadata(path).is_ok() {
        fs::remove_file(path).map(|()| true)
    } else {
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_ends_after_any_step_is_undone_unless_it_was_accepted() {
        let cases = [None, Some("old"), Some("older and longer")]
            .into_iter()
            .flat_map(|old| [(old, false), (old, true)]);
        for (old, in_place, steps) in
            cases.flat_map(|(old, in_place)| (1..=3).map(move |steps| (old, in_place, steps)))
        {
            let dir = tempfile::tempdir().expect("a directory");
            let locked = LockedFile::lock(dir.path().join("site.conf"), in_place).expect("a lock");
            old.into_iter().for_each(|old| fs::write(&locked.file, old).expect("free space"));
            let all = [
                |locked: &LockedFile| locked.prepare(b"new"),
                LockedFile::swap,
                LockedFile::commit,
            ];
            all[..steps].iter().for_each(|step| step(&locked).expect("free space"));
            assert_eq!(locked.undo().expect("free space"), steps < 3);
            let wanted = if steps == 3 { Some("new") } else { old };
            assert_eq!(fs::read_to_string(&locked.file).ok().as_deref(), wanted, "{steps} steps");
            let left =
                [&locked.new, &locked.old, &locked.none, &locked.reload].map(|path| path.exists());
            assert_eq!(left, [false, false, false, steps == 2], "{steps} steps");
        }
    }
}
