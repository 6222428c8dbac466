//! `solder serve`: runs the server on this board until it is stopped.

use solder_base::logging::hide_secrets;
use solder_server::{config, run};

/// The environment variable that gives a demo member the PID of the demo process. The member exits with that process.
pub(crate) const PARENT_PID_VAR: &str = "SOLDER_DEMO_PROCESS";

pub(crate) fn run(flags: &config::Flags) -> Result<(), String> {
    if let Ok(parent) = std::env::var(PARENT_PID_VAR) {
        crate::child::exit_with_parent(parent.parse().unwrap_or(-1))
            .map_err(|error| format!("parent process {parent} has exited: {error}"))?;
    }
    let served = config::load(flags).and_then(|settings| run::serve(&settings));
    // Report the error to systemd, so that `systemctl status` and `solder join` can show it.
    served.inspect_err(|error| run::notify::status(&hide_secrets(error)))
}
