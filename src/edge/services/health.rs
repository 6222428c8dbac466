//! Derives a service's health from its check results, and damps flapping. It runs no checks and
//! reads no clock.
//!
//! A service is *flapping* if it fails again soon after it has recovered. It is then on
//! *probation*: it must pass its checks for some time before it counts as healthy again.
//!
//! Points in time, such as `now`, are durations since an origin that the caller chooses.

use std::time::Duration;

use super::checks::CheckError;

/// The check interval after a failure, until the service either passes or counts as failing.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A service that fails within `FLAP_WINDOW` of recovering is flapping. It must then pass its
/// checks for at least `PROBATION_MIN` to count as healthy again, and that time doubles with each
/// flap.
const FLAP_WINDOW: Duration = Duration::from_secs(600);
const PROBATION_MIN: Duration = Duration::from_secs(10);
/// The limit for that time. Every state change is written to all boards' disks, and two per minute
/// are acceptable.
const PROBATION_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum HealthState {
    /// Nothing has been checked yet.
    #[default]
    Unknown,
    Healthy,
    /// Holds the reason to publish, which comes from a check or from the service itself.
    Failing(String),
}

#[derive(Debug, Default)]
pub(super) struct HealthTracker {
    /// The number of consecutive failed checks after which the service counts as failing.
    failures_max: u32,
    failures: u32,
    pub(super) state: HealthState,
    /// The start of the current run of passed checks.
    passing_since: Option<Duration>,
    recovered_at: Option<Duration>,
    /// How long checks must pass before a failing service counts as healthy. This limits the writes
    /// caused by flapping.
    probation: Duration,
}

impl HealthTracker {
    pub(super) fn new(failures_max: u32) -> HealthTracker {
        HealthTracker { failures_max, ..HealthTracker::default() }
    }

    /// Records the result of a check.
    pub(super) fn record(&mut self, now: Duration, result: Result<(), CheckError>) {
        match result {
            Ok(()) => self.record_pass(now),
            Err(error) => self.record_failure(now, &error),
        }
    }

    fn record_failure(&mut self, now: Duration, error: &CheckError) {
        self.failures += 1;
        self.passing_since = None;

        if self.failures >= self.failures_max {
            self.fail(now, error.to_string());
        }
    }

    fn record_pass(&mut self, now: Duration) {
        self.failures = 0;
        let since = *self.passing_since.get_or_insert(now);

        let probation_over = now.saturating_sub(since) >= self.probation;
        match self.state {
            HealthState::Unknown => self.state = HealthState::Healthy,
            HealthState::Failing(_) if probation_over => {
                self.state = HealthState::Healthy;
                self.recovered_at = Some(now);
            }
            HealthState::Failing(_) | HealthState::Healthy => {}
        }
    }

    /// Marks the service as failing immediately, for example because it reported a failure itself.
    pub(super) fn fail(&mut self, now: Duration, error: String) {
        if let HealthState::Failing(_) = self.state {
            return;
        }

        let is_flapping = self.recovered_at.is_some_and(|at| now.saturating_sub(at) < FLAP_WINDOW);
        self.probation = if is_flapping {
            (2 * self.probation).clamp(PROBATION_MIN, PROBATION_MAX)
        } else {
            Duration::ZERO
        };

        self.state = HealthState::Failing(error);
        self.passing_since = None;
    }

    /// Returns the time until the next check. It is shorter while a failure is still unconfirmed.
    pub(super) fn next_check_delay(&self, interval: Duration) -> Duration {
        let is_uncertain = self.failures > 0 && !matches!(self.state, HealthState::Failing(_));
        if is_uncertain { interval.min(RECHECK_INTERVAL) } else { interval }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn failure() -> Result<(), CheckError> {
        Err(CheckError::NoHeartbeat { interval: SECOND })
    }

    #[test]
    fn only_consecutive_failures_make_a_service_unhealthy() {
        let mut health = HealthTracker::new(2);
        assert_eq!(health.state, HealthState::Unknown);

        health.record(SECOND, Ok(()));
        assert_eq!(health.state, HealthState::Healthy);
        assert_eq!(health.next_check_delay(10 * SECOND), 10 * SECOND);

        health.record(2 * SECOND, failure());
        assert_eq!(health.state, HealthState::Healthy);
        assert_eq!(health.next_check_delay(10 * SECOND), SECOND);

        health.record(3 * SECOND, Ok(()));
        health.record(4 * SECOND, failure());
        assert_eq!(health.state, HealthState::Healthy, "one success resets the count");

        health.record(5 * SECOND, failure());
        assert_eq!(health.state, HealthState::Failing("no heartbeat for 1s".into()));
        assert_eq!(health.next_check_delay(10 * SECOND), 10 * SECOND);

        health.record(6 * SECOND, Err(CheckError::SystemdTimedOut(SECOND)));
        assert_eq!(
            health.state,
            HealthState::Failing("no heartbeat for 1s".into()),
            "the first error is kept"
        );

        health.record(7 * SECOND, Ok(()));
        assert_eq!(health.state, HealthState::Healthy);
    }

    #[test]
    fn a_service_that_fails_from_the_start_is_never_healthy() {
        let mut health = HealthTracker::new(2);

        health.record(SECOND, failure());
        assert_eq!(health.state, HealthState::Unknown);

        health.record(2 * SECOND, failure());
        assert_eq!(health.state, HealthState::Failing("no heartbeat for 1s".into()));
    }

    /// Every state change is written to all boards' disks.
    #[test]
    fn a_flapping_service_rarely_changes_state() {
        let mut health = HealthTracker::new(1);
        let mut changes = 0;
        let mut now = Duration::ZERO;

        // For one day, every fourth check fails.
        while now < 86_400 * SECOND {
            now += 10 * SECOND;
            let passes = !(now.as_secs() / 10).is_multiple_of(4);
            let previous = health.state.clone();
            health.record(now, if passes { Ok(()) } else { failure() });
            if health.state != previous {
                changes += 1;
            }
        }
        assert!((2..50).contains(&changes), "{changes}");

        // After passing for a minute, the service is healthy again.
        for _ in 0..7 {
            now += 10 * SECOND;
            health.record(now, Ok(()));
        }
        assert_eq!(health.state, HealthState::Healthy);
    }
}
