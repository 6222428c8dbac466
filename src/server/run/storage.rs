//! Warns if the data directory does not survive a restart, or may not survive a power cut.

use std::path::Path;

use solder_base::system::{UnsuitableFs, VolatileStorage, detect_unsuitable, detect_volatile};
use solder_client::rpc::{Condition, conditions::STORAGE_UNSAFE};

/// Returns the warning, if any. `dir` is a data directory that this process has locked.
pub(super) fn warning(dir: &Path) -> Option<Condition> {
    let file = dir.join("LOCK");
    let (problem, fix) = match (detect_volatile(&file), detect_unsuitable(&file)) {
        (Some(VolatileStorage::Memory), _) => (
            "is in memory: this board's data is gone when it restarts",
            "put it on a card or disk with --data-dir",
        ),
        (Some(VolatileStorage::Overlay), _) => (
            "lies on an overlay that keeps changes in memory: when this board restarts, its data is as it was when the overlay was switched on",
            "switch it off (`sudo raspi-config`, Performance Options, Overlay File System), or move the data to a writable disk with --data-dir",
        ),
        (None, Some(UnsuitableFs::Fat)) => (
            "is on FAT or exFAT: a power cut can damage the whole file system, and every user of this board can read the data",
            "put it on ext4 with --data-dir",
        ),
        (None, Some(UnsuitableFs::Network)) => (
            "is on a network file system: this board stands still whenever that does not answer",
            "put it on a card or disk of this board with --data-dir",
        ),
        (None, None) => return None,
    };
    Some(STORAGE_UNSAFE.with(format!("{} {problem}", dir.display()), fix))
}

/// Is everything in this data directory lost in a restart?
pub(super) fn is_in_memory(dir: &Path) -> bool {
    detect_volatile(&dir.join("LOCK")).is_some()
}
