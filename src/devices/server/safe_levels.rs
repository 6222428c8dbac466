//! Keeps outputs off while the board cannot serve, or is no longer a member.

use solder_base::blocking::unblock;
use solder_config::Settings;
use solder_device_logic::Level;
use solder_device_runtime::{HardwareError, Marker, find_abandoned_outputs};
use solder_member::Member;

use crate::settings::HasDevices as _;

/// Drives the outputs that may have been left on to their safe level. The agent must not be
/// running. Returns false if an output has failed.
pub(super) async fn make_outputs_safe(settings: &Settings) -> bool {
    let Some(local) = settings.devices().cloned() else { return true };
    let data_dir = settings.data_dir.clone();
    let results =
        unblock(move || solder_device_runtime::drive_to_safe_levels(&local, &data_dir)).await;

    log_safe_levels(&results);
    results.iter().all(|(_, result)| result.is_ok())
}

pub(super) fn log_safe_levels(results: &[(String, Result<Level, HardwareError>)]) {
    for (name, result) in results {
        match result {
            Ok(level) => log::info!("{name} is at its safe level: {level}"),
            Err(error) => log::error!("cannot drive {name} to its safe level: {error}"),
        }
    }
}

/// Returns the outputs that may be on although the settings lack them, each with its marker file.
pub(super) fn marked_as_abandoned(settings: &Settings) -> Vec<(String, String)> {
    let mut outputs = Vec::new();
    for name in find_abandoned_outputs(settings.devices(), &settings.data_dir) {
        let marker = Marker::left_on(&settings.data_dir, &name).path();
        outputs.push((name, marker.display().to_string()));
    }
    outputs
}

/// Returns true if this board has devices, and its cluster has removed or rejected it.
pub(super) fn was_rejected(member: &Member, settings: &Settings) -> bool {
    if !settings.has_devices() {
        return false;
    }
    member.membership().was_removed(member.id()) || Marker::rejected(&settings.data_dir).is_set()
}

/// Records for later starts whether the cluster has rejected this board.
pub(super) async fn set_rejected(settings: &Settings, is_rejected: bool) {
    if !settings.has_devices() {
        return;
    }

    let marker = Marker::rejected(&settings.data_dir);
    if let Err(error) = unblock(move || marker.set(is_rejected)).await {
        log::warn!(
            "cannot record whether this board's outputs may resume at the next start: {error}"
        );
    }
}
