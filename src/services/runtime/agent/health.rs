//! Derives the status of one check from its results, and damps flapping. It runs no checks and
//! reads no clock.
//!
//! A check is *flapping* if it fails again soon after it has recovered. It is then on *probation*:
//! it must pass for some time before it counts as passing again. Consul's rules have no probation.
//!
//! Points in time, such as `now`, are durations since an origin that the caller chooses.

pub(super) mod resume;

use std::time::Duration;

use crate::definition::Check;
use crate::instance::shorten_output;
use crate::{CheckError, Status};

/// The check interval after a failure, until the check either passes or counts as critical.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A check that fails within `FLAP_WINDOW` of recovering is flapping. It must then pass for at
/// least `PROBATION_MIN`, and that time doubles with each flap.
const FLAP_WINDOW: Duration = Duration::from_secs(600);
const PROBATION_MIN: Duration = Duration::from_secs(10);
/// The limit for that time. Every state change is written to all boards' disks, and two per minute
/// are acceptable.
const PROBATION_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default)]
pub(super) struct CheckHealth {
    /// `None` until there are enough results.
    pub(super) status: Option<Status>,
    /// When the status last changed.
    pub(super) since: Duration,
    /// The first output with this status. Only this is published, because every change would be
    /// written to all boards' disks.
    pub(super) first_output: String,
    pub(super) latest_output: String,
    /// When the next heartbeat is overdue.
    pub(super) expires_at: Option<Duration>,
    /// When the instance was last registered. A restarted service gets the full time to recover.
    pub(super) registered_at: Duration,
    consecutive_failures: u32,
    consecutive_successes: u16,
    /// `check-networks` has caused the last confirmed failure.
    is_forbidden: bool,
    /// The start of the current run of passed checks.
    passing_since: Option<Duration>,
    recovered_at: Option<Duration>,
    probation: Duration,
    /// No heartbeat has arrived since `expires_at` was taken over from the previous process.
    is_expiry_inherited: bool,
    /// The previous process's deadline. A new status or a new registration ends it.
    pub(super) inherited_deregistration: Option<Duration>,
}

impl CheckHealth {
    pub(super) fn new(check: &Check, now: Duration) -> CheckHealth {
        let mut health = CheckHealth { status: check.initial, since: now, ..Self::default() };

        // In Consul, the first result counts immediately.
        if check.initial.is_some() {
            health.consecutive_failures = check.failures;
            health.consecutive_successes = check.successes;
        }

        // Registering counts as the first heartbeat.
        if check.probe.is_heartbeat() {
            health.status.get_or_insert(Status::Passing);
            health.expires_at = Some(now + heartbeat_ttl(check));
        }
        health
    }

    /// Returns the health of a new definition of this check. As in Consul, it keeps the status.
    pub(super) fn redefined(&self, check: &Check, now: Duration) -> CheckHealth {
        let latest_output = self.latest_output.clone();
        // The old reason for a failure may name the old target.
        CheckHealth { status: self.status, latest_output, ..CheckHealth::new(check, now) }
    }

    /// Records the result of a probe. Returns whether the published state has changed.
    pub(super) fn record_result(
        &mut self,
        check: &Check,
        now: Duration,
        result: Result<(), CheckError>,
    ) -> bool {
        let is_forbidden = matches!(result, Err(CheckError::OtherMachine(_)));
        let (status, output) = match result {
            Ok(()) => (Status::Passing, String::new()),
            Err(error @ CheckError::Busy { .. }) => (Status::Warning, error.to_string()),
            Err(error) => (Status::Critical, error.to_string()),
        };

        if status == Status::Critical {
            self.consecutive_failures = self.consecutive_failures.saturating_add(1);
            self.passing_since = None;
            self.consecutive_successes = 0;
            if self.consecutive_failures < check.failures {
                let warns = check.warns_after(self.consecutive_failures);
                return warns && self.apply(check, now, Status::Warning, &output);
            }

            // The published reason must not ask for a setting that has been changed since.
            if self.is_forbidden != is_forbidden {
                self.is_forbidden = is_forbidden;
                self.first_output.clear();
            }
        } else {
            self.consecutive_failures = 0;
            self.consecutive_successes = self.consecutive_successes.saturating_add(1);
            if self.consecutive_successes < check.successes {
                return false;
            }
        }
        self.apply(check, now, status, &output)
    }

    /// Records the service's own report. Returns whether the published state has changed.
    pub(super) fn record_report(
        &mut self,
        check: &Check,
        now: Duration,
        status: Status,
        output: &str,
    ) -> bool {
        self.expires_at = Some(now + heartbeat_ttl(check));
        self.is_expiry_inherited = false;
        self.apply(check, now, status, output)
    }

    /// Fails the check if its heartbeat is overdue, or ends its probation. Returns whether the
    /// published state has changed.
    pub(super) fn expire(&mut self, check: &Check, now: Duration) -> bool {
        if self.expires_at.take_if(|deadline| *deadline <= now).is_none() {
            let has_recovered = self.recovers_at().is_some_and(|at| at <= now);
            return has_recovered && self.apply(check, now, Status::Passing, "");
        }

        let error = CheckError::NoHeartbeat { interval: heartbeat_ttl(check) };
        self.apply(check, now, Status::Critical, &error.to_string())
    }

    /// When a heartbeat check's probation ends. Its next heartbeat may be hours later.
    pub(super) fn recovers_at(&self) -> Option<Duration> {
        let is_on_probation = self.is_critical() && self.expires_at.is_some();
        self.passing_since.filter(|_| is_on_probation).map(|since| since + self.probation)
    }

    fn apply(&mut self, check: &Check, now: Duration, status: Status, output: &str) -> bool {
        // The output is published, and may come from a program or a client.
        self.latest_output = shorten_output(output);

        if status == Status::Critical {
            self.begin_failure(check, now);
        } else if !self.try_recover(now) {
            return false;
        }

        // A check that starts as critical has no reason until its first result.
        let is_first_reason =
            self.is_critical() && self.first_output.is_empty() && !output.is_empty();
        if self.status != Some(status) {
            self.status = Some(status);
            self.since = now;
            self.inherited_deregistration = None;
        } else if !is_first_reason {
            return false;
        }

        self.first_output.clone_from(&self.latest_output);
        true
    }

    /// Decides the probation that will follow a failure.
    fn begin_failure(&mut self, check: &Check, now: Duration) {
        self.passing_since = None;
        if self.is_critical() || check.initial.is_some() {
            return;
        }

        let is_flapping = self.recovered_at.is_some_and(|at| now.saturating_sub(at) < FLAP_WINDOW);
        self.probation = if is_flapping {
            (2 * self.probation).clamp(PROBATION_MIN, PROBATION_MAX)
        } else {
            Duration::ZERO
        };
    }

    /// Counts a pass. Returns false while the check is on probation.
    fn try_recover(&mut self, now: Duration) -> bool {
        let passing_since = *self.passing_since.get_or_insert(now);

        if self.is_critical() {
            if now.saturating_sub(passing_since) < self.probation {
                return false;
            }
            self.recovered_at = Some(now);
        }
        true
    }

    pub(super) fn is_critical(&self) -> bool {
        self.status == Some(Status::Critical)
    }

    /// Returns the time between two probes. It is shorter while a failure is still unconfirmed.
    pub(super) fn probe_interval(&self, check: &Check) -> Duration {
        let is_uncertain = self.consecutive_failures > 0 && !self.is_critical();
        if is_uncertain && check.initial.is_none() { RECHECK_INTERVAL } else { check.interval }
    }

    /// Returns when the instance will be removed if the check stays critical.
    pub(super) fn deregisters_at(&self, check: &Check) -> Option<Duration> {
        let delay = check.deregister_after.filter(|_| self.is_critical())?;
        Some(self.inherited_deregistration.unwrap_or(self.since.max(self.registered_at) + delay))
    }
}

fn heartbeat_ttl(check: &Check) -> Duration {
    check.interval * check.failures
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Probe;

    const SECOND: Duration = Duration::from_secs(1);

    pub(super) fn check(text: &str, failures: u32) -> Check {
        Check {
            id: String::new(),
            name: String::new(),
            probe: Probe::parse(text, None, 80, SECOND).unwrap(),
            interval: 10 * SECOND,
            failures,
            failures_before_warning: None,
            successes: 1,
            notes: Box::default(),
            initial: None,
            deregister_after: None,
        }
    }

    fn failure(status: u16) -> Result<(), CheckError> {
        Err(CheckError::HttpStatus { url: "/".to_owned(), status })
    }

    #[test]
    fn only_consecutive_failures_make_a_check_critical() {
        let check = check("http", 2);
        let mut health = CheckHealth::new(&check, Duration::ZERO);

        assert!(!health.record_result(&check, SECOND, failure(500)));
        assert_eq!(health.status, None);
        assert!(health.record_result(&check, 2 * SECOND, Ok(())));

        assert!(!health.record_result(&check, 3 * SECOND, failure(500)));
        assert_eq!(health.probe_interval(&check), SECOND);

        assert!(health.record_result(&check, 4 * SECOND, failure(501)));
        assert!(health.is_critical());
        assert_eq!(health.probe_interval(&check), 10 * SECOND);

        assert!(!health.record_result(&check, 5 * SECOND, failure(502)));
        assert_eq!(health.first_output, "/ returned status 501");
        assert_eq!(health.latest_output, "/ returned status 502");

        assert!(health.record_result(&check, 6 * SECOND, Ok(())));
        assert_eq!(health.status, Some(Status::Passing));
    }

    #[test]
    fn a_heartbeat_expires_after_the_allowed_number_of_intervals() {
        let check = check("heartbeat", 3);
        let mut health = CheckHealth::new(&check, Duration::ZERO);

        assert!(!health.record_report(&check, 7 * SECOND, Status::Passing, ""));
        assert!(!health.expire(&check, 36 * SECOND));
        assert!(health.expire(&check, 37 * SECOND));
        assert_eq!(health.first_output, "no heartbeat for 30s");
    }

    #[test]
    fn probation_ends_without_another_heartbeat() {
        let check = check("heartbeat", 3);
        let mut health = CheckHealth::new(&check, Duration::ZERO);
        for status in [Status::Critical, Status::Passing, Status::Critical, Status::Passing] {
            health.record_report(&check, SECOND, status, "");
        }

        assert_eq!(health.recovers_at(), Some(SECOND + PROBATION_MIN));
        assert!(!health.expire(&check, PROBATION_MIN));
        assert!(health.expire(&check, SECOND + PROBATION_MIN));
        assert_eq!((health.status, health.recovers_at()), (Some(Status::Passing), None));
    }

    #[test]
    fn consuls_rules_follow_every_result() {
        let check = Check {
            initial: Some(Status::Critical),
            deregister_after: Some(60 * SECOND),
            ..check("http", 1)
        };
        let mut health = CheckHealth::new(&check, Duration::ZERO);

        for round in 0..3 {
            assert!(health.record_result(&check, round * SECOND, failure(500)));
            assert_eq!(health.deregisters_at(&check), Some((round + 60) * SECOND));

            assert!(health.record_result(&check, round * SECOND, Ok(())));
            assert_eq!(health.deregisters_at(&check), None);
        }
    }

    /// Every state change is written to all boards' disks.
    #[test]
    fn a_flapping_check_rarely_changes_its_status() {
        let check = check("http", 1);
        let mut health = CheckHealth::new(&check, Duration::ZERO);
        let mut changes = 0;
        let mut now = Duration::ZERO;

        // For one day, every fourth check fails.
        while now < 86_400 * SECOND {
            now += 10 * SECOND;
            let passes = !(now.as_secs() / 10).is_multiple_of(4);
            if health.record_result(&check, now, if passes { Ok(()) } else { failure(500) }) {
                changes += 1;
            }
        }
        assert!((2..50).contains(&changes), "{changes}");

        // After passing for a minute, the service is healthy again.
        for _ in 0..7 {
            now += 10 * SECOND;
            health.record_result(&check, now, Ok(()));
        }
        assert_eq!(health.status, Some(Status::Passing));
    }
}
