//! Follows a command for one output from its start to its outcome.
//!
//! A command is an *attempt* until the hardware confirms it. It then becomes the output's *intent*,
//! the level that is saved and retried. An attempt that fails is discarded, so it cannot take
//! effect later. The exception is a command for the safe level, which becomes the intent
//! immediately.
//!
//! A *waiter* is a client that waits for the outcome. `bugs` enables deliberate faults for tests.

use std::time::Duration;

use solder_base::types::{Bug, Revision};

use super::cause::Cause;
use super::output::{FailsafeState, Intent, Output};
use super::timer::Deadlines;
use crate::device::remote::EXECUTION_TIMEOUT;
use crate::device::{Action, EffectError, Failure, InvalidCommand, Level, Outcome};

/// A pulse command is answered when the pulse has ended, so that the next one can follow. Longer
/// pulses are answered at their start.
const AWAITED_PULSE_MAX: Duration = Duration::from_secs(5);

/// The maximum number of identical commands that wait for one attempt.
const WAITERS_MAX: usize = 16;

/// The recipient of the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiter {
    Local(u64),
    /// The command of this revision of `set`.
    Remote(Revision),
}

/// A command that the hardware has not confirmed yet.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    pub(super) action: Action,
    pub(super) cause: Cause,
    waiters: Vec<Waiter>,
}

/// The clients of attempts that have ended.
#[derive(Clone, Debug, Default)]
pub(super) struct Replies {
    /// The clients that wait for the end of a pulse.
    pub(super) pulse_waiters: Vec<Waiter>,
    /// Results that the controller has not delivered yet.
    pub(super) results: Vec<(Waiter, Outcome)>,
}

impl Replies {
    fn answer(&mut self, waiters: impl IntoIterator<Item = Waiter>, outcome: Outcome) {
        for waiter in waiters {
            self.results.push((waiter, outcome.clone()));
        }
    }

    fn answer_pulse_waiters(&mut self, outcome: Outcome) {
        let waiters = std::mem::take(&mut self.pulse_waiters);
        self.answer(waiters, outcome);
    }
}

impl Output {
    /// Ends the attempt without success. Its outcome is unknown if it may still take effect: the
    /// driver is running, or the command is for the safe level and has already become the intent.
    pub(super) fn abort_attempt(&mut self, reason: Failure) {
        let Some(attempt) = self.attempt.take() else { return };

        let may_act = self.driver.running.is_some() || self.is_safe(attempt.action);
        let outcome = if may_act { Outcome::Unknown(reason) } else { Outcome::Failed(reason) };
        self.replies.answer(attempt.waiters, outcome);

        if self.bugs.has(Bug::FailedCommandStays) {
            self.intent = Intent::level(attempt.action.level(), attempt.cause);
        }
    }

    fn is_safe(&self, action: Action) -> bool {
        action.is_safe(self.rules.safe_level())
    }

    /// Checks a command against the rules, and returns what it means for this output.
    pub(super) fn interpret(&self, action: Action) -> Result<Action, InvalidCommand> {
        match (action, self.rules.pulse) {
            (Action::Pulse, None) => Err(InvalidCommand::NotMomentary),
            (Action::Pulse | Action::Level(Level::ON), Some(_)) => Ok(Action::Pulse),
            (action, Some(_)) if action.level().is_on() => Err(InvalidCommand::IsMomentary),
            (action, _) => Ok(action),
        }
    }

    /// Starts a command that `interpret` has accepted. A pulse is rejected while another runs. A
    /// command that equals the running attempt shares its result, and any other command replaces
    /// that attempt.
    pub(super) fn start_command(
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

        if self.is_safe(action) {
            self.decide(Action::Level(action.level()), cause.clone());
        }
        self.abort_attempt(Failure::Replaced);
        self.attempt = Some(Attempt { action, cause, waiters: waiter.into_iter().collect() });

        self.activity.commanded_at = now;
        self.activity.switched_at = now;
        self.is_idle = false;
        for runner in self.wires.values_mut() {
            runner.is_overridden = true;
        }
        self.driver.retry_now();
    }

    fn is_pulsing(&self) -> bool {
        self.wanted().is_on() || self.driver.may_be_on()
    }

    /// Answers the waiters of a pulse that has ended, and of an attempt that the hardware has
    /// confirmed. An attempt that takes too long continues, but its waiters receive an unknown
    /// outcome.
    pub(super) fn poll_attempt(&mut self, timer: &mut Deadlines) {
        if self.driver.is_settled_at(Level::OFF) {
            self.replies.answer_pulse_waiters(Outcome::Done);
        }

        let is_blocked = self.is_overdue && self.requested().is_on();
        if !is_blocked && self.driver.is_settled_at(self.requested()) {
            self.confirm_attempt(timer.now);
        }

        if let Some(attempt) = &mut self.attempt
            && timer.is_due(self.activity.commanded_at + EXECUTION_TIMEOUT)
        {
            let waiters = attempt.waiters.drain(..);
            self.replies.answer(waiters, Outcome::Unknown(Failure::StillWaiting));
        }
    }

    /// Turns the attempt into the intent. The time of a timed level starts now.
    fn confirm_attempt(&mut self, now: Duration) {
        let Some(attempt) = self.attempt.take() else { return };
        let action = match (attempt.action, self.rules.pulse) {
            (Action::Pulse, Some(length)) => Action::Timed(Level::ON, length),
            (action, _) => action,
        };

        self.decide(action, attempt.cause);
        self.failsafe = FailsafeState::Inactive;
        if let Action::Timed(_, time) = action {
            self.intent.deadline = Some(now + time);
        }

        let is_long_pulse = self.rules.pulse.is_some_and(|length| length > AWAITED_PULSE_MAX);
        if attempt.action == Action::Pulse && !is_long_pulse {
            self.replies.pulse_waiters = attempt.waiters;
        } else {
            self.replies.answer(attempt.waiters, Outcome::Done);
        }
    }

    /// The driver could not set `level`.
    pub(super) fn drive_failed(&mut self, level: Level, error: &EffectError) {
        let retrying =
            Failure::Retrying { error: error.clone(), safe_level: self.rules.safe_level() };
        self.replies.answer_pulse_waiters(Outcome::Unknown(retrying.clone()));

        let Some(action) = self.attempt.as_ref().map(|attempt| attempt.action) else { return };
        let is_attempted_level = action.level() == level;
        if is_attempted_level && self.is_safe(action) {
            self.abort_attempt(retrying);
        } else if is_attempted_level || action == Action::Pulse || self.is_overdue {
            self.abort_attempt(Failure::Driver(error.clone()));
        }
    }
}
