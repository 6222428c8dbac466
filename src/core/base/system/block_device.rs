//! Asks `/sys` and `/proc` about the card or disk that holds a file. None of this waits for the
//! disk, except for looking up the file.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};

/// `/sys/block/*/stat` counts in this unit, whatever the device's own sectors are.
const SECTOR_BYTES: u64 = 512;

/// A partition or a whole disk.
#[derive(Clone, Debug)]
pub struct BlockDevice {
    /// `MAJOR:MINOR`.
    number: String,
    /// Such as `mmcblk0p2`.
    name: String,
}

impl BlockDevice {
    /// Returns `None` for a file system without one such device, such as btrfs or an overlay.
    pub fn of(path: &Path) -> Option<BlockDevice> {
        let device = fs::metadata(path).ok()?.dev();
        let number = format!("{}:{}", major(device), minor(device));

        let target = fs::read_link(sysfs_dir(&number)).ok()?;
        let name = target.file_name()?.to_str()?.to_owned();
        Some(BlockDevice { number, name })
    }

    /// True for `/dev/ram0`, and for `/dev/zram0`, which some tools use to reduce SD card wear.
    pub(super) fn is_memory(&self) -> bool {
        self.name.trim_start_matches('z').starts_with("ram")
    }

    /// True for SD cards and eMMC.
    pub fn is_card(&self) -> bool {
        self.name.starts_with("mmcblk")
    }

    /// The bytes that all programs have written to all partitions of the disk since the boot.
    pub fn disk_written_bytes(&self) -> Option<u64> {
        let mut dir = sysfs_dir(&self.number);
        if dir.join("partition").exists() {
            dir.push("..");
        }

        let stat = fs::read_to_string(dir.join("stat")).ok()?;
        let sectors: u64 = stat.split_whitespace().nth(6)?.parse().ok()?;
        sectors.checked_mul(SECTOR_BYTES)
    }

    /// Returns the mount point if this is ext4 with a journal and without the option `lazytime`.
    /// Each write then also puts the file's new timestamp into the journal.
    pub fn mount_that_journals_times(&self) -> Option<String> {
        let journal =
            fs::read_to_string(format!("/sys/fs/ext4/{}/journal_task", self.name)).ok()?;
        if journal.trim() == "<none>" {
            return None;
        }
        self.mount_without_lazytime(&fs::read_to_string("/proc/self/mountinfo").ok()?)
    }

    /// See `proc_pid_mountinfo(5)`.
    fn mount_without_lazytime(&self, mountinfo: &str) -> Option<String> {
        let mut place = None;
        for line in mountinfo.lines() {
            let fields: Vec<&str> = line.split(' ').collect();
            let [_, _, number, root, mount_point, .., options] = fields[..] else { continue };
            if number != self.number {
                continue;
            }

            if options.split(',').any(|option| option == "lazytime") {
                return None;
            }
            if root == "/" {
                return Some(mount_point.to_owned());
            }
            // A container may see only a directory of the file system.
            place = Some(format!("/dev/{}", self.name));
        }
        place
    }
}

fn sysfs_dir(number: &str) -> PathBuf {
    Path::new("/sys/dev/block").join(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_mount_point_that_lacks_lazytime() {
        let card = BlockDevice { number: "179:2".into(), name: "mmcblk0p2".into() };
        let boot = "31 25 179:1 / /boot/firmware rw,relatime shared:2 - vfat /dev/mmcblk0p1 rw";
        let bind = "40 25 179:2 /var/lib/solder /var/lib/solder rw - ext4 /dev/mmcblk0p2 rw";
        let root = "25 1 179:2 / / ro,noatime shared:1 - ext4 /dev/mmcblk0p2 rw";
        let lazy_root = format!("{root},lazytime");

        for (lines, expected) in [
            (vec![boot, bind, root], Some("/")),
            (vec![boot, bind], Some("/dev/mmcblk0p2")),
            (vec![boot, &lazy_root], None),
            (vec![boot], None),
        ] {
            let place = card.mount_without_lazytime(&lines.join("\n"));
            assert_eq!(place.as_deref(), expected, "{lines:?}");
        }
    }
}
