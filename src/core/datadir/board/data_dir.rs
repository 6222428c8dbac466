//! The data directory: its layout, its lock, and the member's identity in `member.toml`.
//!
//! ```text
//!   data-dir/        0700
//!     LOCK           held (flock) by the serving process; has its pid, for error messages
//!     member.toml    format, ids, name, incarnation, recent starts; written before any data
//!     wal/  db/      see `wal`, `store`, `start_markers` and `boot_marker`
//!     devices.toml   commands for local devices that the cluster does not have yet: see `devices`
//!     devices.live   the outputs' state since this boot: see `devices`
//!     services.toml  and past/: what the board keeps in any cluster: see `record`
//!     console        a local client's one-time proof that it can write here: see `access`
//!     tls/           this board's keys and certificates, if boards join by URL: see `solder_peer`
//!     solder.old-*/  earlier data, unless it has moved next to the directory: see `swap`
//! ```
//!
//! The *incarnation* is the directory's random ID. A *swap* replaces the data file by file, as a
//! restore does.
//!
//! A crash during creation leaves `LOCK`, and possibly `member.toml.new` or a complete
//! `member.toml`. The next start continues from there. `clear` first renames `member.toml` to
//! `member.toml.old`, so that after a crash the next start can delete what is left.
//!
//! `tls/` may exist before the board is a member, because the board needs its key to join. A
//! directory that has other files but neither `member.toml` nor a store is not Solder's, and is not
//! touched.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use solder_base::system::local_server::ServerProcess;
use solder_base::system::{if_exists, sync_directory};
use solder_base::types::{ClusterId, NodeId, StartHistory};
use solder_mvcc::store::FileLock;
use solder_peer::read_uncached;
use solder_wal::WalDirectory;

use super::checksum_line::Integrity;
use super::identity::{Identity, IdentityDamage, decode_format};
use super::open_error::{OpenError, UnusableStore};
use super::record::{self, CheckedFile, RememberedFile, Scope};
use super::{start_markers, swap};

pub(super) const LOCK: &str = "LOCK";
pub const MEMBER: &str = "member.toml";
/// The temporary file that `write_atomic` renames to `member.toml`.
const MEMBER_NEW: &str = "member.toml.new";
const MEMBER_OLD: &str = "member.toml.old";
const TLS: &str = "tls";
/// The folder in which etcd, too, keeps the certificate of `--auto-tls`.
const FIXTURES: &str = "fixtures";
pub(super) const WAL: &str = "wal";
const DB: &str = "db";
/// These files belong to the member, although another layer writes them.
const DEVICES: [&str; 2] = ["devices.toml", "devices.toml.new"];
/// Other layers write these too. They belong to the board, and stay when the member is cleared.
const BOARD_FILES: [&str; 5] =
    [record::SERVICES_FILE, "services.toml.new", "devices.live", record::DIR, "console"];
pub(super) const LOST_AND_FOUND: &str = "lost+found";

/// A data directory that is locked until this is dropped.
pub struct DataDir {
    path: PathBuf,
    identity_file: Arc<RememberedFile>,
    _lock: FileLock,
}

/// Creates the directory if it does not exist, and locks it. Creates no lock file in a directory
/// that is not Solder's. Also completes or reverts an interrupted swap, and finishes an interrupted
/// `clear`. Fails if a restore was interrupted before its data was complete.
pub fn lock_data_dir(path: &Path) -> Result<DataDir, OpenError> {
    create_data_dir(path)?;
    swap::settle_interrupted(path)?;

    if path.join(swap::UNFINISHED_RESTORE).exists() && !has_data(path) {
        return Err(OpenError::no_store(path, UnusableStore::InterruptedRestore));
    }

    check_not_foreign(path)?;
    let dir = DataDir::new(path, lock(path)?);
    if path.join(MEMBER_OLD).exists() && !has_data(path) {
        dir.clear()?;
    }
    Ok(dir)
}

/// Fails if an existing directory is not Solder's. Unexpected files are acceptable only if a member
/// owns the directory, or if `clear` was interrupted.
pub fn check_not_foreign(path: &Path) -> Result<(), OpenError> {
    match foreign_file(path)? {
        Some(file) if !has_data(path) && !has_store(path) && !path.join(MEMBER_OLD).exists() => {
            Err(OpenError::ForeignDirectory { path: path.to_owned(), file })
        }
        _ => Ok(()),
    }
}

impl DataDir {
    /// Locks a directory in which a server has run before. This works on a read-only disk.
    pub fn lock_existing(path: &Path) -> Result<DataDir, OpenError> {
        // The files of an unfinished swap do not belong together.
        swap::settle_interrupted(path)?;

        let lock = match lock(path) {
            Err(OpenError::Io { .. }) => {
                let file = File::open(path.join(LOCK))
                    .map_err(|error| OpenError::io(path, "cannot be read", error))?;
                lock_file(path, file)?
            }
            result => result?,
        };
        Ok(DataDir::new(path, lock))
    }

    fn new(path: &Path, lock: FileLock) -> DataDir {
        let identity_file = Arc::new(RememberedFile::new(CheckedFile::at(path.join(MEMBER))));
        DataDir { path: path.to_owned(), identity_file, _lock: lock }
    }

    /// Removes the member with all its files except the lock, so that the board can join a cluster.
    /// If power fails part-way, the next start finishes it.
    pub fn clear(&self) -> Result<(), OpenError> {
        self.remove_member_files()
            .map_err(|error| OpenError::io(&self.path, "cannot be cleared", error))
    }

    fn remove_member_files(&self) -> io::Result<()> {
        // While the marker exists, a start continues the removal.
        let marker = self.path.join(MEMBER_OLD);
        if has_data(&self.path) {
            fs::rename(self.path.join(MEMBER), &marker)?;
            sync_directory(&self.path)?;
        }

        if swap::has_external_wal(&self.path) {
            WalDirectory::remove_files(&self.wal())?;
        } else {
            if_exists(fs::remove_dir_all(self.wal()))?;
        }
        for folder in [TLS, DB] {
            if_exists(fs::remove_dir_all(self.path.join(folder)))?;
        }
        for path in record::list(&self.path)? {
            if record::scope(&path) == Scope::Member {
                CheckedFile::at(self.path.join(path)).remove()?;
            }
        }
        for file in DEVICES {
            if_exists(fs::remove_file(self.path.join(file)))?;
        }
        sync_directory(&self.path)?;

        fs::remove_file(&marker)?;
        sync_directory(&self.path)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn db(&self) -> PathBuf {
        self.path.join(DB)
    }

    /// The folder of this board's keys, if it has any.
    pub fn tls_dir(&self) -> PathBuf {
        tls_dir(&self.path)
    }

    pub fn wal(&self) -> PathBuf {
        self.path.join(WAL)
    }

    pub fn identity_file(&self) -> Arc<RememberedFile> {
        self.identity_file.clone()
    }

    /// Reads the identity from `member.toml`. In an empty directory, writes and returns the result
    /// of `create`.
    pub fn ensure_identity(
        &self,
        create: impl FnOnce() -> Identity,
    ) -> Result<Identity, OpenError> {
        let Some((identity, _)) = inspect_identity(&self.path)? else {
            if let Some(file) = foreign_file(&self.path)? {
                return Err(OpenError::ForeignDirectory { path: self.path.clone(), file });
            }
            return self.save_identity(create());
        };

        self.add_missing_incarnation(identity)
    }

    /// Writes this identity to `member.toml`.
    pub fn save_identity(&self, identity: Identity) -> Result<Identity, OpenError> {
        self.write(&identity)
            .map_err(|error| OpenError::io(&self.path.join(MEMBER), "cannot be written", error))?;
        Ok(identity)
    }

    /// Records another process start of this member. Peers remember the latest start, and so notice
    /// if this disk is later replaced by an older copy. The start must therefore be durable before
    /// they learn of it: in `member.toml`, or else as a marker (see `start_markers`).
    pub fn record_start(&self, mut identity: Identity) -> Identity {
        match start_markers::complete(&self.db(), &identity.starts) {
            Ok(starts) => identity.starts = starts,
            Err(error) => log::warn!("cannot list {}: {error}", self.db().display()),
        }
        identity.starts.record_start(random_id());
        identity.needs_migration = false;

        let mut needed_markers = Vec::new();
        if let Err(error) = self.write(&identity) {
            log::warn!("cannot write {} yet: {error}", self.path.join(MEMBER).display());
            needed_markers.extend(identity.starts.iter());
            self.mark_start(&mut identity.starts);
        }

        if let Err(error) = start_markers::retain(&self.db(), &needed_markers) {
            log::debug!("cannot remove the markers of earlier starts: {error}");
        }
        identity
    }

    fn mark_start(&self, starts: &mut StartHistory) {
        if let Err(error) = start_markers::create(&self.db(), starts.last()) {
            log::warn!(
                "cannot record this start in {}: {error}. If this SD card is replaced by an older \
                 copy, the other members may not detect the rollback",
                self.db().display()
            );
            starts.set_unrecorded();
        }
    }

    /// Resets the list of starts after the leader has repaired a disk that was replaced by an older
    /// copy (see `record_start`). If the member restarts before the write has succeeded, peers that
    /// were offline may detect the same rollback again, and the leader repeats the repair.
    pub fn reset_starts(&self, identity: &mut Identity) {
        identity.starts.reset();
        if let Err(error) = self.write(identity) {
            log::warn!("{} cannot be written: {error}", self.path.join(MEMBER).display());
        }
    }

    pub(crate) fn write(&self, identity: &Identity) -> io::Result<()> {
        let text = identity.encode().map_err(io::Error::other)?;
        self.identity_file.write(&text)
    }
}

/// The folder of a board's keys, if it has any.
pub fn tls_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(TLS)
}

/// The folders whose files must survive a power cut. Each may be a link or a mount point.
pub fn durable_dirs(data_dir: &Path) -> [PathBuf; 4] {
    [WAL, DB, record::DIR, TLS].map(|name| data_dir.join(name))
}

/// The folder of the certificate and key that `--auto-tls` generates.
pub fn auto_tls_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(FIXTURES).join("client")
}

/// The cluster that a data directory belongs to. Works while its member runs.
pub fn cluster(data_dir: &Path) -> Result<ClusterId, OpenError> {
    read_identity(data_dir).map(|identity| identity.cluster)
}

pub(crate) fn read_identity(data_dir: &Path) -> Result<Identity, OpenError> {
    let path = data_dir.join(MEMBER);
    let bytes = fs::read(&path).map_err(|error| OpenError::io(&path, "cannot be read", error))?;
    Identity::decode(&path, &bytes).map(|(identity, _)| identity)
}

/// Reads `member.toml` from the disk. Returns `None` if the directory has no member.
pub fn inspect_identity(data_dir: &Path) -> Result<Option<(Identity, Integrity)>, OpenError> {
    let path = data_dir.join(MEMBER);
    match read_uncached(&path).map_err(|error| OpenError::io(&path, "cannot be read", error))? {
        Some(bytes) => Identity::decode(&path, &bytes).map(Some),
        None if has_store(data_dir) => {
            Err(OpenError::DamagedIdentity { path, damage: IdentityDamage::Missing })
        }
        None => Ok(None),
    }
}

/// Whether the directory has a database and a WAL, which are created after `member.toml`.
fn has_store(data_dir: &Path) -> bool {
    data_dir.join(DB).join("data.mdb").exists() && data_dir.join(WAL).exists()
}

/// The name of the member that a data directory belongs to. `None`: there is none, or it cannot be
/// read.
pub fn member_name(data_dir: &Path) -> Option<String> {
    read_identity(data_dir).ok().map(|identity| identity.name)
}

/// The ID of the member that a data directory belongs to.
pub fn member_id(data_dir: &Path) -> Result<NodeId, OpenError> {
    read_identity(data_dir).map(|identity| identity.member)
}

/// The random ID of a data directory, if it is readable. Works while its member runs.
pub fn incarnation(data_dir: &Path) -> Option<u64> {
    read_identity(data_dir).ok().map(|identity| identity.incarnation)
}

/// The format of a data directory, or `None` if it has no member. Works while the member runs.
pub fn data_format(data_dir: &Path) -> io::Result<Option<u32>> {
    let format = match if_exists(fs::read(data_dir.join(MEMBER)))? {
        Some(bytes) => decode_format(&bytes),
        None if has_store(data_dir) => Err(IdentityDamage::Missing),
        None => return Ok(None),
    };

    format.map(Some).map_err(|damage| {
        io::Error::new(io::ErrorKind::InvalidData, format!("{MEMBER} is damaged ({damage})"))
    })
}

/// The data directory of a running server, if this user may inspect it.
pub fn data_dir_of(process: &ServerProcess) -> Option<PathBuf> {
    let locks = process.open_files().filter(|file| file.ends_with(LOCK));
    locks.filter_map(|lock| Some(lock.parent()?.to_owned())).find(|dir| has_data(dir))
}

/// Does a process hold the directory's lock? This reads /proc/locks, because trying to take the
/// lock could make another process fail.
pub fn is_in_use(data_dir: &Path) -> bool {
    let Ok(lock) = fs::metadata(data_dir.join(LOCK)) else { return false };
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();

    let device = (rustix::fs::major(lock.dev()), rustix::fs::minor(lock.dev()));
    lists_lock(&locks, &mounts, device, lock.ino())
}

/// Returns whether `locks` has an flock on a file. `locks` and `mounts` identify a file system by
/// the same device number. On btrfs and overlayfs, `stat` can report a number that no mount has,
/// and then only the inode is compared.
fn lists_lock(locks: &str, mounts: &str, (major, minor): (u32, u32), inode: u64) -> bool {
    let device = format!("{major}:{minor}");
    let is_mounted = mounts.lines().any(|line| line.split(' ').nth(2) == Some(device.as_str()));

    let file = if is_mounted {
        format!(" {major:02x}:{minor:02x}:{inode} ")
    } else {
        format!(":{inode} ")
    };
    locks.lines().any(|line| line.contains("FLOCK") && line.contains(&file))
}

/// Is this the name of a file that belongs in a data directory?
pub(crate) fn is_known_file(name: &str) -> bool {
    let member_files = [LOCK, MEMBER, MEMBER_NEW, MEMBER_OLD, TLS, WAL, DB, LOST_AND_FOUND];
    member_files.contains(&name)
        || DEVICES.contains(&name)
        || BOARD_FILES.contains(&name)
        || swap::is_left_by_swap(name)
}

/// Returns whether this data directory belongs to a member. If it does, the settings for a first
/// start are ignored.
pub fn has_data(data_dir: &Path) -> bool {
    data_dir.join(MEMBER).exists()
}

/// A random nonzero number for incarnations and ids, where 0 means none.
pub(crate) fn random_id() -> u64 {
    fastrand::u64(1..)
}

/// Finds a file that should not exist before the board is a member. Without `member.toml`, such a
/// file means that the directory is not Solder's.
fn foreign_file(path: &Path) -> Result<Option<String>, OpenError> {
    // A swap leaves the operator's files in place. Its backup shows that the directory is Solder's.
    let was_swapped = swap::has_backup(path);
    let failed = |error| OpenError::io(path, "cannot be listed", error);

    for entry in fs::read_dir(path).map_err(failed)? {
        let file_name = entry.map_err(failed)?.file_name();
        let name = file_name.to_string_lossy();

        let belongs_to_operator = was_swapped && !is_known_file(&name);
        let is_allowed = may_exist_without_member(&name) || is_empty_wal(path, &name);
        if !belongs_to_operator && !is_allowed {
            return Ok(Some(name.into_owned()));
        }
    }
    Ok(None)
}

/// An operator may have prepared another disk for the WAL.
pub(super) fn is_empty_wal(data_dir: &Path, name: &str) -> bool {
    let wal = data_dir.join(WAL);
    name == WAL && wal.is_dir() && WalDirectory::files_in(&wal).is_ok_and(|files| files.is_empty())
}

fn may_exist_without_member(name: &str) -> bool {
    [LOCK, MEMBER_NEW, LOST_AND_FOUND, TLS, FIXTURES].contains(&name)
        || BOARD_FILES.contains(&name)
        || swap::is_left_by_swap(name)
}

fn create_data_dir(path: &Path) -> Result<(), OpenError> {
    let failed = |error| OpenError::io(path, "cannot be created", error);
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => Ok(()),
        Ok(_) => Err(OpenError::NotADirectory { path: path.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed)?;
            sync_directory(path.parent().unwrap_or(path)).map_err(failed)
        }
        Err(error) => Err(OpenError::io(path, "cannot be accessed", error)),
    }
}

fn lock(path: &Path) -> Result<FileLock, OpenError> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path.join(LOCK))
        .map_err(|error| OpenError::io(path, "cannot be written", error))?;
    lock_file(path, file)
}

fn lock_file(path: &Path, file: File) -> Result<FileLock, OpenError> {
    let lock_path = path.join(LOCK);
    let attempt = FileLock::try_lock(file)
        .map_err(|error| OpenError::io(&lock_path, "cannot be locked", error))?;
    let lock = match attempt {
        Ok(lock) => lock,
        Err(file) => return Err(OpenError::InUse { path: path.to_owned(), pid: read_pid(&file) }),
    };

    // The pid is only for a second process's error message. A full copy-on-write disk may reject
    // the write.
    if let Err(error) = write_pid(&lock) {
        log::debug!("cannot write the process ID to {}: {error}", lock_path.display());
    }
    Ok(lock)
}

fn write_pid(mut lock_file: &File) -> io::Result<()> {
    lock_file.set_len(0)?;
    writeln!(lock_file, "{}", std::process::id())
}

fn read_pid(mut lock_file: &File) -> Option<u32> {
    let mut pid = String::new();
    // The process id is only for a message: if it cannot be read, it is left out.
    let _ = lock_file.read_to_string(&mut pid);
    pid.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(path: &Path) -> Vec<String> {
        let files = fs::read_dir(path).expect("it can be listed");
        let mut names: Vec<String> = files
            .map(|file| file.expect("a file").file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    /// After a power cut at any step, the next start finds the whole member or removes what is left
    /// of it.
    #[test]
    fn a_member_is_cleared_whole_or_not_at_all() {
        let scratch = tempfile::TempDir::new().expect("a temporary directory");
        let steps: [&[&str]; 4] =
            [&[MEMBER_OLD, TLS, WAL, DB], &[MEMBER_OLD, WAL, DB], &[MEMBER_OLD, DB], &[MEMBER_OLD]];

        for remaining in steps {
            let path = scratch.path().join(remaining.len().to_string());
            for name in &remaining[1..] {
                fs::create_dir_all(path.join(name)).expect("free space");
                fs::write(path.join(name).join("file"), "x").expect("free space");
            }
            fs::create_dir_all(path.join(LOST_AND_FOUND)).expect("free space");
            fs::write(path.join(MEMBER_OLD), "old").expect("free space");
            assert!(!has_data(&path));

            lock_data_dir(&path).expect("the removal continues");

            assert_eq!(names(&path), [LOCK, LOST_AND_FOUND], "{remaining:?}");
        }
    }

    #[test]
    fn clearing_a_member_keeps_the_files_of_the_board() {
        let scratch = tempfile::TempDir::new().expect("a temporary directory");
        let path = scratch.path().join("whole");
        fs::create_dir_all(path.join(DB)).expect("free space");
        fs::write(path.join(MEMBER), "now").expect("free space");
        assert!(!is_in_use(&path));

        let dir = lock_data_dir(&path).expect("the directory has a member");
        assert!(is_in_use(&path));
        assert_eq!(names(&path), [LOCK, DB, MEMBER]);

        fs::write(dir.path().join(DEVICES[0]), "format = 1").expect("free space");
        fs::write(dir.path().join(BOARD_FILES[0]), "format = 1").expect("free space");
        dir.clear().expect("the member can be removed");
        drop(dir);

        assert_eq!(names(&path), [LOCK, BOARD_FILES[0]]);
        lock_data_dir(&path).expect("a board that only has services can become a member");
    }

    /// A member that has started once, and whose `member.toml` can no longer be replaced.
    fn member_on_full_disk(path: &Path) -> DataDir {
        let dir = lock_data_dir(path).expect("an empty directory");
        fs::create_dir(dir.db()).expect("free space");
        dir.record_start(Identity {
            cluster: ClusterId(1),
            member: NodeId(2),
            ..Identity::default()
        });
        fs::create_dir(path.join(MEMBER_NEW)).expect("free space");
        dir
    }

    fn restart(dir: &DataDir) -> StartHistory {
        dir.record_start(read_identity(dir.path()).expect("an intact file")).starts
    }

    #[test]
    fn remembers_starts_on_a_full_disk() {
        let scratch = tempfile::TempDir::new().expect("a temporary directory");
        let dir = member_on_full_disk(scratch.path());

        let mut starts: Vec<_> = (0..70).map(|_| restart(&dir).last()).collect();
        assert_eq!(names(&dir.db()).len(), StartHistory::CAPACITY);

        fs::remove_dir(dir.path().join(MEMBER_NEW)).expect("an empty directory");
        starts.push(restart(&dir).last());

        let saved = read_identity(dir.path()).expect("an intact file").starts;
        assert_eq!(saved.last().number, 72);
        assert_eq!(saved, StartHistory::new(starts));
        assert!(names(&dir.db()).is_empty());
    }

    #[test]
    fn keeps_the_earlier_starts_if_a_start_cannot_be_recorded_at_all() {
        let scratch = tempfile::TempDir::new().expect("a temporary directory");
        let dir = member_on_full_disk(scratch.path());
        let first = read_identity(dir.path()).expect("an intact file").starts.last();
        fs::remove_dir(dir.db()).expect("an empty directory");

        let unrecorded = restart(&dir);
        let next = restart(&dir);

        assert_eq!(unrecorded.iter().next(), Some(first));
        assert_ne!(next.last(), unrecorded.last());
        assert!(!next.is_missing(unrecorded.last()));
    }

    #[test]
    fn ignores_locks_on_other_file_systems() {
        let mounts =
            "20 1 179:3 / /data rw - ext4 /dev/mmcblk0p3 rw\n21 1 0:30 / / rw - btrfs /dev/sda rw";
        let partition_lock = "1: FLOCK  ADVISORY  WRITE 500 b3:03:12 0 EOF";
        let btrfs_lock = "1: FLOCK  ADVISORY  WRITE 500 00:1e:12 0 EOF";
        let partition = (179, 3);
        let subvolume = (0, 31);

        assert!(lists_lock(partition_lock, mounts, partition, 12));
        assert!(!lists_lock(btrfs_lock, mounts, partition, 12));
        assert!(lists_lock(btrfs_lock, mounts, subvolume, 12));
        assert!(!lists_lock(btrfs_lock, mounts, subvolume, 1));
    }
}
