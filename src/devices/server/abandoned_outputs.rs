//! Warns about outputs that were removed from the configuration and may still be on.
//!
//! The board's record has a marker for each such output. If `solder copy-config` fails to switch an
//! output off, it moves the name to a file of root's, with one name per line. Solder no longer
//! controls these outputs, so the files stay until the operator deletes them.

use std::fs;
use std::path::Path;

use solder_base::system::if_exists;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::OUTPUT_ABANDONED;
use solder_daemon::notify;

pub(crate) const FILE: &str = "/etc/solder/abandoned-outputs";

/// `marked` has the name and the marker file of each output in the board's record.
pub(super) fn warning(marked: Vec<(String, String)>) -> Option<Condition> {
    let (mut names, mut files): (Vec<String>, Vec<String>) = marked.into_iter().unzip();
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
