//! A disk whose writes stall, like those of a worn SD card.
//!
//! The disk is an ext4 file system on a loop device. `fsfreeze` blocks all writes to it until it is
//! unfrozen.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

use tempfile::TempDir;
use test_support::{StopFlag, require};

const SIZE_BYTES: u64 = 256 << 20;

pub(super) struct SlowDisk {
    /// Holds the image file and the mount point.
    dir: TempDir,
}

impl SlowDisk {
    /// Mounts a disk that works normally for now.
    pub(super) fn mount() -> SlowDisk {
        require::root("to mount a file system");
        require::programs(&["mkfs.ext4"]);

        let disk = SlowDisk { dir: TempDir::new().unwrap() };
        let image = disk.dir.path().join("image");
        File::create(&image).unwrap().set_len(SIZE_BYTES).unwrap();
        fs::create_dir(disk.path()).unwrap();

        let is_mounted = succeeds(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image))
            && succeeds(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(disk.path()));
        if !is_mounted {
            require::missing_kernel_feature("ext4 on a loop device");
        }
        disk
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.path().join("disk")
    }

    /// Runs `scenario` while the disk repeatedly stalls for this long, with short breaks.
    pub(super) fn stall_during(&self, stall: Duration, scenario: impl FnOnce()) {
        assert!(self.freeze() && self.unfreeze(), "fsfreeze does not work");

        let stop = StopFlag::default();
        thread::scope(|scope| {
            let _stop_stalls = stop.set_on_drop();
            scope.spawn(|| self.stall_repeatedly(stall, &stop));
            scenario();
        });
    }

    fn stall_repeatedly(&self, stall: Duration, stop: &StopFlag) {
        while !stop.is_set() {
            let is_frozen = self.freeze();
            thread::sleep(stall);
            if is_frozen {
                assert!(self.unfreeze(), "cannot unfreeze the disk");
            }
            thread::sleep(stall / 8);
        }
    }

    fn freeze(&self) -> bool {
        succeeds(Command::new("fsfreeze").arg("--freeze").arg(self.path()))
    }

    fn unfreeze(&self) -> bool {
        succeeds(Command::new("fsfreeze").arg("--unfreeze").arg(self.path()))
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // A lazy unmount works even if a server still has files open.
        succeeds(Command::new("umount").arg("-l").arg(self.path()));
    }
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}
