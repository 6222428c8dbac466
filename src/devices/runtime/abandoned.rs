//! Finds the outputs that were left on, and that the config no longer has a program for.

use std::collections::BTreeMap;
use std::path::Path;

use super::markers::Marker;
use super::program_file::{self, argument_checksums};
use super::settings::{DeviceSettings, HardwareKind};

/// Returns the names of the abandoned outputs. The marker of an output that was only renamed moves
/// to its new name, so this must run before the agent starts. Blocks.
pub fn find_abandoned_outputs(settings: Option<&DeviceSettings>, data_dir: &Path) -> Vec<String> {
    let mut programs = settings.map_or_else(BTreeMap::new, |settings| settings.devices.clone());
    programs.retain(|_, device| matches!(device.kind, HardwareKind::Program(_)));
    let checksums = argument_checksums(&programs);
    let old_checksums = program_file::read(data_dir);

    let mut abandoned = Vec::new();
    for name in Marker::all_left_on(data_dir) {
        let old_checksum = old_checksums.get(&name);
        let is_in_use = programs.contains_key(&name);
        if is_in_use && checksums.get(&name) == old_checksum {
            continue;
        }

        match checksums.iter().find(|(_, checksum)| Some(*checksum) == old_checksum) {
            Some((new_name, _)) => {
                let moved = Marker::left_on(data_dir, new_name)
                    .set(true)
                    .and_then(|()| Marker::left_on(data_dir, &name).set(is_in_use));
                if let Err(error) = moved {
                    log::warn!("cannot record that {new_name} may be on: {error}");
                }
            }
            // The edited program takes over, for example because the plug has a new address.
            None if is_in_use => {}
            None => abandoned.push(name),
        }
    }
    abandoned
}
