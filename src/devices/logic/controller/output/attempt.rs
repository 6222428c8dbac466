//! Follows a command for one output from its start to its outcome.
//!
//! A command is an *attempt* until the hardware confirms it. Only then does the output *adopt* it,
//! so that it is saved and retried. An attempt that fails is discarded, so it cannot take effect
//! later. The exceptions are `auto` and a command for the safe level, which are adopted
//! immediately.
//!
//! A *waiter* is a client that waits for the outcome. `bugs` enables deliberate faults for tests.

use std::mem;
use std::time::Duration;

use solder_base::types::Revision;

use super::Output;
use crate::controller::common::{Cause, Deadlines};
use crate::controller::conditions::Readings;
use crate::remote::EXECUTION_TIMEOUT;
use crate::{Action, DeviceBug, EffectError, Failure, InvalidCommand, Level, Outcome};

/// A pulse command gets its response when the pulse has ended, so that the next one can follow.
/// Longer pulses get theirs at their start.
const AWAITED_PULSE_MAX: Duration = Duration::from_secs(5);

/// The maximum number of identical commands that wait for one attempt.
const WAITERS_MAX: usize = 16;

/// The recipient of the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiter {
    Local(u64),
    /// A pigpio client of this board. It waits for the hardware, but not until the level is saved.
    Pin(u64),
    /// The command of this revision of `set`.
    Remote(Revision),
}

/// A command that the hardware has not confirmed yet.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Attempt {
    action: Action,
    cause: Cause,
    started_at: Duration,
    waiters: Vec<Waiter>,
}

/// The clients of attempts that have ended.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Replies {
    /// The clients that wait for the end of a pulse.
    pulse_waiters: Vec<Waiter>,
    /// Results that the controller has not delivered yet.
    results: Vec<(Waiter, Outcome)>,
}

impl Replies {
    fn respond(&mut self, waiters: impl IntoIterator<Item = Waiter>, outcome: Outcome) {
        for waiter in waiters {
            self.results.push((waiter, outcome.clone()));
        }
    }

    pub(super) fn respond_to_pulse_waiters(&mut self, outcome: Outcome) {
        let waiters = std::mem::take(&mut self.pulse_waiters);
        self.respond(waiters, outcome);
    }
}

impl Output {
    pub(crate) fn has_attempt(&self) -> bool {
        self.attempt.is_some()
    }

    /// The level and cause of the attempt. `auto` asks for no level.
    pub(super) fn attempted(&self) -> Option<(Level, &Cause)> {
        let attempt = self.attempt.as_ref().filter(|attempt| attempt.action != Action::Auto)?;
        Some((attempt.action.level(), &attempt.cause))
    }

    pub(super) fn is_attempting_on(&self) -> bool {
        self.attempted().is_some_and(|(level, _)| level.is_on())
    }

    /// Checks that neither a rest nor a limit forbids a level above off.
    pub(crate) fn check_may_be_on(
        &mut self,
        now: Duration,
        inputs: &Readings,
    ) -> Result<(), Failure> {
        if let Some(rest) = self.settings.rest.filter(|_| self.safety.is_resting()) {
            let remaining = self.rest_ends_at().map_or(rest, |at| at.saturating_sub(now));
            return Err(Failure::Resting { remaining });
        }

        self.evaluate_limit(inputs, &mut Deadlines::new(now));
        if self.is_limit_tripped() && !self.bugs.has(DeviceBug::OverrideBeatsLimit) {
            return Err(self.limit.failure(inputs));
        }
        Ok(())
    }

    /// Ends the attempt without success. Its outcome is unknown if it may still take effect: the
    /// driver is running, or the command has already been adopted.
    pub(super) fn abort_attempt(&mut self, reason: Failure) {
        let Some(attempt) = self.attempt.take() else { return };

        if !self.is_adopted_immediately(attempt.action) {
            self.driver.cancel_repeat();
        }

        let may_act = self.driver.is_running() || self.is_adopted_immediately(attempt.action);
        let outcome = if may_act { Outcome::Unknown(reason) } else { Outcome::Failed(reason) };
        self.replies.respond(attempt.waiters, outcome);

        if self.bugs.has(DeviceBug::FailedCommandStays) {
            let action = Action::Level(attempt.action.level());
            self.adopt_command(self.safety.commanded_at(), action, attempt.cause);
        }
    }

    fn is_adopted_immediately(&self, action: Action) -> bool {
        action == Action::Auto || action.is_safe(self.settings.safe_level())
    }

    /// Checks a command against the settings, and returns what it means for this output.
    pub(crate) fn interpret(&self, action: Action) -> Result<Action, InvalidCommand> {
        match (action, self.settings.pulse) {
            (Action::Pulse, None) => Err(InvalidCommand::NotMomentary),
            (Action::Pulse | Action::Level(Level::ON), Some(_)) => Ok(Action::Pulse),
            (action, Some(_)) if action.level().is_on() => Err(InvalidCommand::IsMomentary),
            (action, _) => Ok(action),
        }
    }

    /// Starts a command that `interpret` has accepted. A pulse is rejected while another runs. A
    /// command that equals the running attempt shares its result, and any other command replaces
    /// that attempt.
    pub(crate) fn start_command(
        &mut self,
        now: Duration,
        action: Action,
        cause: Cause,
        waiter: Option<Waiter>,
    ) {
        if action == Action::Pulse && self.is_pulsing() {
            if let Some(waiter) = waiter {
                self.replies.results.push((waiter, Outcome::Failed(Failure::Pulsing)));
            }
            return;
        }

        if let Some(attempt) = &mut self.attempt
            && attempt.action == action
            && attempt.waiters.len() < WAITERS_MAX
        {
            if let Some(waiter) = waiter {
                attempt.waiters.push(waiter);
            }
            return;
        }

        if self.is_adopted_immediately(action) {
            self.abort_attempt(Failure::Overridden { by: cause.name() });
            self.adopt_command(now, action, cause.clone());
        }
        self.abort_attempt(Failure::Replaced);
        self.announce_command(now, action, &cause);
        self.attempt =
            Some(Attempt { action, cause, started_at: now, waiters: waiter.into_iter().collect() });

        if action != Action::Auto {
            self.safety.postpone_failsafe(now);
            self.rules.override_unread_wires();
        }

        // Someone may have switched the device by hand, so the driver runs even at the same level.
        // A momentary output cannot be left on by hand, and an extra run could trigger it.
        self.is_idle = false;
        if self.driver.is_running() || self.is_momentary() {
            self.driver.cancel_repeat();
        } else {
            self.driver.request_repeat();
        }
        self.driver.retry_now();
    }

    fn is_pulsing(&self) -> bool {
        self.wanted().is_on() || self.driver.may_be_on()
    }

    /// Responds to the waiters of a pulse that has ended, and of an attempt that the hardware has
    /// confirmed. An attempt that takes too long continues, but its waiters receive an unknown
    /// outcome.
    pub(super) fn poll_attempt(&mut self, timer: &mut Deadlines) {
        if self.driver.is_settled_at(Level::OFF) {
            self.replies.respond_to_pulse_waiters(Outcome::Done);
        }

        let level = self.wanted();
        let is_outranked = self.attempted().is_some_and(|(attempted, _)| attempted != level);
        if !is_outranked && !self.driver.must_repeat() && self.driver.is_settled_at(level) {
            self.confirm_attempt(timer.now());
        }

        if let Some(attempt) = &mut self.attempt
            && timer.is_due(attempt.started_at + EXECUTION_TIMEOUT)
        {
            let waiters = attempt.waiters.drain(..);
            self.replies.respond(waiters, Outcome::Unknown(Failure::StillWaiting));
        }
    }

    /// Adopts the attempt. The time of a timed level starts now.
    fn confirm_attempt(&mut self, now: Duration) {
        let Some(attempt) = self.attempt.take() else { return };
        let action = match (attempt.action, self.settings.pulse) {
            (Action::Pulse, Some(length)) => Action::Timed(Level::ON, length),
            (action, _) => action,
        };

        if action != Action::Auto {
            self.adopt_command(now, action, attempt.cause);
            self.safety.end_failsafe();
        }

        let is_long_pulse = self.settings.pulse.is_some_and(|length| length > AWAITED_PULSE_MAX);
        if attempt.action == Action::Pulse && !is_long_pulse {
            self.replies.pulse_waiters = attempt.waiters;
        } else {
            self.replies.respond(attempt.waiters, Outcome::Done);
        }
    }

    /// The driver could not set `level`.
    pub(super) fn drive_failed(&mut self, level: Level, error: &EffectError) {
        let retrying =
            Failure::Retrying { error: error.clone(), safe_level: self.settings.safe_level() };
        self.replies.respond_to_pulse_waiters(Outcome::Unknown(retrying.clone()));

        let Some(action) = self.attempted_action() else { return };
        let is_attempted_level = action != Action::Auto && action.level() == level;
        if is_attempted_level && self.is_adopted_immediately(action) {
            self.abort_attempt(retrying);
        } else if is_attempted_level
            || matches!(action, Action::Pulse | Action::Auto)
            || self.safety.is_overdue()
        {
            self.abort_attempt(Failure::Driver(error.clone()));
        }
    }

    pub(super) fn attempt_started_at(&self) -> Option<Duration> {
        self.attempt.as_ref().map(|attempt| attempt.started_at)
    }

    pub(super) fn attempted_action(&self) -> Option<Action> {
        self.attempt.as_ref().map(|attempt| attempt.action)
    }

    /// The first client that waits for the end of a pulse.
    pub(crate) fn pulse_waiter(&self) -> Option<Waiter> {
        self.replies.pulse_waiters.first().copied()
    }

    pub(crate) fn take_results(&mut self) -> Vec<(Waiter, Outcome)> {
        mem::take(&mut self.replies.results)
    }
}
