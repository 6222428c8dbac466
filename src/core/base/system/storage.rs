//! Detects file systems that put data at risk (in memory, never synced, FAT, network), and controls
//! copy-on-write on btrfs.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::Path;

use rustix::fs::{IFlags, StatFs, fstatfs, fstatvfs, ioctl_getflags, ioctl_setflags, statfs};
use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::system::sysinfo;

use super::{BlockDevice, create_temporary};

/// File system types, from `linux/magic.h`.
const TMPFS: u32 = 0x0102_1994;
const RAMFS: u32 = 0x8584_58f6;
const OVERLAYFS: u32 = 0x794c_7630;
const BTRFS: u32 = 0x9123_683e;
const FAT: u32 = 0x4d44;
const EXFAT: u32 = 0x2011_bab0;
const NFS: u32 = 0x6969;
const CIFS: u32 = 0xff53_4d42;
const SMB2: u32 = 0xfe53_4d42;

/// Storage that loses its contents, or its changes, in a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolatileStorage {
    /// Everything is in memory.
    Memory,
    /// Changes are kept in memory, above a disk that stays as it is.
    Overlay,
}

/// Detects whether changes to this file or directory are lost at a reboot. Returns `None` if they
/// are not, as far as can be told. A file must have been opened for writing before, because that
/// moves it to the upper layer of an overlay.
pub fn detect_volatile(path: &Path) -> Option<VolatileStorage> {
    match fs_type(&statfs(path).ok()?) {
        TMPFS | RAMFS => Some(VolatileStorage::Memory),
        OVERLAYFS if is_overlay_in_memory(&open_upper_file(path)?) => {
            Some(VolatileStorage::Overlay)
        }
        OVERLAYFS => None,
        _ if BlockDevice::of(path).is_some_and(|device| device.is_memory()) => {
            Some(VolatileStorage::Memory)
        }
        _ => None,
    }
}

/// Opens a file on an overlay. A directory does not reveal the upper layer, so it gets a new file
/// for a moment.
fn open_upper_file(path: &Path) -> Option<File> {
    if !path.is_dir() {
        return File::open(path).ok();
    }

    let probe = path.join(".probe");
    let file = create_temporary(&probe).ok()?;
    fs::remove_file(probe).ok()?;
    Some(file)
}

/// A file system that is unsuitable for durable data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsuitableFs {
    /// It has neither a journal nor permissions.
    Fat,
    Network,
    /// An overlay with the option `volatile`, which ignores every sync.
    Unsynced,
}

/// Detects a file system that may lose or block this file. Returns `None` if none is detected.
pub fn detect_unsuitable(file: &Path) -> Option<UnsuitableFs> {
    let stat = statfs(file).ok()?;
    match fs_type(&stat) {
        FAT | EXFAT => Some(UnsuitableFs::Fat),
        NFS | CIFS | SMB2 => Some(UnsuitableFs::Network),
        OVERLAYFS if mount_options(file)?.split(',').any(is_volatile_option) => {
            Some(UnsuitableFs::Unsynced)
        }
        _ => None,
    }
}

/// The spelling depends on the kernel's version.
fn is_volatile_option(option: &str) -> bool {
    matches!(option, "volatile" | "fsync=volatile")
}

/// The options of the file system that holds this file. The mount's ID identifies it even behind
/// links and bind mounts. See `proc_pid_fdinfo(5)` and `proc_pid_mountinfo(5)`.
fn mount_options(file: &Path) -> Option<String> {
    let handle = File::open(file).ok()?;
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", handle.as_raw_fd())).ok()?;
    let mount_id = info.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();

    // The path of another mount need not be UTF-8.
    let mounts = fs::read("/proc/self/mountinfo").ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    let mount = mounts.lines().find(|line| line.split(' ').next() == Some(mount_id))?;
    mount.rsplit(' ').next().map(str::to_owned)
}

/// The file system's magic number, as 32 bits. The field is signed on some platforms and wider on
/// others.
fn fs_type(stat: &StatFs) -> u32 {
    stat.f_type as u32
}

/// Detects whether an overlay's upper layer is in memory. That layer's mount may be invisible after
/// boot, but the overlay forwards ioctls to it. Disk file systems report a file's extents, and
/// in-memory ones do not. ZFS does not either, but it is larger than the memory.
fn is_overlay_in_memory(file: &File) -> bool {
    let size_bytes = match fstatvfs(file) {
        Ok(stat) => stat.f_blocks.saturating_mul(stat.f_frsize),
        Err(_) => u64::MAX,
    };

    !supports_fiemap(file) && size_bytes <= memory_bytes()
}

/// The size of the memory, with swap.
#[allow(clippy::unnecessary_cast, reason = "the numbers have 32 bits on some boards")]
fn memory_bytes() -> u64 {
    let memory = sysinfo();
    let units = memory.totalram as u64 + memory.totalswap as u64;
    let unit_bytes = u64::from(memory.mem_unit.max(1));
    units.saturating_mul(unit_bytes)
}

/// `struct fiemap` without space for extents: the kernel then only counts them.
#[repr(C)]
#[derive(Default)]
struct Fiemap {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
}

/// Returns whether the file system answers the FIEMAP ioctl, which lists the extents of a file.
#[allow(unsafe_code)]
fn supports_fiemap(file: &File) -> bool {
    const FS_IOC_FIEMAP: Opcode = opcode::read_write::<Fiemap>(b'f', 11);
    let mut request = Fiemap { length: u64::MAX, ..Fiemap::default() };

    // SAFETY: this is the layout that the request has, and the kernel writes no extents where
    // `extent_count` is 0.
    let result = unsafe { ioctl(file, Updater::<FS_IOC_FIEMAP, Fiemap>::new(&mut request)) };
    !matches!(result, Err(Errno::OPNOTSUPP | Errno::NOTTY))
}

/// On btrfs, disables copy-on-write for files that are later created in this directory. With
/// copy-on-write, a file cannot be changed once the disk is full, and each small write costs the SD
/// card several.
pub fn disable_copy_on_write(directory: &Path) {
    let is_btrfs = statfs(directory).is_ok_and(|stat| fs_type(&stat) == BTRFS);
    if !is_btrfs {
        return;
    }

    if let Err(error) = set_nocow_flag(directory) {
        log::debug!("cannot disable copy-on-write for {}: {error}", directory.display());
    }
}

fn set_nocow_flag(directory: &Path) -> Result<(), Errno> {
    let handle =
        File::open(directory).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;

    let flags = ioctl_getflags(&handle)?;
    if !flags.contains(IFlags::NOCOW) {
        ioctl_setflags(&handle, flags | IFlags::NOCOW)?;
    }
    Ok(())
}

/// Returns whether this file is on btrfs and uses copy-on-write. It then predates
/// `disable_copy_on_write`, or was created in another directory.
pub fn is_copy_on_write(file: &Path) -> bool {
    let Ok(handle) = File::open(file) else { return false };

    let is_btrfs = fstatfs(&handle).is_ok_and(|stat| fs_type(&stat) == BTRFS);
    is_btrfs && ioctl_getflags(&handle).is_ok_and(|flags| !flags.contains(IFlags::NOCOW))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the type of a directory's file system, and whether a new file there is volatile.
    fn probe(directory: &str) -> (u32, Option<VolatileStorage>) {
        let file = tempfile::NamedTempFile::new_in(directory).expect("a temporary file");
        let stat = statfs(directory).expect("the directory exists");
        (fs_type(&stat), detect_volatile(file.path()))
    }

    #[test]
    #[ignore = "needs /dev/shm"]
    fn memory_is_volatile() {
        assert!(Path::new("/dev/shm").is_dir(), "this test needs /dev/shm. Mount a tmpfs there");
        assert_eq!(probe("/dev/shm"), (TMPFS, Some(VolatileStorage::Memory)));
    }

    #[test]
    #[ignore = "needs the repository on a disk"]
    fn a_disk_is_not_volatile() {
        let (kind, volatile) = probe(env!("CARGO_MANIFEST_DIR"));
        assert!(
            ![TMPFS, RAMFS, OVERLAYFS].contains(&kind),
            "this test needs the repository on a disk. Move it, or exclude the test with --skip"
        );
        assert_eq!(volatile, None, "file system type {kind:x}");
    }

    #[test]
    fn a_missing_path_and_the_root_directory_cause_no_warning() {
        assert_eq!(detect_volatile(Path::new("/nowhere/at/all")), None);
        assert_eq!(detect_unsuitable(Path::new("/")), None);
    }
}
