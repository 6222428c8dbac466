//! Polls the restarted service until the server reaches the state that a command waits for.

use std::time::{Duration, Instant};

use async_io::Timer;
use async_signal::{Signal, Signals};
use futures_lite::StreamExt as _;
use futures_lite::future::or;
use solder_base::system::local_server;
use solder_client::client::{Client, ClientError, Endpoint, Options};
use solder_server::config::Settings;

use super::deadline::Deadline;
use super::{Restart, Unit, UnitState};
use crate::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// How long a server that needs no other board may take to start. The limit is generous, because a
/// slow board may have to read a large store from its SD card.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(600);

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

/// Like `until` with `START_TIMEOUT`, for a command that catches `signals`. Also fails on SIGINT
/// and SIGTERM, so that the caller can roll back. After SIGHUP, which a lost SSH connection sends,
/// it keeps waiting.
pub(crate) fn until_interrupted<T>(
    unit: &Unit,
    restart: &Restart,
    signals: &mut Signals,
    check: impl AsyncFn() -> Result<PollResult<T>, ClientError>,
) -> Result<T, String> {
    let interrupted = async {
        signals.find(|signal| matches!(signal, Ok(Signal::Int | Signal::Term))).await;
        Err("interrupted while waiting for the server".to_owned())
    };
    async_io::block_on(or(interrupted, until(unit, restart, Some(START_TIMEOUT), check, |_| {})))
}

/// Calls `check` until it returns `Done`. Calls `report` with the reason for waiting whenever that
/// reason changes.
///
/// Fails if the service fails, `check` returns `Failed`, the server stays unresponsive, or
/// `timeout` passes.
pub(crate) async fn until<T>(
    unit: &Unit,
    restart: &Restart,
    timeout: Option<Duration>,
    check: impl AsyncFn() -> Result<PollResult<T>, ClientError>,
    mut report: impl FnMut(&str),
) -> Result<T, String> {
    let _progress = Progress::start("waiting for the server");
    let (started, mut deadline) = (Instant::now(), Deadline::new(timeout));
    let mut reported = String::new();
    loop {
        let poll = match unit.poll_state(restart)? {
            UnitState::Restarting => Ok(String::new()),
            UnitState::Starting(reason) => Ok(reason),
            UnitState::Failed(reason) if reason.is_empty() => {
                return Err(
                    "the service failed to start. Run `journalctl --unit=solder` for details"
                        .to_owned(),
                );
            }
            UnitState::Failed(reason) => return Err(reason),
            UnitState::Ready => match check().await {
                Ok(PollResult::Done(done)) => return Ok(done),
                Ok(PollResult::Failed(reason)) => return Err(reason),
                Ok(PollResult::Pending(reason)) => Ok(reason),
                Err(error) => Err(error.to_string()),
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
