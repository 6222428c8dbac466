//! Polls the restarted service until the server reaches the state that a command waits for.

use std::time::{Duration, Instant};

use async_io::Timer;
use async_signal::{Signal, Signals};
use futures_lite::StreamExt as _;
use futures_lite::future::or;
use solder_base::system::local_server::{self, WAITING_PREFIX};
use solder_client::client::{Client, ClientError, Endpoint, Options};
use solder_config::Settings;

use super::deadline::{Deadline, NotReady};
use super::{Restart, SystemctlError, Unit, UnitState};
use crate::{CliError, CliResult, ErrorCode, Progress};

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// How long a server that needs no other board may take to start. The limit is generous, because a
/// slow board may have to read a large store from its SD card.
pub const START_TIMEOUT: Duration = Duration::from_secs(600);

/// The result of one poll of the server.
pub enum PollResult<T> {
    /// Keep waiting, for this reason.
    Pending(String),
    Done(T),
}

/// Why a command stopped waiting for the server.
#[derive(Debug, thiserror::Error)]
pub enum WaitError {
    #[error(transparent)]
    Systemctl(#[from] SystemctlError),
    #[error("the service failed to start. Run `journalctl --unit=solder` for details")]
    FailedSilently,
    /// The server has failed, and reported this status text to systemd.
    #[error("{status}")]
    Failed { status: String },
    /// Like `Failed`, because the cluster will never accept the board's data.
    #[error("{status}")]
    Rejected { status: String },
    #[error("the service is running but does not respond: {reason}")]
    Unresponsive { reason: String },
    #[error(
        "the server is not ready after {} min: {}",
        timeout.as_secs() / 60,
        if reason.is_empty() { "see `journalctl --unit=solder`" } else { reason }
    )]
    TimedOut { timeout: Duration, reason: String },
    #[error("interrupted while waiting for the server")]
    Interrupted,
}

/// A client of the service's server.
pub fn client(settings: &Settings) -> CliResult<Client> {
    let address =
        local_server::local_address(&settings.clients.listen_client).ok_or_else(|| {
            CliError::other("the service does not listen for clients. Check --listen-client-urls")
        })?;
    let endpoint: Endpoint = address.to_string().parse().map_err(CliError::other)?;
    Ok(Client::new(Options::new(vec![endpoint])))
}

/// Waits while the service starts. A server that waits for its cluster does not count as serving.
pub async fn is_serving(unit: &Unit, restart: &Restart) -> bool {
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        match unit.poll_state(restart) {
            Ok(UnitState::Ready) => return true,
            Ok(UnitState::Starting(status)) if status.starts_with(WAITING_PREFIX) => break,
            Ok(UnitState::Starting(_) | UnitState::Restarting) => Timer::after(POLL_INTERVAL).await,
            Ok(UnitState::Failed(_)) | Err(_) => break,
        };
    }
    false
}

/// Restarts the service after a command has undone its changes, and waits until it has started.
pub fn restart_after_rollback(unit: &Unit) -> CliResult {
    let restart = unit.restart()?;
    if async_io::block_on(is_serving(unit, &restart)) {
        errln!("Solder was restarted, which may have switched outputs. See `solder gpio list`");
    } else {
        errln!("Solder was restarted, but does not serve yet. See `systemctl status solder`");
    }
    Ok(())
}

/// Like `until` with `START_TIMEOUT`, for a command that catches `signals`. Also fails on SIGINT
/// and SIGTERM, so that the caller can roll back. After SIGHUP, which a lost SSH connection sends,
/// it keeps waiting.
pub fn until_interrupted<T>(
    unit: &Unit,
    restart: &Restart,
    signals: &mut Signals,
    check: impl AsyncFn() -> Result<PollResult<T>, ClientError>,
) -> CliResult<T> {
    let interrupted = async {
        signals.find(|signal| matches!(signal, Ok(Signal::Int | Signal::Term))).await;
        Err(CliError::from(WaitError::Interrupted).with_code(ErrorCode::Interrupted))
    };
    let ready = async { Ok(until(unit, restart, Some(START_TIMEOUT), check, |_| {}).await?) };
    async_io::block_on(or(interrupted, ready))
}

/// Calls `check` until it returns `Done`. Calls `report` with the reason for waiting whenever that
/// reason changes. `restart` identifies the service's previous run, so that it is not mistaken for
/// the new run.
///
/// Fails if the service fails, the server stays unresponsive, or `timeout` passes.
pub async fn until<T>(
    unit: &Unit,
    restart: &Restart,
    timeout: Option<Duration>,
    check: impl AsyncFn() -> Result<PollResult<T>, ClientError>,
    mut report: impl FnMut(&str),
) -> Result<T, WaitError> {
    let _progress = Progress::start("waiting for the server");
    let started = Instant::now();
    let mut deadline = Deadline::new(timeout);
    let mut reported = String::new();

    loop {
        let poll = match unit.poll_state(restart)? {
            UnitState::Restarting => NotReady::Waiting(String::new()),
            UnitState::Starting(reason) => NotReady::Waiting(reason),
            UnitState::Failed(status) if status.is_empty() => {
                return Err(WaitError::FailedSilently);
            }
            UnitState::Failed(status) if Unit::find().is_some_and(|now| now.is_rejected()) => {
                return Err(WaitError::Rejected { status });
            }
            UnitState::Failed(status) => return Err(WaitError::Failed { status }),
            UnitState::Ready => match check().await {
                Ok(PollResult::Done(done)) => return Ok(done),
                Ok(PollResult::Pending(reason)) => NotReady::Waiting(reason),
                Err(error) => NotReady::NoResponse(error.to_string()),
            },
        };

        let reason = deadline.check(poll, started.elapsed())?;
        if !reason.is_empty() && reason != reported {
            report(&reason);
            reported = reason;
        }
        Timer::after(POLL_INTERVAL).await;
    }
}
