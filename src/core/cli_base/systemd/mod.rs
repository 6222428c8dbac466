//! Queries and controls this board's `solder.service` through `systemctl`. The submodules load the
//! service's settings, reload it, and wait for it after a restart.

pub mod config_copy;
pub mod config_edit;
mod deadline;
pub mod environment;
pub mod exec_start;
pub mod next_start;
mod own_unit;
pub mod poll;
pub mod reload;
pub mod service_user;
pub mod settings;

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use solder_base::system::is_own_address;
use solder_base::system::local_server::{NOT_SERVING_PREFIX, REJECTED_ERRNO, WAITING_PREFIX};
use solder_client::client::Endpoint;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::SERVER_DOWN;

use self::config_copy::ConfigCopy;
pub use self::own_unit::OwnUnit;
pub use self::reload::reload_service;
use crate::progress;

const UNIT: &str = "solder.service";

/// The `RuntimeDirectory` of `solder.service`.
pub const RUNTIME_DIR: &str = "/run/solder";

/// Where the operator's units and drop-ins are.
pub const UNITS_DIR: &str = "/etc/systemd/system";

const PROPERTIES: &str = "--property=LoadState,ActiveState,SubState,StatusText,InvocationID,\
                          User,Group,SupplementaryGroups,Environment,ConfigurationDirectory,\
                          StateDirectory,StatusErrno,EnvironmentFiles,UnsetEnvironment,ExecStart";

#[derive(Debug, thiserror::Error)]
pub enum SystemctlError {
    #[error("cannot run systemctl: {0}")]
    Spawn(io::Error),
    #[error("systemctl {verb}: {stderr}")]
    Failed { verb: String, stderr: String },
    #[error(
        "a restore was interrupted, so the server does not start. Repeat `solder restore` or \
         `solder join --from-backup` with the same full backup"
    )]
    UnfinishedRestore,
}

/// The properties of `solder.service` at the time of `find`.
#[derive(Default)]
pub struct Unit {
    properties: BTreeMap<String, String>,
    /// The service is active, starting or reloading.
    pub is_running: bool,
}

/// Holds the systemd invocation ID from before a restart. The default value means that there was no
/// restart.
#[derive(Default)]
pub struct Restart {
    old_invocation: String,
}

/// The current state of the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnitState {
    /// The old process is still stopping, or the new process has not started.
    Restarting,
    /// The server is not ready yet. Holds its status text.
    Starting(String),
    Ready,
    /// The process has exited, waits for the operator, or runs a fallback. Holds the reason.
    Failed(String),
}

impl Unit {
    /// Returns `None` if there is no such unit or no systemd.
    pub fn find() -> Option<Unit> {
        let properties = show_properties().ok()?;
        if properties.get("LoadState")? == "not-found" {
            return None;
        }

        let active_state = properties.get("ActiveState").map_or("", String::as_str);
        let is_running = matches!(active_state, "active" | "activating" | "reloading");
        Some(Unit { properties, is_running })
    }

    /// The value of one of the `PROPERTIES`. It is empty if the unit does not set it.
    fn property(&self, name: &str) -> &str {
        self.properties.get(name).map_or("", String::as_str)
    }

    /// Whether the server has reported that its cluster will never accept its data.
    fn is_rejected(&self) -> bool {
        self.property("StatusErrno").parse() == Ok(REJECTED_ERRNO)
    }

    /// A file that exists while the board has only some files of a backup. systemd does not start
    /// the service then.
    pub fn unfinished_restore(&self) -> PathBuf {
        self.config_dir().join(".unfinished-restore")
    }

    pub fn check_no_unfinished_restore(&self) -> Result<(), SystemctlError> {
        if self.unfinished_restore().exists() {
            Err(SystemctlError::UnfinishedRestore)
        } else {
            Ok(())
        }
    }

    /// Restarts the service without waiting. `poll_state` tells when the server is ready.
    pub fn restart(&self) -> Result<Restart, SystemctlError> {
        self.check_no_unfinished_restore()?;
        let old_invocation = show_properties()?.remove("InvocationID").unwrap_or_default();
        systemctl(&["restart", "--no-block", UNIT])?;
        Ok(Restart { old_invocation })
    }

    /// Stops the service and waits until the process has exited.
    pub fn stop(&self) -> Result<(), SystemctlError> {
        progress::during("stopping the service", || systemctl(&["stop", UNIT]))?;
        Ok(())
    }

    pub fn poll_state(&self, restart: &Restart) -> Result<UnitState, SystemctlError> {
        let state = parse_state(&show_properties()?, &restart.old_invocation);

        // The caller expects the server to run the config files, which it may just have edited.
        if state == UnitState::Ready
            && let Some(error) = ConfigCopy::current().and_then(|copy| copy.fallback_reason)
        {
            return Ok(UnitState::Failed(error));
        }
        Ok(state)
    }
}

/// Explains why these endpoints accept no connections. If the service is installed, the advice
/// avoids `solder serve`, which would start a second, empty store.
pub fn server_down<'a>(endpoints: impl IntoIterator<Item = &'a str>) -> Condition {
    if !endpoints.into_iter().any(is_local_endpoint) {
        return SERVER_DOWN.with("check that a server is running there", "");
    }
    let Some(unit) = Unit::find() else {
        let advice =
            "start a server with `solder serve`, or connect to a cluster with `solder login`";
        return SERVER_DOWN.with(advice, "");
    };

    let status = unit.property("StatusText");
    let last = if status.is_empty() { String::new() } else { format!(" ({status})") };
    let will_restart = unit.property("SubState").starts_with("auto-restart");

    if let Err(error) = unit.check_no_unfinished_restore() {
        SERVER_DOWN.with(error.to_string(), "")
    } else if will_restart || unit.property("ActiveState") == "failed" {
        SERVER_DOWN.with(
            format!("the solder service has failed{last}"),
            "check the log with `sudo journalctl -u solder`, fix the problem, then run \
             `sudo systemctl restart solder`",
        )
    } else if unit.property("ActiveState") == "deactivating" {
        SERVER_DOWN
            .with("the solder service is stopping or restarting", "see `systemctl status solder`")
    } else if unit.is_running {
        SERVER_DOWN.with(
            format!("the solder service is starting, or listens on another address{last}"),
            "see `systemctl status solder`",
        )
    } else {
        SERVER_DOWN.with("the solder service is stopped", "run `sudo systemctl start solder`")
    }
}

pub fn is_local_endpoint(endpoint: &str) -> bool {
    let Ok(endpoint) = Endpoint::parse_with_unix_sockets(endpoint) else { return false };
    endpoint.name() == "localhost" || endpoint.name().parse().is_ok_and(is_own_address)
}

/// Maps systemd's properties to a state. While the invocation ID is still `old_invocation`, they
/// describe the old process.
fn parse_state(properties: &BTreeMap<String, String>, old_invocation: &str) -> UnitState {
    let property = |name: &str| properties.get(name).map(String::as_str).unwrap_or_default();
    let status_text = || property("StatusText").to_owned();
    if property("InvocationID") == old_invocation {
        return UnitState::Restarting;
    }

    // "active" does not imply that the server serves. Its status text says if it is still waiting.
    match (property("ActiveState"), property("SubState")) {
        ("active", _) if property("StatusText").starts_with(WAITING_PREFIX) => {
            UnitState::Starting(status_text())
        }
        ("active", _) => match property("StatusText").strip_prefix(NOT_SERVING_PREFIX) {
            Some(reason) => UnitState::Failed(reason.to_owned()),
            None => UnitState::Ready,
        },
        ("activating", "auto-restart") | ("failed" | "inactive", _) => {
            UnitState::Failed(status_text())
        }
        ("activating", _) => UnitState::Starting(status_text()),
        _ => UnitState::Restarting,
    }
}

fn show_properties() -> Result<BTreeMap<String, String>, SystemctlError> {
    let shown = systemctl(&["show", PROPERTIES, UNIT])?;

    let mut properties = BTreeMap::<String, String>::new();
    for (key, value) in shown.lines().filter_map(|line| line.split_once('=')) {
        match properties.get_mut(key) {
            // Each file has its own line.
            Some(files) if key == "EnvironmentFiles" => files.extend(["\n", value]),
            _ => _ = properties.insert(key.into(), value.into()),
        }
    }
    Ok(properties)
}

pub fn systemctl(args: &[&str]) -> Result<String, SystemctlError> {
    // With its own process group, systemctl does not receive Ctrl-C, which could otherwise
    // interrupt a command that is undoing its changes.
    let output = Command::new("systemctl")
        .args(args)
        .stdin(Stdio::null())
        .process_group(0)
        .output()
        .map_err(SystemctlError::Spawn)?;

    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(SystemctlError::Failed { verb: args[0].to_owned(), stderr });
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_as_systemd_names_them() {
        let state = |id: &str, active: &str, sub: &str, text: &str| {
            let pairs = [
                ("InvocationID", id),
                ("ActiveState", active),
                ("SubState", sub),
                ("StatusText", text),
            ];
            parse_state(&pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into(), "1")
        };
        assert_eq!(state("1", "active", "running", "why"), UnitState::Restarting);
        assert_eq!(state("1", "deactivating", "stop-sigterm", "why"), UnitState::Restarting);
        assert_eq!(state("2", "activating", "start", "why"), UnitState::Starting("why".into()));
        assert_eq!(
            state("2", "activating", "auto-restart", "why"),
            UnitState::Failed("why".into())
        );
        assert_eq!(state("2", "active", "running", "why"), UnitState::Ready);
        let waiting = "waiting to join the cluster: no member responds";
        assert_eq!(state("2", "active", "running", waiting), UnitState::Starting(waiting.into()));
        let held = format!("{NOT_SERVING_PREFIX}it was removed");
        assert_eq!(
            state("2", "active", "running", &held),
            UnitState::Failed("it was removed".into())
        );
    }
}
