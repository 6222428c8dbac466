//! Reads and writes one file, link or directory of a board part.
//!
//! A user who owns a directory can replace anything below it with a link. That user is the path's
//! *keeper*. Root accesses such a path with the keeper's permissions, and only for the keeper's own
//! files.

use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown, lchown,
    symlink,
};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use solder_base::system::{Owner, if_exists, sync_directory};
use solder_cli_base::systemd::settings::Accounts;

/// A board part is held in memory.
const FILE_BYTES_MAX: u64 = 16 << 20;

const ROOT: &str = "root";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) path: PathBuf,
    /// Names, because another SD card may have other IDs.
    pub(super) user: String,
    group: String,
    mode: u32,
    pub(super) kind: EntryKind,
    #[serde(skip)]
    pub(super) content: Vec<u8>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum EntryKind {
    Directory,
    Link { target: PathBuf },
    File { size_bytes: usize },
}

impl Entry {
    /// Does not follow a link at `path`. `service` is the user of the server.
    pub(super) fn read(path: &Path, service: Owner) -> io::Result<Entry> {
        let metadata = fs::symlink_metadata(path)?;
        // A directory keeps its sticky and set-group-ID bits. No program gets extra rights.
        let mode_mask = if metadata.is_dir() { 0o3777 } else { 0o777 };
        let mut entry = Entry {
            path: path.to_owned(),
            user: Accounts::Users.name(metadata.uid()),
            group: Accounts::Groups.name(metadata.gid()),
            mode: metadata.mode() & mode_mask,
            kind: EntryKind::Directory,
            content: Vec::new(),
        };

        let keeper = keeper(path, metadata.uid(), service)?;
        if metadata.is_symlink() {
            entry.kind = EntryKind::Link { target: fs::read_link(path)? };
        } else if !metadata.is_dir() {
            entry.set_content(keeper.run(|| read_regular_file(path))??);
        }
        Ok(entry)
    }

    pub(super) fn set_content(&mut self, content: Vec<u8>) {
        self.kind = EntryKind::File { size_bytes: content.len() };
        self.content = content;
    }

    pub(super) fn with_content(mut self, content: Vec<u8>) -> Entry {
        self.set_content(content);
        self
    }

    /// Whether only the owner and the group have access.
    pub(super) fn is_private(&self) -> bool {
        self.mode & 0o007 == 0
    }

    pub(super) fn owned_by_root(self) -> Entry {
        Entry { user: ROOT.to_owned(), ..self }
    }

    pub(super) fn give_to(&mut self, owner: Owner) {
        self.user = Accounts::Users.name(owner.uid);
        self.group = Accounts::Groups.name(owner.gid);
    }

    /// Returns `None` if this board lacks the user. The file must not become root's instead.
    pub(super) fn owner(&self) -> Option<Owner> {
        let gid = Accounts::Groups.id(&self.group).unwrap_or(Owner::ROOT.gid);
        Some(Owner { uid: Accounts::Users.id(&self.user)?, gid })
    }

    pub(super) fn missing_group(&self) -> Option<&str> {
        Accounts::Groups.id(&self.group).is_none().then_some(&self.group)
    }

    /// Creates or replaces the entry atomically and durably.
    pub(super) fn write(&self, service: Owner) -> io::Result<()> {
        let owner = self.owner().ok_or(io::ErrorKind::InvalidInput)?;
        let keeper = keeper(&self.path, owner.uid, service)?;

        // The server ignores a config file with such a name.
        let name = self.path.file_name().unwrap_or_default();
        let temporary = self.path.with_file_name(format!(".{}.restoring", name.display()));

        Owner { gid: owner.gid, ..keeper }.run(|| {
            if_exists(remove(&temporary))?;
            self.create(&temporary, owner)
                .and_then(|()| fs::rename(&temporary, &self.path))
                .inspect_err(|_| drop(remove(&temporary)))?;
            sync_parent(&self.path)
        })?
    }

    fn create(&self, path: &Path, owner: Owner) -> io::Result<()> {
        let file = match &self.kind {
            EntryKind::Link { target } => {
                symlink(target, path)?;
                return lchown(path, Some(owner.uid), Some(owner.gid));
            }
            EntryKind::Directory => {
                DirBuilder::new().mode(0o700).create(path)?;
                File::open(path)?
            }
            EntryKind::File { .. } => {
                let mut file =
                    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
                file.write_all(&self.content)?;
                file
            }
        };

        self.set_access(&file, owner)
    }

    /// Gives an existing directory this entry's owner and mode.
    pub(super) fn update_directory(&self, service: Owner) -> io::Result<()> {
        let owner = self.owner().ok_or(io::ErrorKind::InvalidInput)?;
        let keeper = keeper(&self.path, owner.uid, service)?;

        Owner { gid: owner.gid, ..keeper }.run(|| {
            let flags = libc::O_DIRECTORY | libc::O_NOFOLLOW;
            let dir = OpenOptions::new().read(true).custom_flags(flags).open(&self.path)?;
            self.set_access(&dir, owner)
        })?
    }

    fn set_access(&self, file: &File, owner: Owner) -> io::Result<()> {
        fchown(file, Some(owner.uid), Some(owner.gid))?;
        file.set_permissions(Permissions::from_mode(self.mode))?;
        file.sync_all()
    }

    pub(super) fn remove(&self, service: Owner) -> io::Result<()> {
        let Some(metadata) = if_exists(fs::symlink_metadata(&self.path))? else { return Ok(()) };
        let keeper = keeper(&self.path, metadata.uid(), service)?;
        keeper.run(|| remove(&self.path).and_then(|()| sync_parent(&self.path)))?
    }
}

/// Never waits for a pipe, and never opens a device.
pub(super) fn read_regular_file(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    if metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("larger than {} MiB", FILE_BYTES_MAX >> 20)));
    }

    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    let mut content = Vec::with_capacity(metadata.len() as usize);
    file.take(FILE_BYTES_MAX).read_to_end(&mut content)?;
    Ok(content)
}

/// Whether this is root, or the user who runs this command.
pub(super) fn is_administrator(uid: u32) -> bool {
    uid == Owner::ROOT.uid || uid == geteuid().as_raw()
}

pub(super) fn is_writable_by(service: Owner, file: &Metadata) -> bool {
    let is_group_writable = file.gid() == service.gid && file.mode() & 0o020 != 0;
    let is_services = file.uid() == service.uid || is_group_writable;
    file.mode() & 0o002 != 0 || (is_services && !is_administrator(service.uid))
}

/// Returns the keeper of a file that belongs to `uid`. It is root if no other user is involved.
fn keeper(path: &Path, uid: u32, service: Owner) -> io::Result<Owner> {
    const STICKY: u32 = 0o1000;

    let parent = path.parent().unwrap_or(path);
    let real_parent = parent.canonicalize()?;

    let mut keeper = Owner::ROOT;
    for dir in parent.ancestors().chain(real_parent.ancestors()) {
        let metadata = fs::metadata(dir)?;
        let is_safe = if is_administrator(metadata.uid()) {
            metadata.mode() & STICKY != 0 || !is_writable_by(service, &metadata)
        } else {
            keeper = Owner { uid: metadata.uid(), gid: metadata.gid() };
            keeper.uid == uid
        };
        if !is_safe {
            return Err(io::Error::other(format!(
                "a user other than the file's owner can change {}",
                dir.display()
            )));
        }
    }
    Ok(keeper)
}

fn remove(path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    sync_directory(path.parent().unwrap_or(path))
}
