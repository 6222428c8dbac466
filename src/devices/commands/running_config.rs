//! Saves the configuration of a server that systemd does not run, for `fail-safe`.
//!
//! An edit of the config file must not leave a pump on when the server is killed. The service has
//! root's copy for that. Any other server with a `RUNTIME_DIRECTORY` saves its own copy there.

use std::fs::File;
use std::io::BufReader;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use rustix::process::geteuid;
use solder_base::system::{runtime_directory, write_atomic};
use solder_cli_base::systemd::config_copy;
use solder_config::Sources;

const FILE: &str = "running-config.json";

/// Returns `None` for the service, and without a runtime directory.
fn path() -> Option<PathBuf> {
    let dir = runtime_directory()?;
    config_copy::own_invocation().is_none().then(|| dir.join(FILE))
}

/// A failure is only a warning, because the copy matters only after an edit of the file.
pub(super) fn save(sources: &Sources) {
    let Some(path) = path() else { return };
    let json = serde_json::to_string(sources).expect("the crash handler has serialized them");

    if let Err(error) = write_atomic(&path, &json) {
        errln!("Warning: cannot write {}: {error}", path.display());
    }
}

/// Ignores another user's copy, because it names programs to run.
pub(super) fn load() -> Option<Sources> {
    let file = File::open(path()?).ok()?;
    if file.metadata().ok()?.uid() != geteuid().as_raw() {
        return None;
    }
    serde_json::from_reader(BufReader::new(file)).ok()
}
