//! Tells the user about the rules and limits that outlive a removed device.
//!
//! The server pauses the automations that switch the device. Its limit stays, and so do the rules
//! that read the device: one of them may raise an alarm while the device is unknown.

use solder_device_logic::{Automation, DeviceName};

use super::cleanup;
use super::local_server::LocalServer;
use super::stored_keys::{StoredKey, StoredKeys};
use crate::suggestions::command_for;

/// Lists what still refers to a removed device.
pub(crate) async fn print_remaining(device: &DeviceName, server: &LocalServer) {
    let stored = match server.stored_keys().await {
        Ok(stored) => stored,
        Err(error) => {
            errln!("Warning: cannot check for rules that refer to {device}: {error}");
            return;
        }
    };

    // Without a quorum, the store does not show the pause yet.
    if automations_of(device, &stored).next().is_some() {
        errln!("Paused the rules and wires that switch {device}.");
    }

    if let Some(script) = cleanup::script(device, &stored) {
        errln!(
            "Rules or limits still refer to {device}. Unless they are paused, they apply to the \
             next device with that name. If it is safe to do without them, remove only those \
             references:\n{script}"
        );
    }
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
