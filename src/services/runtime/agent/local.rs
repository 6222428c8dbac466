//! One instance on this board: combines the health of its checks into the value that clients see.

use std::sync::Arc;
use std::time::Duration;

use super::health::CheckHealth;
use super::health::resume::{Restart, SavedCheck, SavedDeadlines};
use crate::definition::{Check, Origin};
use crate::{CheckState, Instance, Service, Status};

const NO_REASON: &str = "the check has not passed";

/// How much an `Instance` says about its checks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    /// Only what rarely changes, and the checks only if `healthy` and `error` are not enough.
    Published,
    /// All checks, with their latest output.
    Latest,
}

#[derive(Clone)]
pub(super) struct LocalInstance {
    pub(super) service: Arc<Service>,
    /// The health of each of the service's checks, in the same order.
    pub(super) health: Vec<CheckHealth>,
}

impl LocalInstance {
    /// A check that is unchanged from `previous` keeps its health.
    pub(super) fn new(
        service: Arc<Service>,
        previous: Option<&LocalInstance>,
        now: Duration,
    ) -> LocalInstance {
        let has_same_target = previous.is_some_and(|previous| {
            let old = &previous.service;
            old.address == service.address && old.port == service.port
        });

        let mut health = Vec::with_capacity(service.checks.len());
        for check in &service.checks {
            let same =
                previous.and_then(|previous| previous.checks().find(|(old, _)| old.id == check.id));
            health.push(match same {
                Some((old, health)) if old == check && has_same_target => health.clone(),
                Some((old, health)) if old.initial.is_some() && check.initial.is_some() => {
                    health.redefined(check, now)
                }
                _ => CheckHealth::new(check, now),
            });
        }
        LocalInstance { service, health }
    }

    fn checks(&self) -> impl Iterator<Item = (&Check, &CheckHealth)> {
        self.service.checks.iter().zip(&self.health)
    }

    /// A registration counts as a heartbeat, but a change to the config file does not.
    pub(super) fn keep_configured_heartbeats(&mut self, previous: &LocalInstance) {
        if self.service.origin != Origin::ConfigFile {
            return;
        }

        for (check, health) in self.service.checks.iter().zip(&mut self.health) {
            if let Some((old, old_health)) = previous.checks().find(|(old, _)| old.id == check.id)
                && old.probe.is_heartbeat()
                && check.probe.is_heartbeat()
            {
                *health = old_health.reconfigured(old, check);
            }
        }
    }

    /// A temporary instance has no saved checks, because it does not survive a restart.
    pub(super) fn saved_checks(&self, deadlines: SavedDeadlines) -> Vec<SavedCheck> {
        if self.service.is_temporary {
            return Vec::new();
        }
        self.checks().filter_map(|(check, health)| health.save(check, deadlines)).collect()
    }

    pub(super) fn resume(&mut self, saved: Option<&(Restart, Vec<SavedCheck>)>, now: Duration) {
        for (check, health) in self.service.checks.iter().zip(&mut self.health) {
            let saved = saved.and_then(|(restart, checks)| {
                Some((*restart, checks.iter().find(|saved| saved.id == check.id)?))
            });
            *health = CheckHealth::resume(check, saved, now);
        }
    }

    /// Returns the health of the check that has been critical the longest.
    pub(super) fn failure(&self) -> Option<&CheckHealth> {
        self.health.iter().filter(|health| health.is_critical()).min_by_key(|health| health.since)
    }

    /// Returns false until there are enough results to say whether the instance is healthy.
    pub(super) fn is_health_known(&self) -> bool {
        self.failure().is_some() || self.health.iter().all(|health| health.status.is_some())
    }

    /// Returns why the instance is unhealthy, or `None` if it is healthy.
    pub(super) fn error(&self) -> Option<&str> {
        match self.failure() {
            Some(failure) if !failure.first_output.is_empty() => Some(&failure.first_output),
            None if self.is_health_known() => None,
            _ => Some(NO_REASON),
        }
    }

    pub(super) fn deregisters_at(&self) -> Option<Duration> {
        let deadlines = self.checks().filter_map(|(check, health)| health.deregisters_at(check));
        deadlines.chain(self.abandoned_at()).min()
    }

    /// A temporary instance ends with its heartbeats, because a killed process cannot remove it.
    /// Checks from Consul's API follow Consul's rules instead.
    fn abandoned_at(&self) -> Option<Duration> {
        let (_, health) = self.checks().find(|(check, _)| check.initial.is_none())?;
        health.expires_at.filter(|_| self.service.is_temporary)
    }

    /// Returns when a heartbeat is overdue, a probation ends, or the instance must be removed.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let heartbeats = self.health.iter().filter_map(|health| health.expires_at);
        let probations = self.health.iter().filter_map(CheckHealth::recovers_at);
        heartbeats.chain(probations).chain(self.deregisters_at()).min()
    }

    /// Returns the instance with its health, but without this board's addresses or a drain.
    pub(super) fn instance(&self, detail: Detail) -> Instance {
        let mut instance = self.service.instance();
        if let Some(error) = self.error() {
            instance.healthy = false;
            instance.error = error.to_owned();
        }

        if detail == Detail::Latest || self.publishes_checks() {
            instance.checks = self.check_states(detail);
        } else if let [check] = &self.service.checks[..]
            && !instance.web
        {
            instance.check = Some(check.probe.check_kind());
        }
        instance
    }

    fn publishes_checks(&self) -> bool {
        self.health.len() > 1
            || self.health.iter().any(|health| health.status == Some(Status::Warning))
            || self.service.has_named_checks
    }

    fn check_states(&self, detail: Detail) -> Vec<CheckState> {
        let mut states = Vec::with_capacity(self.health.len());
        for (check, health) in self.checks() {
            let output = match detail {
                Detail::Published => &health.first_output,
                Detail::Latest => &health.latest_output,
            };
            states.push(check.state(health.status.unwrap_or(Status::Critical), output));
        }
        states
    }
}
