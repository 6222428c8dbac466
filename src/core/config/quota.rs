//! Computes the default quota: the database size at which writes are rejected.

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TIB: u64 = 1 << 40;

/// etcd's default.
pub(crate) const QUOTA_DEFAULT_BYTES: u64 = 2 * GIB;

/// The smallest useful quota. If the disk is too small even for this, writes fail with a disk error
/// instead.
const QUOTA_BYTES_MIN: u64 = 16 * MIB;

/// The size limit of the database's memory map. A 32-bit process has 2 or 3 GiB of fragmented
/// address space.
pub(crate) fn map_bytes_max(word_bits: u32) -> u64 {
    if word_bits == 32 { GIB } else { 64 * TIB }
}

/// Disk space figures for the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The space available to users other than root.
    pub free_bytes: u64,
    /// The size of the existing database.
    pub database_bytes: u64,
}

/// Returns the default quota, which is the smallest of:
///
/// - The profile's value, or etcd's 2 GiB.
/// - Half of the memory map. The other half is for pending changes, tombstones, and pages that a
///   long read keeps.
/// - With a profile, half of the free disk space plus half of the database's size, because
///   defragmentation makes a second copy. Without a profile the disk is ignored, as in etcd.
///
/// A small disk does not lower the quota below 16 MiB.
pub fn default_quota_bytes(
    profile_bytes: Option<u64>,
    map_bytes: u64,
    disk: Option<DiskSpace>,
) -> u64 {
    let quota = profile_bytes.unwrap_or(QUOTA_DEFAULT_BYTES).min(map_bytes / 2);
    match disk {
        Some(disk) if profile_bytes.is_some() => quota.min(disk_limit_bytes(disk)),
        _ => quota,
    }
}

fn disk_limit_bytes(disk: DiskSpace) -> u64 {
    let half = disk.free_bytes.saturating_add(disk.database_bytes) / 2;

    // Round down to whole MiB, so that the value does not change with every restart.
    let rounded = half / MIB * MIB;
    rounded.max(QUOTA_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_quota_fits_the_profile_the_map_and_the_disk() {
        let disk = |free_bytes, database_bytes| Some(DiskSpace { free_bytes, database_bytes });

        for (profile, map, disk, expected) in [
            (None, 16 << 30, None, 2048 * MIB),
            (None, 16 << 30, disk(MIB, 0), 2048 * MIB),
            (None, 1 << 30, None, 512 * MIB),
            (Some(256 * MIB), 1 << 30, None, 256 * MIB),
            (Some(256 * MIB), 256 * MIB, None, 128 * MIB),
            (Some(256 * MIB), 1 << 30, disk(300 * MIB + 7, 0), 150 * MIB),
            (Some(256 * MIB), 1 << 30, disk(100 * MIB, 200 * MIB), 150 * MIB),
            (Some(256 * MIB), 1 << 30, disk(0, 0), 16 * MIB),
            (Some(256 * MIB), 1 << 30, disk(u64::MAX, 5), 256 * MIB),
        ] {
            let quota = default_quota_bytes(profile, map, disk);
            assert_eq!(quota, expected, "{profile:?} {map} {disk:?}");
        }
    }
}
