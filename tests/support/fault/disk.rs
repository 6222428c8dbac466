//! A small file system that a test can fill. Mounting it needs root.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use tempfile::{NamedTempFile, TempDir};

use crate::cli::Cli;
use crate::require;

/// Close to the minimum for separate data and metadata space. With `--mixed`, a smaller disk would
/// work, but filling it would also use up the metadata space, and then any sync can fail.
const BTRFS_BYTES: u64 = 128 << 20;

/// A mounted file system. Dropping it unmounts it.
pub struct SmallDisk {
    mount_point: TempDir,
    /// The disk image, unless the file system is in memory.
    _image: Option<NamedTempFile>,
}

impl SmallDisk {
    /// Mounts a tmpfs of this size.
    pub fn mount(bytes: u64) -> SmallDisk {
        require::root("to mount a file system");

        let mount_point = TempDir::new().expect("a temporary directory");
        if !mount(&format!("-t tmpfs -o size={bytes} tmpfs"), mount_point.path()) {
            require::missing_kernel_feature("tmpfs mounts");
        }
        SmallDisk { mount_point, _image: None }
    }

    /// Mounts a btrfs. It copies on write, so even overwriting a block needs free space.
    pub fn mount_btrfs() -> SmallDisk {
        require::root("to mount a file system");
        require::programs(&["mkfs.btrfs"]);

        let image = NamedTempFile::new().expect("a temporary file");
        image.as_file().set_len(BTRFS_BYTES).expect("a sparse file");
        let image_path = image.path().display().to_string();
        Cli::new().program("mkfs.btrfs").ok([&image_path]);

        let mount_point = TempDir::new().expect("a temporary directory");
        if !mount(&format!("-o loop '{image_path}'"), mount_point.path()) {
            require::missing_kernel_feature("btrfs on a loop device");
        }
        SmallDisk { mount_point, _image: Some(image) }
    }

    pub fn path(&self) -> &Path {
        self.mount_point.path()
    }

    pub fn make_read_only(&self) {
        assert!(mount("-o remount,ro", self.path()), "{} stays writable", self.path().display());
    }

    pub fn make_writable(&self) {
        assert!(mount("-o remount,rw", self.path()), "{} stays read-only", self.path().display());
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
