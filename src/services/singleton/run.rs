//! `singleton run`: one attempt to get the lock and run the unit.
//!
//! 1. Check the settings, and keep the unit from running without the lock.
//! 2. After a failure, pause outside the lock's queue, so that other boards get their turn.
//! 3. Wait for the lock, and hold it. Once the unit may have started, only `release` gives it up.

use std::cell::RefCell;
use std::fs::File;
use std::future::pending;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use async_io::Timer;
use async_signal::Signals;
use futures_lite::StreamExt as _;
use futures_lite::future::or;
use sd_notify::NotifyState;
use solder_base::input;
use solder_base::signal::{returning, within};
use solder_cli_base::child;
use solder_client::client::Client;
use solder_client::internal::Turn;
use solder_client::rpc::KeyValue;
use solder_service_runtime::SingletonKeys;

use super::Connect;
use super::error::{Result, SingletonError};
use super::floating_ip::FloatingIp;
use super::hold::hold;
use super::own_board::OwnBoard;
use super::release::REQUEST_TIMEOUT;
use super::report::Reporter;
use super::settings::{Settings, SettingsFile};
use super::state_dir::{History, StateDir};
use super::unit::{TRANSITION_POLL_INTERVAL, Unit};

/// The service's `RestartSec`, which counts towards a pause.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// How long to wait for another singleton of the same unit, which may be stopping.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(5);

/// A singleton that is ready to wait for its lock.
pub(super) struct Singleton<'a> {
    pub(super) state: &'a StateDir,
    pub(super) settings: Settings,
    pub(super) unit: Unit,
    pub(super) floating_ip: Option<FloatingIp>,
    pub(super) client: Client,
    own_board: RefCell<OwnBoard>,
    _claim: File,
}

enum TurnEnd {
    /// The board is drained, and has left the lock to another board without starting the unit.
    Passed,
    Stopped,
}

/// Succeeds only if it was asked to stop, by a signal or by a drain.
pub(super) async fn run(name: &str, state: &StateDir, connect: Connect<'_>) -> Result {
    let result = match Singleton::prepare(name, state, connect).await {
        Ok(singleton) => singleton.attempt().await,
        Err(error) => Err(error),
    };

    // `release` publishes the error, because nothing slow may happen before the unit is killed.
    if let Err(error) = &result {
        state.update_history(|history| history.record(error));
    }
    result
}

impl<'a> Singleton<'a> {
    async fn prepare(
        name: &str,
        state: &'a StateDir,
        connect: Connect<'_>,
    ) -> Result<Singleton<'a>> {
        let file = SettingsFile::read(name)?;
        let settings = file.settings()?;
        let unit = Unit::resolve(name).await?;
        unit.validate().await?;

        let claim = claim(state, &unit).await?;
        unit.guard(name, &state.held_path()).await?;
        state.save_unit(&unit.name)?;
        if !unit.is_stopped().await {
            errln!("Stopping {}, because this board does not hold the lock", unit.name);
            unit.stop(settings.limits.stop_timeout).await;
        }

        let floating_ip = match settings.floating_ip {
            Some(address) => {
                Some(FloatingIp::locate(address, settings.interface.as_deref()).await?)
            }
            None => None,
        };
        let client = file.client(&unit.name, connect)?;
        Ok(Singleton {
            state,
            settings,
            unit,
            floating_ip,
            client,
            own_board: RefCell::default(),
            _claim: claim,
        })
    }

    async fn attempt(&self) -> Result {
        let mut signals = child::stop_signals()
            .map_err(|source| SingletonError::System { action: "catch signals", source })?;
        sd_notify::notify(&[NotifyState::Ready])
            .map_err(|source| SingletonError::System { action: "notify systemd", source })?;

        let mut passed_at = None;
        while let TurnEnd::Passed = self.queue_and_hold(&mut signals, passed_at).await? {
            errln!("Passed the lock to another board, because this board is drained");
            passed_at = Some(Instant::now());
        }
        Ok(())
    }

    async fn queue_and_hold(
        &self,
        signals: &mut Signals,
        passed_at: Option<Instant>,
    ) -> Result<TurnEnd> {
        let Some((reporter, turn)) = unless_stopped(signals, self.take_turn()).await? else {
            return Ok(TurnEnd::Stopped);
        };
        let board = reporter.board.clone();

        // `lost` renews the lease, and moves the client away from an endpoint that hangs.
        let mut lost = Box::pin(turn.lost());
        let waiting = self.wait_for_lock(&turn, &board, passed_at);
        let acquired = or(waiting, async { Err(lost.as_mut().await.into()) });
        let lock = match unless_stopped(signals, acquired).await? {
            Some(Some(lock)) => lock,
            unused => {
                // If this fails, the place in the queue expires with the lease.
                within(REQUEST_TIMEOUT, turn.end()).await;
                return Ok(if unused.is_some() { TurnEnd::Passed } else { TurnEnd::Stopped });
            }
        };
        self.state.save_lease(lock.lease, self.floating_ip.as_ref())?;

        // The holder has its own, earlier deadlines, so it does not need the result of `lost`.
        let change_endpoints = async {
            lost.await;
            pending().await
        };
        let must_stop = or(returning(signals.next(), ()), self.wait_until_moving(&board));
        or(hold(self, reporter, &lock, must_stop), change_endpoints).await?;
        Ok(TurnEnd::Stopped)
    }

    /// Returns this board's key once it is first in the queue, or `None` to pass the lock on.
    async fn wait_for_lock(
        &self,
        turn: &Turn<'_>,
        board: &str,
        passed_at: Option<Instant>,
    ) -> Result<Option<KeyValue>> {
        let lock = turn.wait().await?.kvs.pop().ok_or(SingletonError::LockDeleted)?;
        let should_pass = self.should_pass_lock(board, passed_at).await;
        Ok((!should_pass).then_some(lock))
    }

    /// Pauses if the last attempt has failed, and then gets the lease with which to queue.
    async fn take_turn(&self) -> Result<(Reporter<'_>, Turn<'_>)> {
        let pause = self.state.update_history(History::take_pause).saturating_sub(RESTART_DELAY);
        let last_error = self.state.history().error;
        if !pause.is_zero() {
            set_status(&format!("Pausing for {} s, because {last_error}", pause.as_secs()));
            Timer::after(pause).await;
        }

        let lock = SingletonKeys { unit: &self.unit.name }.lock();
        set_status(&format!("Waiting for the lock {lock}"));
        let mut own_board = OwnBoard::find(&self.client).await?;
        let mut reporter = Reporter::new(&self.client, &self.unit.name, own_board.name());
        own_board.locate_members().await;
        self.own_board.replace(own_board);

        // Registering comes second, because the lease proves that the cluster accepts writes.
        let board = reporter.board.as_bytes().into();
        let ttl_s = input::ceil_seconds(self.settings.limits.ttl);
        let turn = Turn::new(&self.client, lock.as_bytes(), board, ttl_s).await?;
        within(REQUEST_TIMEOUT, reporter.register(&last_error)).await;

        Ok((reporter, turn))
    }

    /// The address that clients get, and that the health check connects to.
    pub(super) fn address(&self) -> IpAddr {
        match &self.floating_ip {
            Some(ip) => ip.address.into(),
            None => self.own_board.borrow().address(),
        }
    }
}

async fn claim(state: &StateDir, unit: &Unit) -> Result<File> {
    let released = async {
        while let Err(SingletonError::Duplicate(_)) = state.claim(&unit.name) {
            Timer::after(TRANSITION_POLL_INTERVAL).await;
        }
    };
    within(CLAIM_TIMEOUT, released).await;

    state.claim(&unit.name)
}

/// Returns `None` if a stop signal arrives first.
async fn unless_stopped<T>(
    signals: &mut Signals,
    work: impl Future<Output = Result<T>>,
) -> Result<Option<T>> {
    or(returning(signals.next(), Ok(None)), async { work.await.map(Some) }).await
}

/// Logs a line, and shows it in `systemctl status` if possible.
pub(super) fn set_status(text: &str) {
    let line = text.replace('\n', " ");
    errln!("{line}");
    let _ = sd_notify::notify(&[NotifyState::Status(&line)]);
}
