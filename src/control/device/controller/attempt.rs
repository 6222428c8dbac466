//! Follows a command for one output from its start to its outcome.
//!
//! A command is an *attempt* until the hardware confirms it. It then becomes the output's *intent*,
//! the level that is saved and retried. An attempt that fails is discarded, so it cannot take
//! effect later. The exception is a command for the safe level, which becomes the intent
//! immediately.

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

impl Output {
    /// Ends the attempt without success. Its outcome is unknown if it may still take effect: the
    /// driver is running, or the command is for the safe level and has already become the intent.
    pub(super) fn abort_attempt(&mut self, reason: Failure) {
        let Some(attempt) = self.attempt.take() else { return };
        let may_act = self.driver.running.is_some() || self.is_safe(attempt.action);
        let outcome = if may_act { Outcome::Unknown } else { Outcome::Failed };
        self.replies
            .results
            .extend(attempt.waiters.iter().map(|waiter| (*waiter, outcome(reason.clone()))));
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
            let rejection = waiter.map(|waiter| (waiter, Outcome::Failed(Failure::Pulsing)));
            self.replies.results.extend(rejection);
            return;
        }
        if let Some(attempt) = &mut self.attempt
            && attempt.action == action
            && attempt.waiters.len() < WAITERS_MAX
        {
            return attempt.waiters.extend(waiter);
        }
        if self.is_safe(action) {
            self.decide(Action::Level(action.level()), cause.clone());
        }
        self.abort_attempt(Failure::Replaced);
        self.attempt = Some(Attempt { action, cause, waiters: waiter.into_iter().collect() });
        (self.activity.commanded_at, self.activity.switched_at, self.is_idle) = (now, now, false);
        self.wires.values_mut().for_each(|source| source.is_overridden = true);
        self.driver.retry_now();
    }

    fn is_pulsing(&self) -> bool {
        self.wanted().is_on()
            || self.driver.running.map_or(self.driver.on_since.is_some(), Level::is_on)
    }

    /// Turns a confirmed attempt into the intent, and answers its waiters. The time of a timed
    /// level starts now. An attempt that takes too long continues, but its waiters receive an
    /// unknown outcome.
    pub(super) fn confirm_attempt(&mut self, timer: &mut Deadlines) {
        if self.driver.is_settled_at(Level::OFF) {
            self.replies
                .results
                .extend(self.replies.pulse_waiters.drain(..).map(|waiter| (waiter, Outcome::Done)));
        }
        let is_blocked = self.is_overdue && self.requested().is_on();
        let is_confirmed = !is_blocked && self.driver.is_settled_at(self.requested());
        if let Some(attempt) = self.attempt.take_if(|_| is_confirmed) {
            let action = match (attempt.action, self.rules.pulse) {
                (Action::Pulse, Some(length)) => Action::Timed(Level::ON, length),
                (action, _) => action,
            };
            self.decide(action, attempt.cause);
            self.failsafe = FailsafeState::Inactive;
            if let Action::Timed(_, time) = action {
                self.intent.deadline = Some(timer.now + time);
            }
            if attempt.action == Action::Pulse && self.rules.pulse <= Some(AWAITED_PULSE_MAX) {
                self.replies.pulse_waiters = attempt.waiters;
            } else {
                self.replies
                    .results
                    .extend(attempt.waiters.into_iter().map(|waiter| (waiter, Outcome::Done)));
            }
        }
        if let Some(attempt) = &mut self.attempt
            && timer.is_due(self.activity.commanded_at + EXECUTION_TIMEOUT)
        {
            let outcome = Outcome::Unknown(Failure::StillWaiting);
            self.replies
                .results
                .extend(attempt.waiters.drain(..).map(|waiter| (waiter, outcome.clone())));
        }
    }

    /// The driver could not set `level`.
    pub(super) fn drive_failed(&mut self, level: Level, error: &EffectError) {
        let retrying =
            Failure::Retrying { error: error.clone(), safe_level: self.rules.safe_level() };
        let unknown = |waiter| (waiter, Outcome::Unknown(retrying.clone()));
        self.replies.results.extend(self.replies.pulse_waiters.drain(..).map(unknown));
        let Some(action) = self.attempt.as_ref().map(|attempt| attempt.action) else { return };
        if action.level() == level || action == Action::Pulse || self.is_overdue {
            let is_retried = action.level() == level && self.is_safe(action);
            self.abort_attempt(if is_retried { retrying } else { Failure::Driver(error.clone()) });
        }
    }
}
