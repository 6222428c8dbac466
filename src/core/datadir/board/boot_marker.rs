//! Tells a power cut from a restart of the process and from a clean reboot. A running member has
//! one empty file, which needs no free block, and removes it when it stops:
//!
//! ```text
//!   data-dir/db/running-5d2b7a41f3869c0e      the ID of the machine's boot
//! ```
//!
//! | found at startup | what has happened |
//! |---|---|
//! | no marker | The member has stopped cleanly |
//! | the marker of this boot | Only the process has crashed |
//! | the marker of another boot | The board has lost power, or its kernel has crashed |
//!
//! The marker of another boot stays until the member has heard from a leader, so that no restart
//! before then forgets the power cut. Only the creation of a marker is synced. If another change is
//! lost, the power has failed, and the old marker records that.

use std::path::{Path, PathBuf};
use std::{fs, io};

use solder_base::system::{create_private, if_exists, sync_directory};

use crate::clock::boot_id;

const PREFIX: &str = "running-";

/// Marks the member as running. Returns whether it has lost power.
pub fn on_start(dir: &Path) -> bool {
    let has_lost_power = list(dir).and_then(|markers| {
        if markers.is_empty() {
            create_private(&own_path(dir))?.sync_all()?;
            sync_directory(dir)?;
        }
        Ok(markers.iter().any(|marker| *marker != own_path(dir)))
    });

    // A member that cannot keep the marker cannot rule out a power cut.
    has_lost_power.unwrap_or_else(|error| {
        log::warn!("cannot record this boot in {}: {error}", dir.display());
        true
    })
}

/// Replaces the marker of an earlier boot with the marker of this boot.
pub fn forget_power_cut(dir: &Path) {
    let rename = |marker| fs::rename(marker, own_path(dir));
    if let Err(error) = list(dir).and_then(|markers| markers.into_iter().try_for_each(rename)) {
        log::warn!("cannot record this boot in {}: {error}", dir.display());
    }
}

pub fn on_clean_stop(dir: &Path) {
    if let Err(error) = if_exists(fs::remove_file(own_path(dir))) {
        log::warn!("cannot remove {}: {error}", own_path(dir).display());
    }
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut markers = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            markers.push(entry.path());
        }
    }
    Ok(markers)
}

fn own_path(dir: &Path) -> PathBuf {
    dir.join(format!("{PREFIX}{}", boot_id()))
}
