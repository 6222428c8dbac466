//! Changes the service's config files durably, and undoes the changes if a later step fails.
//!
//! Callers validate an edit in memory first, with `Sources::set_content`.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use solder_base::system::{create_private, if_exists, rename_durably, sync_directory};

use super::Unit;

/// Only the owner and the service can read the file, because it may contain secrets.
const PRIVATE_MODE: u32 = 0o640;

#[derive(Debug, thiserror::Error)]
pub enum EditError {
    #[error("only root can change {path}. Run `sudo solder {command}`")]
    NeedsRoot { path: PathBuf, command: &'static str },
    #[error(
        "cannot find the service's group, which needs to read the config file. Run `sudo \
         systemctl start solder` once, then try again"
    )]
    NoGroup,
    #[error("cannot write {path}: {source}")]
    Write { path: PathBuf, source: io::Error },
}

/// Fails if this user may not replace or create `path`. `command` is the one to repeat with sudo.
pub fn require_permission(path: &Path, command: &'static str) -> Result<(), EditError> {
    let path = follow_links(path);
    let nearest_directory = path.ancestors().skip(1).find(|directory| directory.exists());

    // Other obstacles, such as a read-only file system, are reported by the write.
    match nearest_directory.map(|directory| access(directory, Access::WRITE_OK)) {
        Some(Err(Errno::ACCESS)) => Err(EditError::NeedsRoot { path, command }),
        _ => Ok(()),
    }
}

/// A change that was made to one file.
pub struct FileEdit {
    path: PathBuf,
    group: u32,
    mode: u32,
    /// `None`: there was no file.
    original: Option<Vec<u8>>,
}

impl FileEdit {
    /// Writes the file, or deletes it if `content` is `None`. A symlink stands for its target.
    pub fn apply(unit: &Unit, path: &Path, content: Option<&[u8]>) -> Result<FileEdit, EditError> {
        let path = follow_links(path);
        let group = unit.group().ok_or(EditError::NoGroup)?;
        let original = if_exists(fs::read(&path))
            .map_err(|source| EditError::Write { path: path.clone(), source })?;

        let edit = FileEdit { path, group, mode: PRIVATE_MODE, original };
        edit.set_content(content)?;
        Ok(edit)
    }

    /// Like `apply`, for a change that adds no secret. The file keeps its group and its mode.
    pub fn rewrite(path: &Path, content: &[u8]) -> Result<FileEdit, EditError> {
        let path = follow_links(path);
        let failed = |source| EditError::Write { path: path.clone(), source };
        let metadata = fs::metadata(&path).map_err(failed)?;
        let original = Some(fs::read(&path).map_err(failed)?);

        let edit = FileEdit { path, group: metadata.gid(), mode: metadata.mode(), original };
        edit.set_content(Some(content))?;
        Ok(edit)
    }

    pub fn undo(&self) -> Result<(), EditError> {
        self.set_content(self.original.as_deref())
    }

    fn set_content(&self, content: Option<&[u8]>) -> Result<(), EditError> {
        let result = match content {
            Some(content) => self.replace(content),
            None => fs::remove_file(&self.path).and_then(|()| sync_directory(self.directory())),
        };
        result.map_err(|source| EditError::Write { path: self.path.clone(), source })
    }

    fn replace(&self, content: &[u8]) -> io::Result<()> {
        fs::create_dir_all(self.directory())?;

        // The server ignores a file with this name, so it never reads a partial drop-in.
        let name = self.path.file_name().unwrap_or_default();
        let temporary = self.path.with_file_name(format!(".{}.new", name.display()));

        let result =
            self.write(&temporary, content).and_then(|()| rename_durably(&temporary, &self.path));
        if result.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        result
    }

    fn write(&self, temporary: &Path, content: &[u8]) -> io::Result<()> {
        let owner = fs::metadata(&self.path).ok().map(|file| file.uid());

        let mut file = create_private(temporary)?;
        fchown(&file, owner, Some(self.group))?;
        file.set_permissions(Permissions::from_mode(self.mode))?;
        file.write_all(content)?;
        file.sync_all()
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("/"))
    }
}

fn follow_links(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
