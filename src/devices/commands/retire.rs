//! Switches off the outputs that a start of the service leaves behind, for `solder copy-config`.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use solder_base::system::{if_exists, write_atomic};
use solder_cli::print_notice;
use solder_config::ProgramSettings;
use solder_device_runtime::{Marker, retire_programs};

use crate::server::abandoned_outputs::FILE;
use crate::settings::HasDevices as _;

/// Root writes the file, and the server reads it as another user.
const FILE_MODE: u32 = 0o644;

/// Drives the outputs that `new` removes or redefines to their safe level, if they may still be on.
/// Leaves out the devices that `skipped` defines in the same way.
pub(super) fn retire_outputs(
    old: &ProgramSettings,
    new: &ProgramSettings,
    skipped: Option<&ProgramSettings>,
) {
    // The socket leads to the systemd unit that runs device programs. Without it, they would be
    // children of this process, and run as root.
    let Some(mut devices) = old.devices().filter(|old| old.command_socket.is_some()).cloned()
    else {
        return;
    };
    if let Some(skipped) = skipped.and_then(|skipped| skipped.devices()) {
        devices.devices.retain(|name, device| skipped.devices.get(name) != Some(device));
    }

    let results = retire_programs(&devices, new.devices(), &old.data_dir);
    for (name, result) in results {
        // The server takes over a redefined output, and reports its failures.
        let successor = new.devices().and_then(|new| new.devices.get(&name));
        if result.is_err()
            && successor.is_none()
            && let Err(error) = record_abandoned(&name)
                .and_then(|()| Marker::left_on(&old.data_dir, &name).set(false))
        {
            errln!("Warning: cannot move {name} to {FILE}: {error}");
        }

        match result {
            Ok(level) => print_notice(format_args!("{name} is {level}")),
            Err(error) => {
                errln!("Warning: {name} was removed or redefined, and may still be on: {error}")
            }
        }
    }
}

/// Adds an output to the file of abandoned outputs. The caller must be root.
fn record_abandoned(name: &str) -> io::Result<()> {
    let listed = if_exists(fs::read_to_string(FILE))?.unwrap_or_default();
    let mut names: BTreeSet<&str> = listed.lines().collect();
    names.insert(name);
    let text = Vec::from_iter(names).join("\n") + "\n";

    write_atomic(Path::new(FILE), &text)?;
    fs::set_permissions(FILE, Permissions::from_mode(FILE_MODE))
}
