//! Warns if the data directory or one of its folders does not survive a restart, or may not survive
//! a power cut. Also recommends a mount option that spares an SD card.

use std::path::Path;
use std::time::Duration;

use async_io::Timer;
use solder_base::system::{
    BlockDevice, UnsuitableFs, VolatileStorage, detect_unsuitable, detect_volatile,
};
use solder_base::types::scaled_timeout;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{LAZYTIME_OFF, STORAGE_UNSAFE};
use solder_config::Settings;
use solder_datadir::board::durable_dirs;
use solder_member::Member;

/// The file whose file system is examined. Every locked data directory has it.
const LOCK_FILE: &str = "LOCK";

const MOUNT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// What is wrong with a file system.
#[derive(Clone, Copy, PartialEq)]
struct Hazard {
    problem: &'static str,
    /// A fix other than moving the data.
    remedy: Option<&'static str>,
}

/// Returns the warning, if any. `dir` is a data directory that this process has locked.
pub(super) fn warning(dir: &Path) -> Option<Condition> {
    let mut problems = Vec::new();
    let mut fixes = Vec::new();
    let mut report = |path: &Path, Hazard { problem, remedy }, relocation: &str| {
        problems.push(format!("{} {problem}", path.display()));
        fixes.push(match remedy {
            Some(remedy) => format!("{remedy}, or {relocation}"),
            None => relocation.to_owned(),
        });
    };

    let dir_hazard = hazard(&dir.join(LOCK_FILE));
    if let Some(hazard) = dir_hazard {
        report(dir, hazard, "use --data-dir to store the data on ext4, on a local SD card or disk");
    }

    // A folder that does not exist yet will be on the file system of `dir`.
    for folder in durable_dirs(dir) {
        if let Some(hazard) = hazard(&folder).filter(|hazard| Some(*hazard) != dir_hazard) {
            let relocation = format!(
                "stop Solder, copy the files of {} to ext4 on a local SD card or disk, and mount \
                 or link the copy in its place",
                folder.display()
            );
            report(&folder, hazard, &relocation);
        }
    }

    (!problems.is_empty()).then(|| STORAGE_UNSAFE.with(problems.join(". "), fixes.join(". Also ")))
}

fn hazard(path: &Path) -> Option<Hazard> {
    let (problem, remedy) = match (detect_volatile(path), detect_unsuitable(path)) {
        (Some(VolatileStorage::Memory), _) => {
            ("is in memory, so this board loses its data when it restarts", None)
        }
        (Some(VolatileStorage::Overlay), _) => (
            "is on an overlay that keeps changes in memory. When this board restarts, it loses all \
             changes made since the overlay was enabled",
            Some(
                "disable the overlay (`sudo raspi-config`, Performance Options, Overlay File System)",
            ),
        ),
        (None, Some(UnsuitableFs::Unsynced)) => (
            "is on an overlay that is mounted `volatile` and ignores every sync, so a power cut \
             loses acknowledged writes",
            Some("mount the overlay without `volatile`"),
        ),
        (None, Some(UnsuitableFs::Fat)) => (
            "is on FAT or exFAT. A power cut can damage the whole file system, and every user of \
             this board can read the data",
            None,
        ),
        (None, Some(UnsuitableFs::Network)) => (
            "is on a network file system. Solder stalls whenever that file system does not respond",
            None,
        ),
        (None, None) => return None,
    };
    Some(Hazard { problem, remedy })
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
