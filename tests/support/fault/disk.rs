//! A small disk that a test can fill: a file system of its own in memory, on machines that allow a
//! test to mount one.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::skip;

pub struct SmallDisk {
    place: TempDir,
    /// The folder of the image, if the file system is not in memory.
    _image: Option<TempDir>,
}

impl SmallDisk {
    /// Mounts a disk of this size. If that is not possible, it says so and gives `None`.
    pub fn mount(bytes: u64) -> Option<SmallDisk> {
        skip::require_root("to mount a file system").then_some(())?;
        let place = TempDir::new().expect("a temporary directory");
        let size = format!("size={bytes}");
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(place.path())
            .output();
        if mount.is_ok_and(|output| output.status.success()) {
            return Some(SmallDisk { place, _image: None });
        }
        skip::unsupported("the kernel does not allow mounting a tmpfs");
        None
    }

    /// Mounts a disk with btrfs, which writes changed blocks to a new place, so that a change needs
    /// free space, too.
    ///
    /// The size is close to the minimum for separate data and metadata space. With `--mixed`, a
    /// smaller disk would work, but filling it would also use up the metadata space, and then any
    /// sync can fail.
    pub fn mount_btrfs() -> Option<SmallDisk> {
        (skip::require_root("to mount a file system") && skip::require_programs(&["mkfs.btrfs"]))
            .then_some(())?;
        let (place, image) = (TempDir::new().ok()?, TempDir::new().ok()?);
        let path = image.path().join("btrfs");
        File::create(&path).and_then(|file| file.set_len(128 << 20)).expect("a sparse file");
        let runs =
            |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
        if runs(Command::new("mkfs.btrfs").arg(&path))
            && runs(Command::new("mount").args(["-o", "loop"]).arg(&path).arg(place.path()))
        {
            return Some(SmallDisk { place, _image: Some(image) });
        }
        skip::unsupported("the kernel cannot mount btrfs on a loop device");
        None
    }

    pub fn make_read_only(&self) {
        let mount = Command::new("mount").args(["-o", "remount,ro"]).arg(self.path()).status();
        assert!(
            mount.is_ok_and(|status| status.success()),
            "{} stays writable",
            self.path().display()
        );
    }

    pub fn path(&self) -> &Path {
        self.place.path()
    }

    /// Fills the disk, except for `spare_bytes`.
    pub fn fill(&self, spare_bytes: u64) {
        let status = rustix::fs::statvfs(self.path()).expect("it is mounted");
        let free = status.f_bavail * status.f_frsize;
        let mut left = free.saturating_sub(spare_bytes);
        let mut ballast =
            File::options().create(true).append(true).open(self.ballast()).expect("a file");
        let block = vec![0xb5; 64 * 1024];
        while left > 0 {
            let piece = left.min(block.len() as u64) as usize;
            // Other processes write at the same time, so an error here means that the disk is as
            // full as it should be.
            if ballast.write_all(&block[..piece]).is_err() {
                return;
            }
            left -= piece as u64;
        }
    }

    /// Removes the file that `fill` has written.
    pub fn free(&self) {
        match fs::remove_file(self.ballast()) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                panic!("the ballast stays: {error}")
            }
            _ => (),
        }
    }

    fn ballast(&self) -> PathBuf {
        self.path().join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount: the file system remains until the last open file on it is closed.
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}
