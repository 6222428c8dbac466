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

pub const FILE: &str = "/etc/solder/abandoned-outputs";

/// Root writes the file, and the server reads it as another user.
const FILE_MODE: u32 = 0o644;

/// Adds an output to the file. The caller must be root.
pub fn record(name: &str) -> io::Result<()> {
    let listed = if_exists(fs::read_to_string(FILE))?.unwrap_or_default();
    let mut names: BTreeSet<&str> = listed.lines().collect();
    names.insert(name);
    let text = Vec::from_iter(names).join("\n") + "\n";

    write_atomic(Path::new(FILE), &text)?;
    fs::set_permissions(FILE, Permissions::from_mode(FILE_MODE))
}
