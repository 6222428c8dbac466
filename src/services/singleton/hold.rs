//! Holds the lock: feeds events to `Holder`, and carries out its actions.
//!
//! Everything that can be slow, such as a renewal or a health check, is a separate task that sends
//! events. The main loop waits only for the next event or deadline.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use async_io::Timer;
use futures_lite::FutureExt as _;
use futures_lite::future::{or, zip};
use sd_notify::NotifyState;
use smol::LocalExecutor;
use smol::channel::{self, Sender};
use solder_base::signal::{Signal, returning, within};
use solder_cli_base::store;
use solder_client::client::ClientError;
use solder_client::internal::KeepAlive;
use solder_client::rpc::KeyValue;

use super::error::{Result, SingletonError};
use super::floating_ip::FloatingIp;
use super::holder::{Action, Event, Holder};
use super::report::Reporter;
use super::run::{Singleton, set_status};
use super::state_dir::History;
use super::unit::TRANSITION_POLL_INTERVAL;

/// These fractions of the TTL leave time for several attempts before the unit must stop.
const RENEW_INTERVAL_PERCENT: u32 = 15;
const RENEW_TIMEOUT_PERCENT: u32 = 20;
const RENEW_RETRY_DELAY: Duration = Duration::from_millis(200);

/// How often to read the state of a running unit, and to check a unit that is starting.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often to look for a new address of this board, and to retry a failed report.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the unit until it has stopped or must be killed. `lock` is this board's key in the queue.
pub(super) async fn hold(
    singleton: &Singleton<'_>,
    reporter: Reporter<'_>,
    lock: &KeyValue,
    stop_requested: impl Future,
) -> Result {
    let (events, received) = channel::bounded(1);
    let tasks = Tasks {
        singleton,
        lock,
        events,
        is_running: Cell::new(false),
        report_due: Signal::new(),
        poll_due: Signal::new(),
    };

    let executor = LocalExecutor::new();
    let forward_stop = async {
        stop_requested.await;
        tasks.send(Event::StopRequested).await;
        Ok(())
    };
    tasks.spawn(&executor, forward_stop);
    tasks.spawn(&executor, tasks.renew_lease());
    tasks.spawn(&executor, tasks.report(reporter));

    let mut holder = Holder::new(singleton.settings.limits, uptime()?);
    loop {
        let timeout = holder.deadline().saturating_sub(uptime()?);
        let event = match executor.run(within(timeout, received.recv())).await {
            Some(event) => event.expect("`tasks` keeps the channel open"),
            None => Event::DeadlineReached,
        };

        for action in holder.step(uptime()?, event) {
            if let Action::Exit(result) = action {
                return result;
            }
            tasks.perform(&action, &executor)?;
        }
        tasks.set_running(holder.is_running());
    }
}

/// What the main loop and its tasks share.
struct Tasks<'a> {
    singleton: &'a Singleton<'a>,
    lock: &'a KeyValue,
    events: Sender<Event>,
    is_running: Cell<bool>,
    report_due: Signal,
    poll_due: Signal,
}

impl Tasks<'_> {
    fn perform<'a>(&'a self, action: &Action, executor: &LocalExecutor<'a>) -> Result {
        let Singleton { state, unit, floating_ip, .. } = self.singleton;

        match *action {
            Action::SetWatchdog(timeout) => set_watchdog(timeout)?,
            Action::ProbeAddress => self.spawn(executor, self.probe_address()),
            Action::KeepAddress(lifetime) => {
                if let Some(ip) = floating_ip {
                    ip.keep_for(lifetime)?;
                }
            }
            Action::StartUnit => {
                set_status(&format!("Got the lock. Starting {}", unit.name));
                state.allow_start()?;
                self.spawn(executor, self.start_and_observe_unit());
                self.spawn(executor, self.check_health());
                if let Some(ip) = floating_ip {
                    executor.spawn(ip.announce().boxed_local()).detach();
                }
            }
            Action::StopUnit => {
                set_status(&format!("Stopping {}", unit.name));
                state.forbid_start()?;
                executor.spawn(unit.request_stop().boxed_local()).detach();
            }
            Action::ForgetFailures => state.update_history(|history| *history = History::default()),
            Action::Exit(_) => unreachable!("the main loop handles this action"),
        }
        Ok(())
    }

    fn set_running(&self, is_running: bool) {
        if self.is_running.replace(is_running) == is_running {
            return;
        }
        self.report_due.notify();
        self.poll_due.notify();

        if is_running {
            set_status(&format!("Running {} on this board", self.singleton.unit.name));
            self.singleton.state.update_history(|history| history.error.clear());
        }
    }

    /// Starts a task whose failure ends the hold.
    fn spawn<'a>(&'a self, executor: &LocalExecutor<'a>, task: impl Future<Output = Result> + 'a) {
        let supervised = async move {
            if let Err(error) = task.await {
                self.send(Event::Aborted(error)).await;
            }
        };
        executor.spawn(supervised.boxed_local()).detach();
    }

    async fn send(&self, event: Event) {
        // The receiver outlives all tasks.
        let _ = self.events.send(event).await;
    }

    async fn renew_lease(&self) -> Result {
        let percent_of_ttl = |percent| self.singleton.settings.limits.ttl * percent / 100;

        loop {
            // The cluster may be reachable through another interface while the floating IP is not.
            if !self.singleton.floating_ip.as_ref().is_none_or(FloatingIp::has_link) {
                Timer::after(RENEW_RETRY_DELAY).await;
                continue;
            }

            let requested_at = uptime()?;
            let next_renewal = Timer::after(percent_of_ttl(RENEW_INTERVAL_PERCENT));
            match within(percent_of_ttl(RENEW_TIMEOUT_PERCENT), self.renew_once()).await {
                Some(Ok(true)) => {
                    self.send(Event::Renewed { requested_at }).await;
                    next_renewal.await;
                }
                Some(Ok(false)) => return Err(SingletonError::LockDeleted),
                Some(Err(_)) | None => {
                    Timer::after(RENEW_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns whether this board still holds the lock. Reading the lease's remaining time would
    /// prove nothing, because a leader that is cut off still reports it.
    async fn renew_once(&self) -> Result<bool, ClientError> {
        let client = &self.singleton.client;
        // On a slow network, there is no time for one request after the other.
        let keep_alive = KeepAlive::new(client, self.lock.lease);
        let (key, renewal) = zip(store::get(client, &self.lock.key, 0), keep_alive.once()).await;
        Ok(key?.is_some() && renewal?.ttl > 0)
    }

    async fn probe_address(&self) -> Result {
        if let Some(ip) = &self.singleton.floating_ip {
            ip.ensure_unused().await?;
        }
        self.send(Event::AddressUnused).await;
        Ok(())
    }

    async fn start_and_observe_unit(&self) -> Result {
        let unit = &self.singleton.unit;
        unit.start().await?;

        loop {
            // systemd is briefly unreachable while it is upgraded.
            if let Ok(state) = unit.state().await {
                self.send(Event::Unit(state)).await;
            }

            let interval =
                if self.is_running.get() { POLL_INTERVAL } else { TRANSITION_POLL_INTERVAL };
            within(interval, self.poll_due.notified()).await;
        }
    }

    async fn check_health(&self) -> Result {
        let settings = &self.singleton.settings;
        let Some(check) = &settings.check else { return Ok(()) };

        loop {
            let next_check = returning(Timer::after(settings.check_interval), ());
            let event = match check.run(self.singleton.address()).await {
                Ok(()) => Event::CheckPassed,
                Err(error) => Event::CheckFailed(error.to_string()),
            };
            self.send(event).await;

            // A unit that is starting is checked more often, so that clients find it sooner.
            let not_running = async {
                Timer::after(POLL_INTERVAL).await;
                while self.is_running.get() {
                    Timer::after(POLL_INTERVAL).await;
                }
            };
            or(next_check, not_running).await;
        }
    }

    async fn report(&self, mut reporter: Reporter<'_>) -> Result {
        // A unit that never runs causes no writes.
        self.report_due.notified().await;

        loop {
            let address = (self.singleton.address(), self.singleton.settings.port).into();
            reporter.publish(self.lock.lease, address, self.is_running.get()).await;
            within(REPORT_INTERVAL, self.report_due.notified()).await;
        }
    }
}

/// Makes systemd kill this process, and then run `release`, unless this is called again in time.
fn set_watchdog(timeout: Duration) -> Result {
    let timeout_us = u32::try_from(timeout.as_micros()).expect("the TTL is at most five minutes");
    sd_notify::notify(&[NotifyState::WatchdogUsec(timeout_us)])
        .map_err(|source| SingletonError::System { action: "set systemd's watchdog", source })
}

/// The time since boot. Unlike `Instant`, it includes any time that the machine was suspended.
fn uptime() -> Result<Duration> {
    let path = Path::new("/proc/uptime");
    let text = fs::read_to_string(path).map_err(|error| SingletonError::file(path, error))?;

    let seconds = text.split(' ').next().and_then(|seconds| seconds.parse().ok());
    let uptime = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    uptime.ok_or_else(|| SingletonError::file(path, io::ErrorKind::InvalidData.into()))
}
