//! Warns if the data directory does not survive a restart, or may not survive a power cut, and
//! recommends a mount option that spares an SD card.

use std::path::Path;
use std::time::Duration;

use async_io::Timer;
use solder_base::system::{
    BlockDevice, UnsuitableFs, VolatileStorage, detect_unsuitable, detect_volatile,
};
use solder_base::types::scaled_timeout;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{LAZYTIME_OFF, STORAGE_UNSAFE};
use solder_cluster::member::Member;
use solder_config::Settings;

/// The file whose file system is examined. Every locked data directory has it.
const LOCK_FILE: &str = "LOCK";

const MOUNT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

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

/// Returns the data directory's device if it is an SD card, or if the settings say so.
pub(super) fn card(settings: &Settings) -> Option<BlockDevice> {
    let device = BlockDevice::of(&settings.data_dir)?;
    (device.is_card() || settings.board.card_endurance_bytes.is_some()).then_some(device)
}

/// Recommends `lazytime` until it is set. Without it, a put that no other follows within five
/// seconds costs three blocks of ext4's journal besides its one block of the WAL.
pub(super) async fn recommend_lazytime(member: Member, card: BlockDevice) {
    while let Some(mount) = card.mount_that_journals_times() {
        let details = format!(
            "{mount} is mounted without `lazytime`, so a change writes up to four times as much \
             to the SD card"
        );
        let fix = format!(
            "add `lazytime` to the options of {mount} in /etc/fstab, then run `sudo mount -o \
             remount,lazytime {mount}`"
        );
        member.health().report(LAZYTIME_OFF.with(details, fix));
        Timer::after(scaled_timeout(MOUNT_CHECK_INTERVAL)).await;
    }
    member.health().clear(LAZYTIME_OFF);
}

/// Is everything in this data directory lost in a restart?
pub(super) fn is_in_memory(dir: &Path) -> bool {
    detect_volatile(&dir.join(LOCK_FILE)).is_some()
}
