//! The state of one service on this board: its health, and when to check it next.
//!
//! The task in `agent` owns these states and runs the checks. `now` is always the time since that
//! task started. A service with a *heartbeat* check is not probed. Its check passes if the service
//! has sent a heartbeat since the previous check.

use std::mem;
use std::net::IpAddr;
use std::time::Duration;

use smol::Task;
use solder_base::logging;
use solder_node::clock;

use super::checks::{CheckError, check};
use super::health::{HealthState, HealthTracker};
use super::instance::Instance;
use super::settings::{HealthCheck, Service};
use crate::programs::ProgramRunner;

/// A service on this board, with the state of its health check.
pub(super) struct LocalService {
    pub(super) service: Service,
    /// Derives the state from check results. It can take several results to change the state.
    health: HealthTracker,
    /// When the next check is due.
    pub(super) next_check: Duration,
    /// Dropping the task cancels the check.
    pub(super) running_check: Option<Task<Result<(), CheckError>>>,
    /// A heartbeat has arrived since the last check.
    has_heartbeat: bool,
    /// The uptime at which the service became unhealthy. It stays fixed while the service is
    /// failing, because every change would be written to all boards' disks.
    failing_since: Option<Duration>,
}

impl LocalService {
    pub(super) fn new(service: Service, now: Duration) -> LocalService {
        // A service has one interval to send its first heartbeat.
        let next_check = match service.check {
            HealthCheck::Heartbeat => now + service.interval,
            _ => now,
        };

        // A service with a heartbeat check or no check starts out healthy, since it has just been
        // registered.
        let mut health = HealthTracker::new(service.failures);
        if matches!(service.check, HealthCheck::Off | HealthCheck::Heartbeat) {
            health.record(next_check, Ok(()));
        }

        LocalService {
            service,
            health,
            next_check,
            running_check: None,
            has_heartbeat: false,
            failing_since: None,
        }
    }

    /// Returns a check for the caller to run, and schedules the check after it.
    pub(super) fn begin_check(
        &mut self,
        name: &str,
        now: Duration,
        own_ip: Option<IpAddr>,
        runner: ProgramRunner,
    ) -> impl Future<Output = Result<(), CheckError>> + use<> {
        let interval = self.service.interval;
        self.next_check = now + self.health.next_check_delay(interval);

        let had_heartbeat = mem::take(&mut self.has_heartbeat);
        let missed_heartbeat = self.service.check == HealthCheck::Heartbeat && !had_heartbeat;

        let name = name.to_owned();
        let service = self.service.clone();
        async move {
            if missed_heartbeat {
                return Err(CheckError::NoHeartbeat { interval });
            }
            check(name, service, own_ip, runner).await
        }
    }

    /// Records the result of a check. Returns whether the health state has changed.
    pub(super) fn record_result(
        &mut self,
        name: &str,
        now: Duration,
        result: Result<(), CheckError>,
    ) -> bool {
        let previous = self.health.state.clone();
        self.health.record(now, result);

        // Recheck sooner after a failure.
        let delay = self.health.next_check_delay(self.service.interval);
        self.next_check = self.next_check.min(now + delay);

        self.record_transition(name, &previous)
    }

    /// Records a heartbeat. Returns whether the health state has changed.
    pub(super) fn record_heartbeat(&mut self, name: &str, now: Duration) -> bool {
        let previous = self.health.state.clone();
        self.has_heartbeat = true;
        self.health.record(now, Ok(()));

        self.record_transition(name, &previous)
    }

    /// Records a failure that the service has reported. Returns whether the state has changed.
    pub(super) fn record_reported_failure(
        &mut self,
        name: &str,
        now: Duration,
        reason: &str,
    ) -> bool {
        let reason = if reason.is_empty() { "the service reported a failure" } else { reason };

        let previous = self.health.state.clone();
        self.has_heartbeat = false;
        self.health.fail(now, reason.to_owned());

        self.record_transition(name, &previous)
    }

    /// Logs a change of the health state from `previous`, and updates `failing_since`. The error of
    /// a failing service never changes. Returns whether the state has changed.
    fn record_transition(&mut self, name: &str, previous: &HealthState) -> bool {
        if self.health.state == *previous {
            return false;
        }

        match &self.health.state {
            HealthState::Failing(error) => {
                self.failing_since = Some(clock::uptime());
                log::warn!("the service {name} is not healthy: {error}");
            }
            HealthState::Healthy => {
                self.failing_since = None;
                log::info!("the service {name} is healthy");
            }
            HealthState::Unknown => {}
        }
        true
    }

    /// Returns the instance to publish, or `None` while the service's health is unknown.
    /// `booted_at_s` is the Unix time of the boot.
    pub(super) fn instance(&self, booted_at_s: u64) -> Option<Instance> {
        let healthy = self.health.state == HealthState::Healthy;
        let error = match &self.health.state {
            HealthState::Unknown => return None,
            HealthState::Healthy => String::new(),
            HealthState::Failing(error) => error.clone(),
        };

        // The time of a failure is only published if this board knows the time of day.
        let since = match self.failing_since {
            Some(uptime) if logging::now_s().is_some() => {
                logging::format_utc(booted_at_s + uptime.as_secs())
            }
            _ => String::new(),
        };

        Some(Instance { healthy, error, since, ..self.service.instance.clone() })
    }
}
