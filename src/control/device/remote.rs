//! The client's side of a command for another board: when to wait, when to withdraw, and what to
//! report.
//!
//! ```text
//!   client                          key `set`                         board
//!   put on a lease  ------------->  revision R  ------------------->  claims it: rewrites `set` if still at revision R
//!   no answer in 5 s: withdraws it, if it still has revision R        switches the output, only if the claim succeeded
//!   reports the answer <----------  `answers` in the key `info` <---  publishes the answer with the new state
//! ```
//!
//! The claim and the withdrawal have the same condition, so at most one of them succeeds. A command
//! is reported as failed only if the board reports a failure, or if the command can no longer be
//! claimed. In all other cases the outcome is reported as unknown.
//!
//! A full store grants no leases. It accepts only commands for the safe level, which are written
//! without a lease. The board may execute those without a claim, so they are never withdrawn.

use std::time::Duration;

use solder_base::types::Revision;

use super::{Level, Outcome, Report, UNKNOWN};

/// How long a board may take to claim a command.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a board may take to execute a claimed command, including programs and interlock pauses.
pub(super) const EXECUTION_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the result from a board of early 0.2.0 or older may still be in transit after a
/// withdrawal.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// How long a client waits for the result of a safe command while the store is full.
const SAFE_COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The state machine of a client that has sent one command.
pub struct RemoteCommand {
    board: String,
    revision: Revision,
    /// `None`: the board claims the command and answers it. Otherwise the report's state is
    /// compared with this text, if it is a level.
    expected_state: Option<String>,
    may_withdraw: bool,
}

/// What the caller must do next.
#[derive(Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Pass reports to [`RemoteCommand::outcome_in`] for this long, then call
    /// [`RemoteCommand::timed_out`].
    Wait(Duration),
    /// Withdraw the command, then call [`RemoteCommand::withdrawn`].
    Withdraw,
    /// The board has not answered.
    GiveUp(Outcome),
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
        board: &str,
        revision: Revision,
        expected_state: Option<String>,
    ) -> (RemoteCommand, NextStep) {
        let command =
            Self { board: board.to_owned(), revision, expected_state, may_withdraw: true };
        (command, NextStep::Wait(CLAIM_TIMEOUT))
    }

    /// Starts to follow a command for the safe level that was written to a full store.
    pub fn safe(board: &str, revision: Revision) -> (RemoteCommand, NextStep) {
        let command =
            Self { board: board.to_owned(), revision, expected_state: None, may_withdraw: false };
        (command, NextStep::Wait(SAFE_COMMAND_TIMEOUT))
    }

    /// Returns the outcome of the command, if this report has it.
    pub fn outcome_in(&self, report: &Report) -> Option<Outcome> {
        let revision = self.revision.0.unsigned_abs();
        let Some(expected) = &self.expected_state else {
            return report.answers.get(&revision).cloned();
        };
        if report.set < revision {
            return None;
        }
        if !report.error.is_empty() {
            return Some(Outcome::Failed(report.error.clone()));
        }
        let state = &report.state;
        let differs = state == UNKNOWN || Level::parse(expected).is_some() && state != expected;
        let replaced =
            || Outcome::Failed(format!("it is {state}, because something else has switched it"));
        report.wanted.is_empty().then(|| if differs { replaced() } else { Outcome::Done })
    }

    /// After the first timeout, the command is withdrawn. After the second, the client gives up.
    pub fn timed_out(&mut self) -> NextStep {
        if std::mem::take(&mut self.may_withdraw) { NextStep::Withdraw } else { self.give_up() }
    }

    pub fn withdrawn(&mut self, withdrawal: Withdrawal) -> NextStep {
        match withdrawal {
            Withdrawal::Unclaimed if self.expected_state.is_none() => {
                let (board, timeout_s) = (&self.board, CLAIM_TIMEOUT.as_secs());
                let error = format!(
                    "{board} did not respond within {timeout_s} s, so the command was withdrawn"
                );
                NextStep::GiveUp(Outcome::Failed(error))
            }
            // Early 0.2.0 and older act without claiming.
            Withdrawal::Unclaimed => NextStep::Wait(GRACE_PERIOD),
            Withdrawal::TooLate => NextStep::Wait(EXECUTION_TIMEOUT),
            Withdrawal::Failed => self.give_up(),
        }
    }

    fn give_up(&self) -> NextStep {
        NextStep::GiveUp(Outcome::Unknown(format!("{} did not confirm the command", self.board)))
    }
}
