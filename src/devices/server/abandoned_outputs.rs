//! Warns about outputs that were removed from the configuration and may still be on.
//!
//! The board's record has a marker for each such output. If `solder copy-config` fails to switch an
//! output off, it moves the name to a file of root's, with one name per line. Solder no longer
//! controls these outputs, so the files stay until the operator deletes them.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use solder_base::system::{if_exists, write_atomic};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::OUTPUT_ABANDONED;
use solder_config::Settings;
use solder_daemon::notify;
use solder_device_runtime::{Marker, find_abandoned_outputs};

use crate::settings::HasDevices as _;

pub(crate) const FILE: &str = "/etc/solder/abandoned-outputs";

/// Root writes the file, and the server reads it as another user.
const FILE_MODE: u32 = 0o644;

/// Adds an output to the file. The caller must be root.
pub(crate) fn record(name: &str) -> io::Result<()> {
    let listed = if_exists(fs::read_to_string(FILE))?.unwrap_or_default();
    let mut names: BTreeSet<&str> = listed.lines().collect();
    names.insert(name);
    let text = Vec::from_iter(names).join("\n") + "\n";

    write_atomic(Path::new(FILE), &text)?;
    fs::set_permissions(FILE, Permissions::from_mode(FILE_MODE))
}

pub(super) fn warning(settings: &Settings) -> Option<Condition> {
    let mut names = Vec::new();
    let mut files = Vec::new();
    for name in find_abandoned_outputs(settings.devices(), &settings.data_dir) {
        files.push(Marker::left_on(&settings.data_dir, &name).path().display().to_string());
        names.push(name);
    }
    if let Some(listed) = listed_names() {
        names.push(listed);
        files.push(FILE.to_owned());
    }
    if names.is_empty() {
        return None;
    }

    let names = names.join(", ");
    Some(OUTPUT_ABANDONED.with(
        format!("outputs that were removed from the config file may still be on: {names}"),
        format!("switch them off by hand, then delete {} and restart Solder", files.join(", ")),
    ))
}

fn listed_names() -> Option<String> {
    // The file is about the installed service, not about a server that was started by hand.
    if !notify::has_service_manager() {
        return None;
    }

    match if_exists(fs::read_to_string(FILE)) {
        Ok(Some(listed)) => Some(Vec::from_iter(listed.lines()).join(", ")),
        // A power cut may have left the file readable only by root.
        Err(_) if Path::new(FILE).exists() => Some(format!("see {FILE}")),
        Ok(None) | Err(_) => None,
    }
}
