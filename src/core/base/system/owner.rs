//! Lets a command that runs as root work safely in the directory of the service's user.
//!
//! That user can replace any file there with a link to `/etc/shadow`, at any moment. So root takes
//! on the user's identity while it works there, and the kernel refuses whatever the user could not
//! do. This also covers the files that LMDB opens. New files belong to the user, and links to the
//! user's own files keep working, such as a `wal` on another disk.
//!
//! Two cases differ:
//!
//! - The user cannot reach the directory, as with a copy in `/root`. Root then keeps its right to
//!   read, and first checks that no link leads to another user's file.
//! - The store belongs to root, so its server runs as root and already trusts the directory.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags, statat};
use rustix::process::{Gid, Uid, getegid, geteuid, getgroups, getuid};
use rustix::thread::{
    CapabilitySet, capabilities, set_capabilities, set_thread_groups, set_thread_res_gid,
    set_thread_res_uid,
};

use super::if_exists;

/// Solder's deepest files are those of an unfinished swap, such as `replace.partial/data/db/LOCK`.
/// The limit also ends a cycle of links.
const DEPTH_MAX: usize = 4;

/// The user and group that own a data directory.
#[derive(Clone, Copy)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

impl Owner {
    pub const ROOT: Owner = Owner { uid: 0, gid: 0 };

    pub fn of(path: &Path) -> io::Result<Owner> {
        let metadata = fs::metadata(path)?;
        Ok(Owner { uid: metadata.uid(), gid: metadata.gid() })
    }

    /// Runs `work` without root's permissions, so that this user's links lead nowhere else.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> io::Result<T> {
        let _user = act_as_user(self.uid, self.gid, &[])?;
        Ok(work())
    }
}

/// Until this is dropped, the thread has the identity of a directory's owner. Threads and programs
/// that it starts inherit that identity, so do not hold the guard across an `await`.
#[derive(Default)]
#[must_use = "the thread is root again as soon as the guard is dropped"]
pub struct OwnerGuard {
    /// `None`: the identity has not changed.
    previous: Option<ThreadIdentity>,
    _not_send: PhantomData<*const ()>,
}

impl Drop for OwnerGuard {
    fn drop(&mut self) {
        // Part of the identity cannot be restored only if it could not be changed either.
        if let Some(previous) = &self.previous
            && let Err(error) = previous.assume()
        {
            log::debug!("cannot restore the thread's user and groups: {error}");
        }
    }
}

/// Makes root act as the owner of `dir`, or of its nearest parent if `dir` does not exist. Does
/// nothing for other users. Guards can be nested, but an inner guard never changes the user.
pub fn act_as_owner(dir: &Path) -> io::Result<OwnerGuard> {
    if !getuid().is_root() {
        return Ok(OwnerGuard::default());
    }
    let ancestors = existing_ancestors(dir)?;
    let Some((_, owner)) = ancestors.last().filter(|_| !has_store_of_root(dir)) else {
        return Ok(OwnerGuard::default());
    };

    let user = owner.uid();
    let guard = act_as_user(user, owner.gid(), &[])?;
    if guard.previous.is_none() {
        return Ok(guard);
    }

    // Test the user's topmost directory, because the user can make those below it unreachable.
    let topmost = ancestors.iter().find(|(_, metadata)| metadata.uid() == user);
    if topmost.is_some_and(|(path, _)| fs::metadata(path).is_err()) {
        keep_read_access()?;
        reject_foreign_links(dir, user, DEPTH_MAX)?;
    }
    Ok(guard)
}

/// Like [`act_as_owner`], but the thread can still read root's files, such as a backup to restore.
/// To read the files that were already in `dir`, it needs an inner guard from `act_as_owner`.
pub fn write_as_owner(dir: &Path) -> io::Result<OwnerGuard> {
    let is_root = geteuid().is_root();
    let guard = act_as_owner(dir)?;
    if is_root && guard.previous.is_some() {
        keep_read_access()?;
    }
    Ok(guard)
}

/// Like [`act_as_owner`], for a caller that knows the user. It makes no exceptions.
pub fn act_as_user(uid: u32, gid: u32, groups: &[u32]) -> io::Result<OwnerGuard> {
    let acts_as_other_user = ![0, uid].contains(&geteuid().as_raw());
    if uid == 0 || !getuid().is_root() || acts_as_other_user {
        return Ok(OwnerGuard::default());
    }

    let guard = OwnerGuard { previous: Some(ThreadIdentity::current()?), _not_send: PhantomData };
    let user = ThreadIdentity {
        uid: Uid::from_raw(uid),
        gid: Gid::from_raw(gid),
        groups: groups.iter().copied().map(Gid::from_raw).collect(),
        capabilities: CapabilitySet::empty(),
    };
    user.assume()
        .map_err(|error| io::Error::other(format!("cannot act as user {uid}: {error}")))?;
    Ok(guard)
}

/// What the kernel checks when a thread uses a file. The real user remains root, so the thread can
/// change back, and the owner cannot trace or signal it.
struct ThreadIdentity {
    uid: Uid,
    gid: Gid,
    groups: Vec<Gid>,
    capabilities: CapabilitySet,
}

impl ThreadIdentity {
    fn current() -> io::Result<ThreadIdentity> {
        Ok(ThreadIdentity {
            uid: geteuid(),
            gid: getegid(),
            groups: getgroups()?,
            capabilities: capabilities(None)?.effective,
        })
    }

    fn assume(&self) -> io::Result<()> {
        // Only root may change its groups.
        set_thread_res_uid(None, Uid::ROOT, None)?;
        set_thread_groups(&self.groups)?;
        set_thread_res_gid(None, self.gid, None)?;
        set_thread_res_uid(None, self.uid, None)?;

        let mut sets = capabilities(None)?;
        sets.effective = self.capabilities;
        Ok(set_capabilities(None, sets)?)
    }
}

/// Fails if `path` leads through a user's link to another user's file. Root's links are trusted.
pub fn check_links(path: &Path) -> io::Result<()> {
    existing_ancestors(path)?;
    Ok(())
}

/// Lists the directories from `/` down to `dir`, as far as they exist.
fn existing_ancestors(dir: &Path) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let mut ancestors = Vec::new();
    let mut path = PathBuf::new();
    for component in std::path::absolute(dir)?.components() {
        path.push(component);
        let Ok(entry) = fs::symlink_metadata(&path) else { break };
        let creator = entry.uid();
        let target = if entry.is_symlink() { fs::metadata(&path)? } else { entry };

        // Otherwise a user's link would choose whom root acts as.
        if creator != 0 && creator != target.uid() {
            return Err(foreign_link_error(&path));
        }
        ancestors.push((path.clone(), target));
    }
    Ok(ancestors)
}

/// The owner of `dir` can rename `lost+found` to `db`, but cannot put a database into it.
fn has_store_of_root(dir: &Path) -> bool {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let Ok(db) = rustix::fs::open(dir.join("db"), flags, Mode::empty()).map(File::from) else {
        return false;
    };

    db.metadata().is_ok_and(|db| db.uid() == 0)
        && statat(&db, "data.mdb", AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|file| file.st_uid == 0)
}

fn keep_read_access() -> io::Result<()> {
    let mut sets = capabilities(None)?;
    sets.effective = sets.permitted & CapabilitySet::DAC_READ_SEARCH;
    if sets.effective.is_empty() {
        // In most containers, root has only the capability that covers writing too.
        sets.effective = sets.permitted & CapabilitySet::DAC_OVERRIDE;
    }
    Ok(set_capabilities(None, sets)?)
}

/// Fails if a symbolic or hard link in the tree at `path` leads to anything but a file of `user`.
fn reject_foreign_links(path: &Path, user: u32, depth: usize) -> io::Result<()> {
    let Some(entry) = if_exists(fs::symlink_metadata(path))? else { return Ok(()) };
    let is_link = entry.is_symlink() || (entry.is_file() && entry.nlink() > 1);
    if is_link && !fs::metadata(path).is_ok_and(|target| target.uid() == user) {
        return Err(foreign_link_error(path));
    }

    if depth > 0 && path.is_dir() {
        for child in fs::read_dir(path)? {
            reject_foreign_links(&child?.path(), user, depth - 1)?;
        }
    }
    Ok(())
}

/// The error for a link that root must not follow.
pub fn foreign_link_error(path: &Path) -> io::Error {
    let message = format!(
        "{} leads through a link to another user's file. Remove the link, then try again",
        path.display()
    );
    io::Error::new(ErrorKind::InvalidData, message)
}
