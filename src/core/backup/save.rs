//! Writes the file of a backup.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use solder_base::system::{if_exists, rename_durably, with_suffix};
use solder_cli_base::{CliError, CliResult, ErrorCode, go};

use crate::board_part::BoardPart;
use crate::file::Backup;

/// Describes standard output in errors.
pub const STDOUT: &str = "standard output";

/// The file gets its name only when it is complete, synced and verified.
pub fn write_full_backup(
    file: &Path,
    part: &BoardPart,
    write_store: impl FnOnce(&File) -> CliResult,
) -> CliResult<Backup> {
    check_replaceable(file)?;
    let unwritable = |error| write_error(file, &error);
    let partial = with_suffix(file, ".part");
    let output = create_partial(&partial).map_err(unwritable)?;

    let write = || -> CliResult<Backup> {
        check_private(&output).map_err(unwritable)?;
        part.write(&mut &output).map_err(unwritable)?;
        write_store(&output)?;
        output.sync_all().map_err(unwritable)?;

        let skip_hash_check = false;
        let instance_prefix = None;
        let backup = Backup::verify(&partial, skip_hash_check, instance_prefix)?;
        rename_durably(&partial, file).map_err(unwritable)?;
        Ok(backup)
    };
    write().inspect_err(|_| drop(fs::remove_file(&partial)))
}

/// Always creates a new file, because an existing file may be a link or belong to another user.
fn create_partial(path: &Path) -> io::Result<File> {
    let lock = |file: &File| match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("another backup is writing this file"))
        }
        // Some network file systems have no locks.
        _ => Ok(()),
    };

    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    if let Ok(existing) = OpenOptions::new().read(true).custom_flags(flags).open(path) {
        lock(&existing)?;
    }
    if_exists(fs::remove_file(path))?;

    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    lock(&file)?;
    Ok(file)
}

/// FAT and SMB ignore the mode of a new file.
fn check_private(file: &File) -> io::Result<()> {
    if file.metadata()?.mode() & 0o077 == 0 {
        return Ok(());
    }
    Err(io::Error::other(
        "other users could read the backup on this disk. Mount it with umask=077, or with \
         file_mode=0600 for SMB",
    ))
}

/// A snapshot gets its name by a rename, which must not replace a directory, a device or a pipe.
pub fn check_replaceable(file: &Path) -> CliResult {
    let path = file.display();
    match fs::metadata(file) {
        Ok(metadata) if metadata.is_dir() => Err(CliError::usage(format!(
            "{path} is a directory. Pass a file name, such as {}",
            file.join("solder.snapshot").display()
        ))),
        Ok(metadata) if !metadata.is_file() => Err(CliError::usage(format!(
            "{path} is not a regular file. Pass - instead, and redirect the output"
        ))),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns standard output, for a snapshot. `Stdout` would buffer by lines, and cannot be synced.
pub fn open_stdout() -> CliResult<File> {
    if io::stdout().is_terminal() {
        return Err(CliError::usage(
            "a snapshot is binary data, and standard output is a terminal. Redirect the output, or \
             pass a file name",
        ));
    }
    let output = io::stdout().as_fd().try_clone_to_owned();
    output.map(File::from).map_err(|error| write_error(Path::new(STDOUT), &error))
}

/// A file system may report a full disk only at the sync. A pipe cannot be synced.
pub fn sync_stdout(output: &File) -> CliResult {
    let sync = || if output.metadata()?.is_file() { output.sync_all() } else { Ok(()) };
    sync().map_err(|error| write_error(Path::new(STDOUT), &error))
}

/// Like `write_full_backup`, to standard output. A reader cannot mistake a part for the whole,
/// because a backup ends with a checksum.
pub fn stream_full_backup(
    part: &BoardPart,
    write_store: impl FnOnce(&File) -> CliResult,
) -> CliResult {
    let output = open_stdout()?;
    let write_part = || {
        // The shell has created the file, with the user's umask.
        if output.metadata()?.is_file() {
            let _ = output.set_permissions(Permissions::from_mode(0o600));
            check_private(&output)?;
        }
        part.write(&mut &output)
    };
    write_part().map_err(|error| write_error(Path::new(STDOUT), &error))?;
    write_store(&output)?;
    sync_stdout(&output)
}

pub fn write_error(path: &Path, error: &io::Error) -> CliError {
    CliError::other(format!("cannot write {}: {}", path.display(), go::reason(error)))
        .with_code(ErrorCode::of_io(error))
}
