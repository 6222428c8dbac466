//! `solder serve`: runs the server on this board until it is stopped.

use rustix::process::{Signal, getppid, set_parent_process_death_signal};
use solder_base::logging::hide_secrets;
use solder_server::{config, run};

/// The environment variable that gives a demo member the PID of the demo process. The member exits with that process.
pub(crate) const PARENT_PID_VAR: &str = "SOLDER_DEMO_PROCESS";

pub(crate) fn run(flags: &config::Flags) -> Result<(), String> {
    if let Some(parent) = std::env::var_os(PARENT_PID_VAR) {
        exit_with_parent(&parent.to_string_lossy())?;
    }
    let served = config::load(flags).and_then(|settings| run::serve(&settings));
    // Report the error to systemd, so that `systemctl status` and `solder join` can show it.
    served.inspect_err(|error| run::notify::status(&hide_secrets(error)))
}

/// Makes the kernel kill this process when the thread that spawned it exits. No signal is sent if that has already
/// happened, so this also checks that the parent PID is still `parent`.
fn exit_with_parent(parent: &str) -> Result<(), String> {
    set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|error| format!("cannot arrange to exit with parent process {parent}: {error}"))?;
    let is_alive = getppid().is_some_and(|pid| pid.as_raw_nonzero().to_string() == parent);
    if is_alive { Ok(()) } else { Err(format!("parent process {parent} has exited")) }
}
