//! Installs a rendered text: replaces the output file, runs the user's check and reload commands,
//! and restores the old file if a step fails.
//!
//! The program that uses the file must eventually reload it, even after a power failure. A hidden
//! file, the *reload marker*, exists for as long as a reload is pending. `locked_file` has the
//! steps on disk.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_cli_base::{CliError, CliResult, ErrorCode, go};

use super::locked_file::LockedFile;
use super::{new_mode, quote, shell};

/// How often to try again to lock a directory that another process has locked.
const LOCK_POLL: Duration = Duration::from_millis(50);

/// How long recovery waits for the directory lock. It is short because the boot waits for recovery.
const RECOVERY_WAIT: Duration = Duration::from_secs(5);

/// The shell commands that run when the file changes.
pub(crate) struct ReloadCommands {
    /// If this contains `{}`, it gets the new file's path, and runs before the file is replaced.
    pub(crate) check: Option<String>,
    pub(crate) reload: Option<String>,
    /// The shortest time between two reloads.
    pub(crate) min_interval: Duration,
    /// How long each command may run.
    pub(crate) time_limit: Duration,
}

/// The output file, with its check and reload commands.
pub(crate) struct OutputFile {
    pub(super) path: PathBuf,
    /// Decides who may read a new file.
    template: Option<PathBuf>,
    pub(super) commands: ReloadCommands,
    in_place: bool,
    /// The earliest time for the next change that `--min-interval` allows.
    pub(super) next_reload_at: Cell<Instant>,
}

impl OutputFile {
    pub(crate) fn new(
        path: PathBuf,
        template: Option<PathBuf>,
        commands: ReloadCommands,
        in_place: bool,
    ) -> OutputFile {
        let path = std::path::absolute(&path).unwrap_or(path);
        OutputFile { path, template, commands, in_place, next_reload_at: Cell::new(Instant::now()) }
    }

    /// The message to print after `install` has succeeded.
    pub(super) fn success_message(&self, is_written: bool, revision: i64) -> String {
        let outcome = if !is_written {
            "is up to date"
        } else if self.commands.reload.is_some() {
            "was written and reloaded"
        } else {
            "was written"
        };

        let revision = if revision > 0 { format!(" (revision {revision})") } else { String::new() };
        format!("{} {outcome}{revision}", self.path.display())
    }

    /// Rolls back an interrupted change.
    pub(super) async fn recover(&self) -> CliResult {
        self.open(RECOVERY_WAIT.min(self.commands.time_limit)).await?;
        Ok(())
    }

    /// Locks the directory, waiting at most `max_wait`, and rolls back any interrupted change.
    async fn open(&self, max_wait: Duration) -> CliResult<LockedFile> {
        let locked = self.lock(max_wait).await.map_err(|error| self.write_error(&error))?;

        let was_interrupted = locked.undo().map_err(|error| self.write_error(&error))?;
        if was_interrupted {
            errln!("rolled back an interrupted change to {}", self.path.display());
        }
        Ok(locked)
    }

    async fn lock(&self, max_wait: Duration) -> io::Result<LockedFile> {
        let started = Instant::now();
        loop {
            let result = LockedFile::lock(self.path.clone(), self.in_place);
            let is_busy = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            if !is_busy || started.elapsed() >= max_wait {
                return result;
            }
            Timer::after(LOCK_POLL).await;
        }
    }

    /// Writes `text`, if given, and ensures that the program has reloaded the file. Returns true if
    /// the content changed.
    ///
    /// Without new text, only a reload that is still pending runs. If a step fails, the old file is
    /// restored, and is reloaded if the program may have read other content.
    pub(super) async fn install(&self, text: Option<&[u8]>) -> CliResult<bool> {
        let locked = self.open(self.commands.time_limit).await?;

        let new_text = text.filter(|text| !locked.has_content(text));
        let Some(text) = new_text else {
            if let Err(reason) = self.finish_reload(&locked).await {
                let path = self.path.display();
                return Err(CliError::other(format!("{path} was not reloaded: {reason}"))
                    .with_code(ErrorCode::CommandFailed));
            }
            return Ok(false);
        };

        let mut needs_reload = locked.has_reload_marker();
        match self.replace(&locked, text, &mut needs_reload).await {
            Ok(()) => Ok(true),
            Err(reason) => Err(self.roll_back(&locked, needs_reload, &reason).await),
        }
    }

    /// Restores the old file after a change has failed for `reason`. Returns the error to report.
    async fn roll_back(
        &self,
        locked: &LockedFile,
        needs_reload: bool,
        reason: &CliError,
    ) -> CliError {
        let path = self.path.display();
        if let Err(error) = restore_old_file(locked, needs_reload) {
            let error = go::reason(&error);
            return CliError::other(format!("{reason}. Cannot restore the old {path}: {error}"));
        }

        let mut message = format!("{path} was left unchanged: {reason}");
        if self.finish_reload(locked).await.is_err() {
            message.push_str(". The reload also failed with the old file");
        }
        CliError::other(message).with_code(reason.code())
    }

    /// Replaces, checks and reloads the file. Sets `needs_reload` just before the reload, from
    /// which point the program may have read the new text.
    ///
    /// `prepare` backs up the old file and stages the text. `swap` creates the reload marker and
    /// puts the text in place. `commit` removes the backup and the marker.
    async fn replace(
        &self,
        locked: &LockedFile,
        text: &[u8],
        needs_reload: &mut bool,
    ) -> CliResult {
        let unwritable = |error: io::Error| self.write_error(&error);
        let new_file_mode = new_mode::choose(self.template.as_deref(), locked.path());
        locked.prepare(text, new_file_mode).map_err(unwritable)?;

        // A check with `{}` is given the path of the new text, so it runs before the swap. Any
        // other check reads the real path, so it runs after the swap.
        match &self.commands.check {
            Some(check) if check.contains("{}") => {
                self.run(&with_path(check, locked.new_text_path())).await?;
                locked.swap().map_err(unwritable)?;
            }
            Some(check) => {
                locked.swap().map_err(unwritable)?;
                self.run(check).await?;
            }
            None => locked.swap().map_err(unwritable)?,
        }

        *needs_reload = true;
        self.reload().await?;
        locked.commit().map_err(unwritable)
    }

    /// Runs the reload command if the reload marker exists.
    async fn finish_reload(&self, locked: &LockedFile) -> CliResult {
        if locked.has_reload_marker() {
            self.reload().await?;
            locked.remove_reload_marker().map_err(|error| self.write_error(&error))?;
        }
        Ok(())
    }

    /// Reloads without waiting for `--min-interval`, because the reload after a rollback is urgent.
    /// Each reload postpones the next change instead.
    async fn reload(&self) -> CliResult {
        let Some(command) = &self.commands.reload else { return Ok(()) };
        let result = self.run(command).await;

        let start = self.next_reload_at.get().max(Instant::now());
        self.next_reload_at.set(start.checked_add(self.commands.min_interval).unwrap_or(start));
        result
    }

    async fn run(&self, command: &str) -> CliResult {
        Ok(shell::run(command, self.commands.time_limit).await?)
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
            .with_code(ErrorCode::of_io(error))
    }
}

/// Undoes a change, and keeps the reload marker only if the program may have read other content.
fn restore_old_file(locked: &LockedFile, needs_reload: bool) -> io::Result<()> {
    locked.undo()?;
    if !needs_reload {
        locked.remove_reload_marker()?;
    }
    Ok(())
}

/// Replaces each `{}`, with or without quotes around it, by the shell-quoted path.
fn with_path(check: &str, path: &Path) -> String {
    check
        .replace("'{}'", "{}")
        .replace("\"{}\"", "{}")
        .replace("{}", &quote::shell(&path.to_string_lossy()))
}
