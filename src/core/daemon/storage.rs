//! Warns if the data directory does not survive a restart, or may not survive a power cut.

use std::path::Path;

use solder_base::system::{UnsuitableFs, VolatileStorage, detect_unsuitable, detect_volatile};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::STORAGE_UNSAFE;

/// The file whose file system is examined. Every locked data directory has it.
const LOCK_FILE: &str = "LOCK";

/// Returns the warning, if any. `dir` is a data directory that this process has locked.
pub(super) fn warning(dir: &Path) -> Option<Condition> {
    let file = dir.join(LOCK_FILE);
    let (problem, fix) = match (detect_volatile(&file), detect_unsuitable(&file)) {
        (Some(VolatileStorage::Memory), _) => (
            "is in memory, so this board loses its data when it restarts",
            "use --data-dir to store the data on an SD card or disk",
        ),
        (Some(VolatileStorage::Overlay), _) => (
            "is on an overlay that keeps changes in memory. When this board restarts, it loses all \
             changes made since the overlay was enabled",
            "disable the overlay (`sudo raspi-config`, Performance Options, Overlay File System), \
             or move the data to a writable disk with --data-dir",
        ),
        (None, Some(UnsuitableFs::Fat)) => (
            "is on FAT or exFAT. A power cut can damage the whole file system, and every user of \
             this board can read the data",
            "use --data-dir to store the data on ext4",
        ),
        (None, Some(UnsuitableFs::Network)) => (
            "is on a network file system. Solder stalls whenever that file system does not respond",
            "use --data-dir to store the data on a local SD card or disk",
        ),
        (None, None) => return None,
    };

    Some(STORAGE_UNSAFE.with(format!("{} {problem}", dir.display()), fix))
}

/// Is everything in this data directory lost in a restart?
pub(super) fn is_in_memory(dir: &Path) -> bool {
    detect_volatile(&dir.join(LOCK_FILE)).is_some()
}
