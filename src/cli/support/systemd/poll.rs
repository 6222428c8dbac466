//! Polls the restarted service until the server reaches the state that a command waits for.

use std::thread::sleep;
use std::time::{Duration, Instant};

use solder_base::system::local_server;
use solder_client::client::{Client, ClientError, Endpoint, Options};
use solder_server::config::Settings;

use super::{Restart, Unit, UnitState};

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// A server that has reported readiness should respond. So polling fails once requests have failed for this long
/// without a success in between.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(30);

/// The result of one poll of the server.
pub(crate) enum PollResult<T> {
    /// Keep waiting, for this reason.
    Pending(String),
    Done(T),
    /// Waiting cannot help, for this reason.
    Failed(String),
}

/// A client of the service's server.
pub(crate) fn client(settings: &Settings) -> Result<Client, String> {
    let address = local_server::local_address(&settings.listen_client)
        .ok_or("the service does not listen for clients. Check --listen-client-urls")?;
    let endpoint: Endpoint = address.to_string().parse()?;
    Ok(Client::new(Options::new(vec![endpoint])))
}

/// Calls `check` until it returns `Done`. Calls `report` with the reason for waiting whenever that reason changes.
///
/// Fails if the service fails, `check` returns `Failed`, or every request fails for `UNRESPONSIVE_MAX`.
pub(crate) fn until<T>(
    unit: &Unit,
    restart: &Restart,
    check: impl AsyncFn() -> Result<PollResult<T>, ClientError>,
    mut report: impl FnMut(&str),
) -> Result<T, String> {
    let mut reported = String::new();
    let mut failing_since = None;
    loop {
        let reason = match unit.poll_state(restart)? {
            UnitState::Restarting => String::new(),
            UnitState::Starting(reason) => reason,
            UnitState::Failed(reason) if reason.is_empty() => {
                return Err(
                    "the service failed to start. Run `journalctl --unit=solder` for details".to_owned()
                );
            }
            UnitState::Failed(reason) => return Err(reason),
            UnitState::Ready => match async_io::block_on(check()) {
                Ok(PollResult::Done(done)) => return Ok(done),
                Ok(PollResult::Failed(reason)) => return Err(reason),
                Ok(PollResult::Pending(reason)) => {
                    failing_since = None;
                    reason
                }
                Err(error) => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() > UNRESPONSIVE_MAX {
                        return Err(format!("the service is running but does not respond: {error}"));
                    }
                    String::new()
                }
            },
        };
        if !reason.is_empty() && reason != reported {
            report(&reason);
            reported = reason;
        }
        sleep(POLL_INTERVAL);
    }
}
