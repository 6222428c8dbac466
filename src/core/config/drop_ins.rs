//! Finds and reads *drop-ins*: the config files in `conf.d`, beside the main file.
//!
//! ```text
//!   /etc/solder/solder.toml          the main file
//!   /etc/solder/conf.d/lamp.toml     a drop-in
//!   /etc/solder/conf.d/lamp.toml~    ignored, like directories and names that start with a dot
//! ```
//!
//! Anything that cannot be read is an error. Skipping it would silently remove devices, along with
//! their safety settings.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use solder_base::system::if_exists;

use crate::error::ConfigError;
use crate::sources::ConfigFile;

pub(crate) const MAIN_FILE: &str = "solder.toml";
const DIRECTORY: &str = "conf.d";

/// Returns the directory of a main file's drop-ins. Only `solder.toml` has one, so that a second
/// server with `/etc/solder/other.toml` does not drive the same outputs.
pub(crate) fn directory_of(main_file: &Path) -> Option<PathBuf> {
    main_file.ends_with(MAIN_FILE).then(|| main_file.with_file_name(DIRECTORY))
}

/// Returns the main file that `path` belongs to, or `None` if `path` is not a drop-in.
pub(crate) fn main_file_of(path: &Path) -> Option<PathBuf> {
    let directory = path.parent()?;
    let is_drop_in = directory.ends_with(DIRECTORY) && has_drop_in_name(path);
    is_drop_in.then(|| directory.with_file_name(MAIN_FILE))
}

/// Reads the drop-ins of a main file, in the byte order of their names.
pub(crate) fn read(main_file: &Path) -> Result<Vec<ConfigFile>, ConfigError> {
    let Some(directory) = directory_of(main_file) else { return Ok(Vec::new()) };

    let paths = list(&directory).map_err(ConfigError::reading(&directory))?;
    if !paths.is_empty() {
        check_owner(&directory, main_file)?;
    }

    let mut files = Vec::new();
    for path in paths {
        // Paths are serialized as JSON strings.
        if path.file_name().is_some_and(|name| name.to_str().is_none()) {
            return Err(ConfigError::FileNameNotUtf8 { path });
        }
        reject_special_file(&path)?;
        files.push(ConfigFile::read(path)?);
    }
    Ok(files)
}

/// Rejects a pipe or a device, which may block, and has different content each time it is read.
pub(crate) fn reject_special_file(path: &Path) -> Result<(), ConfigError> {
    if path.exists() && !path.is_file() {
        return Err(ConfigError::NotRegularFile { path: path.to_owned() });
    }
    Ok(())
}

fn list(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    // This does not follow links, so a dangling link fails below.
    if if_exists(fs::symlink_metadata(directory))?.is_none() {
        return Ok(Vec::new());
    }

    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if has_drop_in_name(&path) && !path.is_dir() {
            paths.push(path);
        }
    }

    paths.sort();
    Ok(paths)
}

fn has_drop_in_name(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    name.ends_with(b".toml") && !name.starts_with(b".")
}

/// Drop-ins can run programs, and anyone can create `conf.d` in a directory such as `/tmp`. So its
/// owner must be a user who could also change the main file. The result does not depend on who
/// reads the files, because root and the server must agree on it.
fn check_owner(directory: &Path, main_file: &Path) -> Result<(), ConfigError> {
    let owner = fs::symlink_metadata(directory).map_err(ConfigError::reading(directory))?.uid();
    let owns = |path: &Path| fs::metadata(path).is_ok_and(|file| file.uid() == owner);

    if owner == 0 || owns(main_file) || main_file.parent().is_some_and(owns) {
        return Ok(());
    }
    Err(ConfigError::UntrustedDirectory { path: directory.to_owned(), owner })
}
