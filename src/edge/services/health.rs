//! Derives a service's health from its check results, and damps flapping. It runs no checks and reads no clock.

use std::time::Duration;

/// The check interval after a failure, until the service either passes or counts as failing.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A service that fails within `SOON` of recovering is flapping. It must then pass its checks for at least `PROOF` to
/// count as healthy again, and that time doubles with each flap.
const SOON: Duration = Duration::from_secs(600);
const PROOF: Duration = Duration::from_secs(10);
/// The limit for that time. Every state change is written to all boards' disks, and two per minute are acceptable.
const PROOF_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// Nothing has been checked yet.
    #[default]
    Unknown,
    Healthy,
    Failing(String),
}

#[derive(Debug, Default)]
pub(super) struct Health {
    /// The number of consecutive failed checks after which the service counts as failing.
    failures_max: u32,
    failures: u32,
    pub(super) state: State,
    /// The start of the current run of passed checks.
    good_since: Option<Duration>,
    recovered: Option<Duration>,
    /// How long checks must pass before a failing service counts as healthy. This limits the writes caused by flapping.
    proof: Duration,
}

impl Health {
    pub(super) fn new(failures_max: u32) -> Health {
        Health { failures_max, ..Health::default() }
    }

    /// Records the result of a check.
    pub(super) fn seen(&mut self, now: Duration, result: Result<(), String>) {
        match result {
            Ok(()) => self.passed(now),
            Err(error) => {
                self.failures += 1;
                self.good_since = None;
                if self.failures >= self.failures_max {
                    self.fail(now, error);
                }
            }
        }
    }

    fn passed(&mut self, now: Duration) {
        self.failures = 0;
        let since = *self.good_since.get_or_insert(now);
        let is_proven = now.saturating_sub(since) >= self.proof;
        match self.state {
            State::Unknown => self.state = State::Healthy,
            State::Failing(_) if is_proven => (self.state, self.recovered) = (State::Healthy, Some(now)),
            State::Failing(_) | State::Healthy => {}
        }
    }

    /// Marks the service as failing immediately, for example because it reported a failure itself.
    pub(super) fn fail(&mut self, now: Duration, error: String) {
        if let State::Failing(_) = self.state {
            return;
        }
        let is_soon = self.recovered.is_some_and(|recovered| now.saturating_sub(recovered) < SOON);
        self.proof = if is_soon { (2 * self.proof).clamp(PROOF, PROOF_MAX) } else { Duration::ZERO };
        (self.state, self.good_since) = (State::Failing(error), None);
    }

    /// The time until the next check.
    pub(super) fn pause(&self, interval: Duration) -> Duration {
        let is_uncertain = self.failures > 0 && !matches!(self.state, State::Failing(_));
        if is_uncertain { interval.min(AGAIN_AFTER) } else { interval }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    fn bad() -> Result<(), String> {
        Err("refused".to_owned())
    }

    #[test]
    fn two_failures_in_a_row_count() {
        let mut health = Health::new(2);
        assert_eq!(health.state, State::Unknown);
        health.seen(S, Ok(()));
        assert_eq!((&health.state, health.pause(10 * S)), (&State::Healthy, 10 * S));
        health.seen(2 * S, bad());
        assert_eq!((&health.state, health.pause(10 * S)), (&State::Healthy, S));
        health.seen(3 * S, Ok(()));
        health.seen(4 * S, bad());
        assert_eq!(health.state, State::Healthy, "one success begins anew");
        health.seen(5 * S, bad());
        assert_eq!((&health.state, health.pause(10 * S)), (&State::Failing("refused".into()), 10 * S));
        health.seen(6 * S, Err("late".to_owned()));
        assert_eq!(health.state, State::Failing("refused".into()), "another reason is no news");
        health.seen(7 * S, Ok(()));
        assert_eq!(health.state, State::Healthy);
    }

    #[test]
    fn one_that_fails_from_the_start_was_never_healthy() {
        let mut health = Health::new(2);
        health.seen(S, bad());
        assert_eq!(health.state, State::Unknown);
        health.seen(2 * S, bad());
        assert_eq!(health.state, State::Failing("refused".into()));
    }

    /// Every state change is written to all boards' disks.
    #[test]
    fn a_service_that_comes_and_goes_changes_rarely() {
        let (mut health, mut changes, mut now) = (Health::new(1), 0, Duration::ZERO);
        let mut was = State::Unknown;
        while now < 86_400 * S {
            now += 10 * S;
            let is_good = (now.as_secs() / 10) % 4 != 0;
            health.seen(now, if is_good { Ok(()) } else { bad() });
            changes += u32::from(health.state != was);
            was.clone_from(&health.state);
        }
        assert!((2..50).contains(&changes), "{changes}");
        // After passing for a minute, the service is healthy again.
        for _ in 0..7 {
            now += 10 * S;
            health.seen(now, Ok(()));
        }
        assert_eq!(health.state, State::Healthy);
    }
}
