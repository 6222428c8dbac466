//! `singleton release`: cleans up after `run`, which may have been killed at any point.
//!
//! The lease is revoked only after the floating IP and the unit are gone. If that cannot be
//! confirmed, the lease is left to expire, which happens after the address has expired.

use std::time::Duration;
use std::{env, fs};

use rustix::process::{Pid, Signal, getpid, kill_process};
use solder_client::client::{Client, ClientError};
use solder_client::internal::within;
use solder_client::rpc::LeaseRevokeRequest;

use super::error::Result;
use super::own_board::OwnBoard;
use super::report::Reporter;
use super::settings::SettingsFile;
use super::state_dir::StateDir;
use super::unit::Unit;
use super::{Connect, DO_NOT_RESTART, tool};

/// An unreachable cluster must not hold up a shutdown.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn release(name: &str, state: &StateDir, connect: Connect<'_>) -> Result {
    let own_unit = format!("solder-singleton@{name}.service");

    // The unit is killed even if these steps fail.
    let forbidden = state.forbid_start();
    let lease = remove_address(state).await;
    let unit = match state.unit()? {
        Some(name) => {
            let unit = Unit { name };
            unit.kill().await;
            unit
        }
        None => Unit::resolve(name).await?,
    };
    kill_leftovers(&own_unit);
    forbidden?;

    let client = SettingsFile::read(name)?.client(&unit.name, connect)?;
    if let Some(lease) = lease? {
        revoke(&client, lease).await;
    }

    // If another singleton controls the unit, this board's key belongs to that singleton.
    let Ok(_claim) = state.claim(&unit.name) else { return Ok(()) };
    // After a drain, systemd restarts even a singleton that is not enabled.
    let is_leaving = !state.is_drained() && is_retired(&own_unit).await;
    let error = if is_leaving { None } else { Some(state.history().error) };
    if let Err(error) = within(REQUEST_TIMEOUT, report(&client, &unit, error)).await {
        errln!("Warning: cannot report the singleton's state to the cluster: {error}");
    }
    Ok(())
}

/// Returns the lease, if the lock was held.
async fn remove_address(state: &StateDir) -> Result<Option<i64>> {
    let Some(held) = state.lease()? else { return Ok(None) };
    if let Some(ip) = held.floating_ip {
        ip.remove().await?;
    }
    Ok(Some(held.lease))
}

/// Kills the programs that `run` has left behind, such as a check that hangs. systemd could do
/// that, but it would wait for them before it runs `release`.
fn kill_leftovers(own_unit: &str) {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let group = groups.lines().find_map(|line| line.strip_prefix("0::"));
    let Some(group) = group.filter(|group| group.ends_with(own_unit)) else { return };

    let pids =
        fs::read_to_string(format!("/sys/fs/cgroup{group}/cgroup.procs")).unwrap_or_default();
    for pid in pids.lines().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)) {
        if pid != getpid() {
            // The process may have exited by now.
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

async fn revoke(client: &Client, lease: i64) {
    let request = LeaseRevokeRequest { id: lease };
    match within(REQUEST_TIMEOUT, client.lease_revoke(&request)).await {
        Ok(_) | Err(ClientError::Refused { code: ClientError::NOT_FOUND, .. }) => {}
        Err(error) => errln!("Cannot release the lock: {error}. It expires within its TTL"),
    }
}

/// Returns whether systemd will start the singleton neither now nor at the next boot.
async fn is_retired(own_unit: &str) -> bool {
    let was_stopped = env::var("SERVICE_RESULT").is_ok_and(|result| result == "success");
    let was_rejected =
        env::var("EXIT_STATUS").is_ok_and(|status| status.parse() == Ok(DO_NOT_RESTART as u8));
    if !was_stopped && !was_rejected {
        return false;
    }

    let output = tool::output("systemctl", &["is-enabled", "--", own_unit]).await;
    output.is_ok_and(|output| matches!(output.stdout.trim_ascii(), b"disabled" | b"masked"))
}

/// Publishes this board's last error. With `None`, removes the board from the singleton instead.
async fn report(client: &Client, unit: &Unit, error: Option<String>) -> Result<(), ClientError> {
    let board = OwnBoard::find(client).await?.name();
    let mut reporter = Reporter::new(client, &unit.name, board);
    match error {
        Some(error) => reporter.register(&error).await,
        None => reporter.unregister().await?,
    }
    Ok(())
}
