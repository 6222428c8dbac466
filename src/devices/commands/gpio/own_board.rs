//! Looks up devices so that those of the server's own board do not depend on its store.
//!
//! The server lists its own devices from memory. The list of all boards only adds details to them,
//! such as labels and other boards' readings, so a command waits only briefly for that list.

use std::time::Duration;

use solder_base::signal::within;
use solder_cli::Session;
use solder_cli_base::CliResult;
use solder_device_logic::Overview;

use super::{lookup, requests};

const DETAILS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct KnownDevices {
    pub(super) overview: Overview,
    /// If false, the overview has only the server's own board.
    pub(super) has_all_boards: bool,
}

/// Returns an overview in which to look up these full names.
pub(super) async fn read_for(
    names: &[impl AsRef<str>],
    session: &Session,
) -> CliResult<KnownDevices> {
    let own = read_own(session).await?;
    if names.iter().all(|name| lookup(name.as_ref(), &own).is_ok()) {
        return Ok(add_other_boards(own, session).await);
    }
    Ok(KnownDevices { overview: requests::overview(session).await?, has_all_boards: true })
}

/// Returns all boards, or only the server's own board with a note if it cannot list the others.
pub(super) async fn read_all_or_own(session: &Session) -> CliResult<Overview> {
    let mut own = read_own(session).await?;
    match requests::overview(session).await {
        Err(_) if !own.devices.is_empty() => {
            own.notes.push("the store is unavailable, so other boards are not shown".to_owned());
            Ok(own)
        }
        result => result,
    }
}

/// Returns the server's own board.
pub(super) async fn read_own(session: &Session) -> CliResult<Overview> {
    let timeout = session.client.options().command_timeout;
    match session.client.request_text_with_failover("GET", "/devices?local", timeout).await {
        Ok(body) => requests::parse_overview(&body),
        Err(error) => Err(requests::request_error(error).of_read()),
    }
}

/// Replaces the server's own board with all boards, if the server can list them promptly.
pub(super) async fn add_other_boards(own: Overview, session: &Session) -> KnownDevices {
    // This does not fail over, because another server may know less about these devices.
    let response = within(DETAILS_TIMEOUT, session.client.request_text("GET", "/devices")).await;
    if let Some(Ok(body)) = response
        && let Ok(overview) = requests::parse_overview(&body)
    {
        return KnownDevices { overview, has_all_boards: true };
    }
    KnownDevices { overview: own, has_all_boards: false }
}
