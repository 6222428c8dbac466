//! A small file system that a test can fill, or cut off from its power. Mounting it needs root.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use rustix::ioctl::{Opcode, Setter, ioctl, opcode};
use tempfile::{NamedTempFile, TempDir};

use crate::cli::Cli;
use crate::require;

/// Close to btrfs's minimum for separate data and metadata space. With `--mixed`, a smaller disk
/// would work, but filling it would also use up the metadata space, and then any sync can fail.
const IMAGE_BYTES: u64 = 128 << 20;

/// A mounted file system. Dropping it unmounts it.
pub struct SmallDisk {
    mount_point: TempDir,
    /// The disk image, unless the file system is in memory.
    image: Option<NamedTempFile>,
}

impl SmallDisk {
    /// Mounts a tmpfs of this size.
    pub fn mount(bytes: u64) -> SmallDisk {
        require::root("to mount a file system");

        let mount_point = TempDir::new().expect("a temporary directory");
        if !mount(&format!("-t tmpfs -o size={bytes} tmpfs"), mount_point.path()) {
            require::missing_kernel_feature("tmpfs mounts");
        }
        SmallDisk { mount_point, image: None }
    }

    /// Mounts a btrfs. It copies on write, so even overwriting a block needs free space.
    pub fn mount_btrfs() -> SmallDisk {
        SmallDisk::mount_image("mkfs.btrfs", &[])
    }

    /// Mounts an ext4 with a journal and blocks of 4 KiB, as on a board's SD card.
    pub fn mount_ext4() -> SmallDisk {
        SmallDisk::mount_image("mkfs.ext4", &["-b", "4096", "-E", "lazy_itable_init=0"])
    }

    fn mount_image(mkfs: &str, options: &[&str]) -> SmallDisk {
        require::root("to mount a file system");
        require::programs(&[mkfs]);

        let image = NamedTempFile::new().expect("a temporary file");
        image.as_file().set_len(IMAGE_BYTES).expect("a sparse file");
        let image_path = image.path().display().to_string();
        Cli::new().program(mkfs).ok(format!("{} '{image_path}'", options.join(" ")));

        let mount_point = TempDir::new().expect("a temporary directory");
        if !mount(&format!("-o loop '{image_path}'"), mount_point.path()) {
            require::missing_kernel_feature(&format!("the file system of {mkfs} on a loop device"));
        }
        SmallDisk { mount_point, image: Some(image) }
    }

    pub fn set_mount_option(&self, option: &str) {
        assert!(mount(&format!("-o remount,{option}"), self.path()), "cannot set {option}");
    }

    /// Makes an ext4 drop all that it has not yet written, and fail from now on.
    #[allow(unsafe_code)]
    pub fn cut_power(&self) {
        const EXT4_IOC_SHUTDOWN: Opcode = opcode::read::<u32>(b'X', 125);
        const NO_LOG_FLUSH: u32 = 2;

        let root = File::open(self.path()).expect("the disk is mounted");
        // SAFETY: the request reads one `u32`.
        unsafe { ioctl(&root, Setter::<EXT4_IOC_SHUTDOWN, u32>::new(NO_LOG_FLUSH)) }
            .expect("ext4 can be shut down");
    }

    /// Mounts the disk again after [`SmallDisk::cut_power`]. No process may still use it.
    pub fn restore_power(&mut self) {
        Cli::new().program("umount").ok([&self.path().display().to_string()]);

        // Another test's mount namespace can keep the failed file system alive, and mounting the
        // same image would then return that one.
        let copy = NamedTempFile::new().expect("a temporary file");
        let image = self.image.as_ref().expect("the disk has an image");
        fs::copy(image, &copy).expect("the image can be copied");

        let options = format!("-o loop '{}'", copy.path().display());
        assert!(mount(&options, self.path()), "cannot mount the disk again");
        self.image = Some(copy);
    }

    pub fn path(&self) -> &Path {
        self.mount_point.path()
    }

    pub fn make_read_only(&self) {
        self.set_mount_option("ro");
    }

    pub fn make_writable(&self) {
        self.set_mount_option("rw");
    }

    /// Fills the disk, except for `spare_bytes`.
    pub fn fill(&self, spare_bytes: u64) {
        let status = rustix::fs::statvfs(self.path()).expect("the disk is mounted");
        let mut remaining = (status.f_bavail * status.f_frsize).saturating_sub(spare_bytes);

        let filler = File::options().create(true).append(true).open(self.filler_path());
        let mut filler = filler.expect("the disk is writable");
        let block = vec![0xb5; 64 * 1024];
        while remaining > 0 {
            let length = remaining.min(block.len() as u64) as usize;
            // Servers write at the same time, so the disk can be full sooner than expected.
            if filler.write_all(&block[..length]).is_err() {
                return;
            }
            remaining -= length as u64;
        }
    }

    /// Undoes [`SmallDisk::fill`].
    pub fn free(&self) {
        if let Err(error) = fs::remove_file(self.filler_path()) {
            assert_eq!(error.kind(), ErrorKind::NotFound, "cannot free the disk: {error}");
        }
    }

    fn filler_path(&self) -> PathBuf {
        self.path().join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // With a lazy unmount, the file system remains until its last open file is closed.
        Cli::new().program("umount").run(["-l", &self.path().display().to_string()]);
    }
}

fn mount(args: &str, mount_point: &Path) -> bool {
    Cli::new().program("mount").run(format!("{args} '{}'", mount_point.display())).is_success()
}
