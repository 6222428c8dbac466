//! Root's copy of the configuration that `solder.service` is running.
//!
//! Device programs and `fail-safe` run outside the server, and must not depend on a config file
//! that someone is editing. The server cannot hand them its configuration, because its user must
//! not be able to choose which program runs. So root writes a [`ConfigCopy`] as JSON before each
//! start and during each reload:
//!
//! ```text
//!   /run/solder-config.json        root:solder 0640   in use; needs no free disk space
//!   /etc/solder/.last-start.json   root:root   0600   survives a power cut; written if it changes
//! ```
//!
//! If the configuration is invalid at a start, the server runs the copy too (see `start_config`).

use std::env;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use serde::{Deserialize, Serialize};
use solder_base::system::{create_private, if_exists, with_suffix, write_atomic};
use solder_config::Sources;

pub const RUNTIME_FILE: &str = "/run/solder-config.json";
const DURABLE_FILE: &str = "/etc/solder/.last-start.json";

/// systemd points this link at the invocation ID, from `ExecStartPre=` until after `ExecStopPost=`.
const INVOCATION_LINK: &str = "/run/systemd/units/invocation:solder.service";

/// Callers report this as a warning, because the service must work on a full or read-only disk.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot write {DURABLE_FILE}: {0}. If the config file is invalid after a power cut, outputs \
     may stay on, or Solder may start with outdated settings."
)]
pub struct PersistError(io::Error);

#[derive(Clone, Serialize, Deserialize)]
pub struct ConfigCopy {
    /// systemd's ID of the start that this copy is for. It is empty in the durable file.
    invocation: String,
    /// False if a wrapper starts the server, so that its flags and environment are not known.
    pub is_complete: bool,
    pub sources: Sources,
    /// What a reload is about to replace `sources` with. Only the durable file has this. If it is
    /// set after a power cut, the server may have run either configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Sources>,
    /// The error in the config files or variables, if `sources` is an earlier configuration that
    /// runs in their place. Only the runtime file has this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback_reason: Option<String>,
}

impl ConfigCopy {
    pub fn new(sources: Sources, is_complete: bool) -> ConfigCopy {
        ConfigCopy {
            invocation: String::new(),
            is_complete,
            sources,
            next: None,
            fallback_reason: None,
        }
    }

    pub fn fallback(sources: Sources, reason: String) -> ConfigCopy {
        ConfigCopy { fallback_reason: Some(reason), ..ConfigCopy::new(sources, true) }
    }

    pub fn with_next(&self, next: Sources) -> ConfigCopy {
        ConfigCopy { next: Some(next), ..self.clone() }
    }

    /// Returns the copy for the latest start. A user's own unit file may not make one.
    pub fn current() -> Option<ConfigCopy> {
        let copy = read(RUNTIME_FILE)?;
        let is_stale =
            fs::read_link(INVOCATION_LINK).is_ok_and(|id| id != Path::new(&copy.invocation));
        (!is_stale).then_some(copy)
    }

    /// Returns the last copy that was made, which may be from before a reboot.
    pub fn previous() -> Option<ConfigCopy> {
        let copy = read(RUNTIME_FILE).or_else(|| read(DURABLE_FILE))?;
        // Each start decides for itself whether it needs a fallback.
        Some(ConfigCopy { fallback_reason: None, ..copy })
    }

    /// Makes this the current copy, which the group `gid` may read.
    pub fn activate(&self, invocation: &str, gid: Option<u32>) -> io::Result<()> {
        let copy = ConfigCopy { invocation: invocation.to_owned(), next: None, ..self.clone() };
        let temporary = with_suffix(Path::new(RUNTIME_FILE), ".new");

        let mut file = create_private(&temporary)?;
        file.write_all(&serde_json::to_vec(&copy)?)?;
        fchown(&file, None, gid)?;
        file.set_permissions(Permissions::from_mode(0o640))?;
        fs::rename(temporary, RUNTIME_FILE)
    }

    /// Atomically replaces this copy, which must be the current copy. Returns its successor.
    pub fn replace(&self, sources: Sources) -> io::Result<ConfigCopy> {
        let successor = ConfigCopy::new(sources, self.is_complete);
        let gid = fs::metadata(RUNTIME_FILE)?.gid();
        successor.activate(&self.invocation, Some(gid))?;
        Ok(successor)
    }

    /// Saves this copy for the next boot.
    pub fn persist(&self) -> Result<(), PersistError> {
        self.write_durable_file().map_err(PersistError)
    }

    fn write_durable_file(&self) -> io::Result<()> {
        let copy = ConfigCopy { invocation: String::new(), fallback_reason: None, ..self.clone() };
        let json = serde_json::to_string(&copy)?;
        if if_exists(fs::read(DURABLE_FILE))?.is_some_and(|saved| saved == json.as_bytes()) {
            return Ok(());
        }
        write_atomic(Path::new(DURABLE_FILE), &json)
    }
}

/// Returns the invocation ID of `solder.service`, if this process is part of that unit.
pub fn own_invocation() -> Option<String> {
    let own = env::var("INVOCATION_ID").ok()?;
    (fs::read_link(INVOCATION_LINK).ok()? == Path::new(&own)).then_some(own)
}

fn read(path: &str) -> Option<ConfigCopy> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}
