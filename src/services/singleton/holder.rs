//! Decides what the holder of the lock does. Events go in and actions come out, without I/O.
//!
//! ```text
//!   Acquired --renewal--> Probing --address unused--> Starting <--> Running
//!                                                         '--> Stopping <--'
//! ```
//!
//! A renewal that is requested at time T and succeeds proves that the lease lasts until T + TTL.
//! The unit gets SIGTERM 3 s before that. SIGKILL, systemd's watchdog and the end of the address's
//! lifetime are all due 2 s before it. All times are measured from the board's boot.

use std::mem;
use std::time::Duration;

use super::error::{Result, SingletonError};

/// The time between SIGKILL and the earliest expiry of the lease.
const KILL_MARGIN: Duration = Duration::from_secs(2);

/// The time between SIGTERM and SIGKILL when the lease is about to expire.
const TERM_MARGIN: Duration = Duration::from_secs(1);

/// Without a check, a unit counts as running once it has been active for this long. A unit that
/// exits right after its start is thus never published.
const SETTLE_TIME: Duration = Duration::from_millis(900);

/// How long a unit must run before its earlier failures are forgotten.
const STABLE_TIME: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) ttl: Duration,
    pub(super) stop_timeout: Duration,
    /// `None` if there is no health check.
    pub(super) check: Option<CheckLimits>,
}

#[derive(Clone, Copy)]
pub(super) struct CheckLimits {
    /// This many failed checks in a row stop a running unit.
    pub(super) failures: u16,
    /// How long a unit may take to pass its first check.
    pub(super) start_timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnitState {
    Starting,
    /// A new `main_pid` reveals a restart that was too quick to observe.
    Active {
        main_pid: u32,
    },
    Stopping,
    Stopped,
}

pub(super) enum Event {
    DeadlineReached,
    Renewed {
        requested_at: Duration,
    },
    AddressUnused,
    Unit(UnitState),
    CheckPassed,
    CheckFailed(String),
    StopRequested,
    /// Holding cannot continue, and there may be no time for an orderly stop.
    Aborted(SingletonError),
}

#[derive(Debug)]
pub(super) enum Action {
    SetWatchdog(Duration),
    ProbeAddress,
    /// Add the floating IP, or extend it, with this lifetime.
    KeepAddress(Duration),
    StartUnit,
    StopUnit,
    ForgetFailures,
    /// Exit, after which `release` kills what is left.
    Exit(Result),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Acquired,
    Probing,
    Starting { since: Duration },
    Running { stable_at: Option<Duration> },
    Stopping { since: Duration },
}

pub(super) struct Holder {
    limits: Limits,
    phase: Phase,
    kill_at: Duration,
    unit: UnitState,
    unit_changed_at: Duration,
    failed_checks: u16,
    last_check_error: Option<String>,
    /// Why the unit is being stopped. `None` if that was requested.
    error: Option<SingletonError>,
    actions: Vec<Action>,
}

impl Holder {
    pub(super) fn new(limits: Limits, now: Duration) -> Holder {
        Holder {
            limits,
            phase: Phase::Acquired,
            // This only limits the wait for the first renewal. Nothing runs before that.
            kill_at: now + limits.ttl - KILL_MARGIN,
            unit: UnitState::Starting,
            unit_changed_at: now,
            failed_checks: 0,
            last_check_error: None,
            error: None,
            actions: Vec::new(),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running { .. })
    }

    /// When `step` must be called at the latest.
    pub(super) fn deadline(&self) -> Duration {
        match self.phase {
            Phase::Stopping { since } => self.kill_at.min(since + self.limits.stop_timeout),
            _ => self.kill_at - TERM_MARGIN,
        }
    }

    pub(super) fn step(&mut self, now: Duration, event: Event) -> Vec<Action> {
        // The deadline comes first, because the event may be old if this process was frozen.
        if now < self.deadline() {
            self.handle(now, event);
        } else if matches!(self.phase, Phase::Stopping { .. }) {
            self.exit(None);
        } else if now >= self.kill_at {
            self.exit(Some(SingletonError::NotRenewed));
        } else {
            self.stop(now, Some(SingletonError::NotRenewed));
        }

        mem::take(&mut self.actions)
    }

    fn handle(&mut self, now: Duration, event: Event) {
        match event {
            Event::DeadlineReached => {}
            Event::Renewed { requested_at } => self.on_renewal(now, requested_at),
            Event::AddressUnused => {
                self.phase = Phase::Starting { since: now };
                self.actions.push(Action::KeepAddress(self.kill_at - now));
                self.actions.push(Action::StartUnit);
            }
            Event::Unit(state) => self.on_unit_state(now, state),
            Event::CheckPassed => {
                self.failed_checks = 0;
                self.last_check_error = None;
                self.finish_start(now);
            }
            Event::CheckFailed(error) => self.on_failed_check(now, error),
            Event::StopRequested => self.stop(now, None),
            Event::Aborted(error) => self.exit(Some(error)),
        }
    }

    fn on_renewal(&mut self, now: Duration, requested_at: Duration) {
        let kill_at = requested_at + self.limits.ttl - KILL_MARGIN;
        let remaining = kill_at.saturating_sub(now);
        if remaining <= TERM_MARGIN {
            return;
        }

        self.kill_at = kill_at;
        self.actions.push(Action::SetWatchdog(remaining));

        match self.phase {
            Phase::Acquired => {
                self.phase = Phase::Probing;
                self.actions.push(Action::ProbeAddress);
            }
            Phase::Probing => {}
            _ => self.actions.push(Action::KeepAddress(remaining)),
        }
    }

    /// The state arrives at least once a second, so it also drives the timeouts that need no
    /// precision.
    fn on_unit_state(&mut self, now: Duration, state: UnitState) {
        let has_changed = state != self.unit;
        if has_changed {
            self.unit = state;
            self.unit_changed_at = now;
        }

        let is_stuck =
            state == UnitState::Stopping && now >= self.unit_changed_at + self.limits.stop_timeout;
        let has_ended = state == UnitState::Stopped || is_stuck;

        match self.phase {
            Phase::Stopping { .. } if has_ended => self.exit(None),
            _ if has_ended => self.exit(Some(SingletonError::UnitStopped)),
            Phase::Starting { since } => self.continue_start(now, since),
            // Someone, such as an updater, is restarting the unit.
            Phase::Running { .. } if has_changed => self.phase = Phase::Starting { since: now },
            Phase::Running { stable_at: Some(stable_at) } if now >= stable_at => {
                self.phase = Phase::Running { stable_at: None };
                self.actions.push(Action::ForgetFailures);
            }
            _ => {}
        }
    }

    fn continue_start(&mut self, now: Duration, since: Duration) {
        match self.limits.check {
            Some(check) if now >= since + check.start_timeout => {
                let error = self.last_check_error.take();
                let reason = error.unwrap_or_else(|| "the service is still starting".to_owned());
                self.stop(now, Some(SingletonError::StartTimeout(reason)));
            }
            None if now >= self.unit_changed_at + SETTLE_TIME => self.finish_start(now),
            _ => {}
        }
    }

    fn finish_start(&mut self, now: Duration) {
        if let (Phase::Starting { .. }, UnitState::Active { .. }) = (self.phase, self.unit) {
            self.phase = Phase::Running { stable_at: Some(now + STABLE_TIME) };
        }
    }

    fn on_failed_check(&mut self, now: Duration, error: String) {
        if !self.is_running() {
            self.last_check_error = Some(error);
            return;
        }

        self.failed_checks += 1;
        if self.limits.check.is_some_and(|check| self.failed_checks >= check.failures) {
            self.stop(now, Some(SingletonError::CheckFailed(error)));
        }
    }

    fn stop(&mut self, now: Duration, error: Option<SingletonError>) {
        match self.phase {
            Phase::Acquired | Phase::Probing => self.exit(error),
            Phase::Starting { .. } | Phase::Running { .. } => {
                self.phase = Phase::Stopping { since: now };
                self.error = error;
                self.actions.push(Action::StopUnit);
            }
            Phase::Stopping { .. } => {}
        }
    }

    fn exit(&mut self, error: Option<SingletonError>) {
        let first_error = self.error.take().or(error);
        self.actions.push(Action::Exit(first_error.map_or(Ok(()), Err)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACTIVE: UnitState = UnitState::Active { main_pid: 7 };

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn renewed(seconds: u64) -> Event {
        Event::Renewed { requested_at: at(seconds) }
    }

    fn failed() -> Event {
        Event::CheckFailed("refused".to_owned())
    }

    fn step(holder: &mut Holder, seconds: u64, event: Event) -> String {
        format!("{:?}", holder.step(at(seconds), event))
    }

    fn acquired() -> Holder {
        let check = Some(CheckLimits { failures: 2, start_timeout: at(4) });
        Holder::new(Limits { ttl: at(10), stop_timeout: at(10), check }, at(0))
    }

    fn running() -> Holder {
        let mut holder = acquired();
        for event in [renewed(0), Event::AddressUnused, Event::Unit(ACTIVE), Event::CheckPassed] {
            holder.step(at(0), event);
        }
        assert!(holder.is_running());
        holder
    }

    #[test]
    fn takes_the_address_only_after_a_renewal_and_a_probe() {
        let holder = &mut acquired();

        assert_eq!(step(holder, 1, renewed(0)), "[SetWatchdog(7s), ProbeAddress]");
        assert_eq!(step(holder, 2, renewed(2)), "[SetWatchdog(8s)]");
        assert_eq!(step(holder, 3, Event::AddressUnused), "[KeepAddress(7s), StartUnit]");
    }

    #[test]
    fn stops_and_then_kills_the_unit_before_the_lease_can_expire() {
        let holder = &mut running();

        assert_eq!(holder.deadline(), at(7));
        assert_eq!(step(holder, 7, Event::DeadlineReached), "[StopUnit]");
        assert_eq!(holder.deadline(), at(8));
        assert_eq!(step(holder, 8, Event::DeadlineReached), "[Exit(Err(NotRenewed))]");
    }

    #[test]
    fn a_frozen_holder_does_not_act_on_old_events() {
        let holder = &mut acquired();
        holder.step(at(0), renewed(0));

        assert_eq!(step(holder, 7, Event::AddressUnused), "[Exit(Err(NotRenewed))]");
        assert_eq!(step(&mut running(), 30, renewed(1)), "[Exit(Err(NotRenewed))]");
    }

    #[test]
    fn renewals_give_a_stopping_unit_its_whole_timeout() {
        let holder = &mut running();

        assert_eq!(step(holder, 1, Event::StopRequested), "[StopUnit]");
        assert_eq!(step(holder, 6, renewed(6)), "[SetWatchdog(8s), KeepAddress(8s)]");
        assert_eq!(holder.deadline(), at(11));
        assert_eq!(step(holder, 11, Event::DeadlineReached), "[Exit(Ok(()))]");
    }

    #[test]
    fn only_consecutive_failed_checks_stop_the_unit() {
        let holder = &mut running();

        for event in [failed(), Event::CheckPassed, failed()] {
            assert_eq!(step(holder, 1, event), "[]");
        }
        assert_eq!(step(holder, 2, failed()), "[StopUnit]");

        let stopped = Event::Unit(UnitState::Stopped);
        assert_eq!(step(holder, 3, stopped), r#"[Exit(Err(CheckFailed("refused")))]"#);
    }

    #[test]
    fn a_restarted_unit_gets_the_start_timeout_again() {
        let holder = &mut running();
        let restarted = UnitState::Active { main_pid: 8 };

        for event in [Event::Unit(restarted), failed(), failed(), failed()] {
            assert_eq!(step(holder, 2, event), "[]");
        }
        assert_eq!(step(holder, 5, Event::Unit(restarted)), "[]");
        assert_eq!(step(holder, 6, Event::Unit(restarted)), "[StopUnit]");
    }

    #[test]
    fn forgets_failures_after_five_minutes() {
        let holder = &mut running();

        for second in 1..310 {
            holder.step(at(second), renewed(second));
            let expected = if second == 300 { "[ForgetFailures]" } else { "[]" };
            assert_eq!(step(holder, second, Event::Unit(ACTIVE)), expected);
        }
    }
}
