//! The client's side of a command that goes through the keys, because it cannot be a
//! [call](crate::call): when to wait, when to withdraw, and what to report.
//!
//! 1. The client puts the command in the device's key `set`, on a lease, in revision R.
//! 2. The board claims the command: it rewrites `set` if that is still at revision R. It switches
//!    the output only if the claim has succeeded.
//! 3. The board publishes the outcome with the new state, in `answers` of its JSON report (the key
//!    `info`).
//! 4. If no outcome arrives in time, the client *withdraws* the command, provided
//!    that `set` is still at revision R.
//!
//! The claim and the withdrawal have the same condition, so at most one of them succeeds. A command
//! is reported as failed only if the board reports a failure, or if the command can no longer be
//! claimed. In all other cases the outcome is reported as unknown.
//!
//! A full store grants no leases. It accepts only commands for the safe level, which are written
//! without a lease. The board may execute those without a claim, so they are never withdrawn.

use std::time::Duration;

use solder_base::types::{CallTimeouts, Revision};

use super::{Failure, Outcome, Report, UNKNOWN};

/// How long a board may take to execute a claimed command, including programs and interlock pauses.
pub(super) const EXECUTION_TIMEOUT: Duration = Duration::from_secs(60);

/// The state machine of a client that has sent one command.
pub struct RemoteCommand {
    revision: Revision,
    confirmation: Confirmation,
    may_withdraw: bool,
    execution_timeout: Duration,
    /// How long the result of a command without a claim may still be in transit after a withdrawal.
    grace_period: Duration,
}

/// How a report shows that a command has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// The board claims the command, and the report has its outcome.
    Outcome,
    /// The report has caught up with the command's revision, and shows any known state. This is for
    /// presses and for turning a line into an input, which are not claimed.
    KnownState,
}

/// What the caller must do next.
#[derive(Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Pass reports to [`RemoteCommand::outcome_in`] for this long, then call
    /// [`RemoteCommand::timed_out`].
    Wait(Duration),
    /// Withdraw the command, then call [`RemoteCommand::withdrawn`].
    Withdraw,
    /// Report that the command was withdrawn before the board claimed it. It will never take
    /// effect.
    ReportWithdrawn,
    /// Report that the outcome is unknown, because the board has not responded.
    ReportUnconfirmed,
}

/// The result of an attempt to withdraw a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Withdrawal {
    /// The command is no longer in `set`, and the board has not written `reason` since the command
    /// was sent.
    Unclaimed,
    /// The board may have claimed the command.
    TooLate,
    /// The cluster did not respond.
    Failed,
}

impl RemoteCommand {
    /// Starts to follow a command that was written in `revision`.
    pub fn new(
        revision: Revision,
        confirmation: Confirmation,
        timeouts: CallTimeouts,
    ) -> (RemoteCommand, NextStep) {
        let command = Self {
            revision,
            confirmation,
            may_withdraw: true,
            execution_timeout: EXECUTION_TIMEOUT,
            grace_period: timeouts.peer_call,
        };
        (command, NextStep::Wait(timeouts.claim))
    }

    /// Starts to follow a command for the safe level that was written to a full store.
    pub fn safe(revision: Revision, timeouts: CallTimeouts) -> (RemoteCommand, NextStep) {
        let (command, _) = RemoteCommand::new(revision, Confirmation::Outcome, timeouts);
        // There is no withdrawal, and so no second wait.
        (RemoteCommand { may_withdraw: false, ..command }, NextStep::Wait(2 * timeouts.claim))
    }

    /// Starts to follow a value for a virtual number, which waits for no program or interlock.
    pub fn number(revision: Revision, timeouts: CallTimeouts) -> (RemoteCommand, NextStep) {
        let (command, step) = RemoteCommand::new(revision, Confirmation::Outcome, timeouts);
        (RemoteCommand { execution_timeout: timeouts.claim, ..command }, step)
    }

    /// Returns the outcome of the command, if this report has it.
    pub fn outcome_in(&self, report: &Report) -> Option<Outcome> {
        let revision = self.revision.0.unsigned_abs();
        if self.confirmation == Confirmation::Outcome {
            return report.outcomes.get(&revision).cloned();
        }

        if report.set < revision {
            return None;
        }
        if !report.error.is_empty() {
            return Some(Outcome::Failed(Failure::Reported(report.error.clone())));
        }
        if !report.wanted.is_empty() {
            return None;
        }

        if report.state != UNKNOWN {
            Some(Outcome::Done)
        } else {
            Some(Outcome::Failed(Failure::UnexpectedState { state: report.state.clone() }))
        }
    }

    /// After the first timeout, the command is withdrawn. After the second, the client gives up.
    pub fn timed_out(&mut self) -> NextStep {
        if self.may_withdraw {
            self.may_withdraw = false;
            NextStep::Withdraw
        } else {
            NextStep::ReportUnconfirmed
        }
    }

    pub fn withdrawn(&mut self, withdrawal: Withdrawal) -> NextStep {
        match withdrawal {
            Withdrawal::Unclaimed if self.confirmation == Confirmation::Outcome => {
                NextStep::ReportWithdrawn
            }
            // The board executes such a command, for example a press, without claiming it.
            Withdrawal::Unclaimed => NextStep::Wait(self.grace_period),
            Withdrawal::TooLate => NextStep::Wait(self.execution_timeout),
            Withdrawal::Failed => NextStep::ReportUnconfirmed,
        }
    }
}
