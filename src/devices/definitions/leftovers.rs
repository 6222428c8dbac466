//! Handles the rules and limits that outlive a removed device.
//!
//! The next device with its name may be other hardware, so the automations that switch it are
//! paused. Its limit stays, because a limit switches nothing on. The rules that read the device
//! also stay: one of them may raise an alarm while the device is unknown.

use solder_device_logic::{Automation, DeviceName};
use solder_process::{CliError, CliResult};

use super::cleanup;
use super::local_server::LocalServer;
use super::stored_keys::{StoredKey, StoredKeys};
use crate::suggestions::command_for;

/// Pauses the automations of a removed device, and lists what still refers to it. Returns whether
/// any automation was paused.
pub(crate) async fn pause_and_list(device: &DeviceName, server: &LocalServer) -> bool {
    let stored = match server.stored_keys().await {
        Ok(stored) => stored,
        Err(error) => {
            errln!("Warning: cannot check for rules that refer to {device}: {error}");
            return false;
        }
    };

    let has_paused = pause(device, &stored, server).await.unwrap_or_else(|error| {
        errln!("Warning: cannot pause the rules of {device}: {error}. Run this command again.");
        false
    });
    if has_paused {
        errln!("Paused the rules and wires that switch {device}.");
    }

    if let Some(script) = cleanup::script(device, &stored) {
        errln!(
            "Rules or limits still refer to {device}. Unless they are paused, they apply to the \
             next device with that name. If it is safe to do without them, remove only those \
             references:\n{script}"
        );
    }
    has_paused
}

async fn pause(device: &DeviceName, stored: &StoredKeys, server: &LocalServer) -> CliResult<bool> {
    let active: Vec<_> = automations_of(device, stored).filter(|(_, it)| !it.is_paused).collect();
    if active.is_empty() {
        return Ok(false);
    }
    if !server.has_quorum().await {
        return Err(CliError::other("this board has no quorum"));
    }

    for (key, automation) in active {
        let paused = Automation { is_paused: true, ..automation };
        server.replace_value(key, &paused.to_string()).await?;
    }
    Ok(true)
}

/// Says what a new device has inherited from an earlier device with its name.
pub(crate) async fn print_inherited(device: &DeviceName, server: &LocalServer) {
    let Ok(stored) = server.stored_keys().await else { return };
    if stored.naming(device).next().is_some() {
        errln!("Note: rules or limits already refer to {device}. See `solder gpio automations`.");
    }

    for (key, _) in automations_of(device, &stored).filter(|(_, it)| it.is_paused) {
        let command = command_for(device, &key.part);
        errln!("Note: an automation is paused. To resume it, run `{command} --resume`.");
    }
}

/// Returns the valid automations that switch `output`.
fn automations_of<'a>(
    output: &'a DeviceName,
    stored: &'a StoredKeys,
) -> impl Iterator<Item = (&'a StoredKey, Automation)> {
    stored
        .naming(output)
        .filter(move |key| key.output == *output && key.part.is_automation())
        .filter_map(|key| Some((key, Automation::parse(&key.part, &key.value).ok()?)))
}
