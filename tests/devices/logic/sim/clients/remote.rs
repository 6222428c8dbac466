//! A simulated client that commands an output on another board, through the store.
//!
//! The client writes the output's key `set`. The output's board *acknowledges* the command by
//! writing the key `reason`, and publishes the outcome in the output's *report*, the key `info`. If
//! no outcome arrives in time, the client *withdraws* the command by reverting `set`.
//!
//! The real `RemoteCommand` state machine decides each step, and this file does its I/O in the
//! simulator (`World`). `send_request` takes one closure that runs in the cluster, and one that
//! gets the response.

use std::time::Duration;

use solder_base::types::txn::{delete, if_unchanged, put};
use solder_base::types::{CallTimeouts, Error, KeyRange, LeaseId, ReservePurpose, Revision, TxnOp};
use solder_device_logic::remote::{Confirmation, NextStep, RemoteCommand, Withdrawal};
use solder_device_logic::{Failure, KeyPart, Level, Outcome, Report, reserves};

use super::{Command, CommandId};
use crate::sim::{BoardId, World};
use crate::time::secs;

/// A remote command has a lease, so that it disappears if its client dies.
const COMMAND_LEASE_TTL: Duration = secs(20);

/// A client that has written its command, and waits for the outcome.
pub(super) struct RemoteClient {
    state: RemoteCommand,
    /// The revision at which the command was written.
    revision: Revision,
    /// The epoch of the client's board, which changes at a restart. A client does not survive that.
    epoch: u64,
    /// Counts the steps, so that the late result of an earlier step is ignored.
    step_number: u32,
}

impl World {
    pub(super) fn send_remote_command(&mut self, id: CommandId) {
        // A store that is over its quota grants no lease, but keeps a reserve for "off" commands.
        let uses_reserve = self.is_over_quota() && self.commands[id].action.is_safe(Level::OFF);
        let reserve = uses_reserve.then_some(reserves::SAFE_COMMAND);

        let write = move |world: &mut World| world.write_command(id, reserve);
        self.send_request(
            self.commands[id].client_board,
            write,
            move |world, result| match result {
                Ok(revision) => world.await_outcome(id, revision, uses_reserve),
                Err(Error::Timeout) => {
                    world.finish_command(id, Outcome::Unknown(failure("a timeout")))
                }
                Err(error) => world.finish_command(id, Outcome::Failed(failure(error))),
            },
        );
    }

    fn write_command(
        &mut self,
        id: CommandId,
        reserve: Option<ReservePurpose>,
    ) -> Result<Revision, Error> {
        let lease = match reserve {
            Some(_) => LeaseId::NONE,
            None => self.store.grant_or_renew_lease(self.now, None, COMMAND_LEASE_TTL)?,
        };
        self.commit(&self.commands[id].put_request(lease), reserve)?;
        Ok(self.store.revision())
    }

    fn await_outcome(&mut self, id: CommandId, revision: Revision, uses_reserve: bool) {
        // A command that used the reserve has no lease, and has its own variant of the protocol.
        let (state, first_step) = if uses_reserve {
            RemoteCommand::safe(revision, CallTimeouts::default())
        } else {
            RemoteCommand::new(revision, Confirmation::Outcome, CallTimeouts::default())
        };
        let client_board = self.commands[id].client_board;
        let epoch = self.boards[client_board].epoch;
        self.commands[id].remote = Some(RemoteClient { state, revision, epoch, step_number: 0 });
        self.take_step(id, first_step);

        // The outcome may have arrived before the response to the write.
        self.deliver_command_outcomes(client_board, revision.0 as usize);
    }

    fn take_step(&mut self, id: CommandId, step: NextStep) {
        let client_board = self.commands[id].client_board;
        let Some(client) = &mut self.commands[id].remote else { return };
        client.step_number += 1;
        let RemoteClient { revision, step_number, .. } = *client;

        match step {
            NextStep::Wait(timeout) => {
                self.schedule_unless_process_exits(client_board, timeout, move |world| {
                    world.finish_step(id, step_number, RemoteCommand::timed_out);
                })
            }
            NextStep::Withdraw => {
                let withdraw = move |world: &mut World| world.withdraw(id, revision);
                self.send_request(client_board, withdraw, move |world, result| {
                    let withdrawal = result.unwrap_or(Withdrawal::Failed);
                    world.finish_step(id, step_number, |state| state.withdrawn(withdrawal));
                });
            }
            NextStep::ReportWithdrawn => {
                self.finish_command(id, Outcome::Failed(failure("withdrawn")));
            }
            NextStep::ReportUnconfirmed => {
                self.finish_command(id, Outcome::Unknown(failure("unconfirmed")));
            }
        }
    }

    /// Passes the result of a step to the client's state machine, unless the client has moved on.
    fn finish_step(
        &mut self,
        id: CommandId,
        step_number: u32,
        transition: impl FnOnce(&mut RemoteCommand) -> NextStep,
    ) {
        if let Some(client) = &mut self.commands[id].remote
            && client.step_number == step_number
        {
            let next_step = transition(&mut client.state);
            self.take_step(id, next_step);
        }
    }

    /// Reverts the `set` key, unless it has changed since the command was written at `revision`.
    ///
    /// Before the output's board executes a command, it *claims* it: it rewrites `set` without the
    /// lease and writes `reason`, under that same condition. So a claim and a withdrawal cannot
    /// both succeed.
    fn withdraw(&mut self, id: CommandId, revision: Revision) -> Result<Withdrawal, Error> {
        self.record_coverage("withdrawals");
        let set_key = self.commands[id].key(&KeyPart::Set);
        let request = if_unchanged(set_key, revision, self.revert_ops(id, revision));
        let is_reverted = self.commit(&request, Some(reserves::SAFE_COMMAND))?;

        // If `set` has changed, either the board has claimed the command, or another write has
        // replaced it. A newer `reason` means that a claim is possible. Without one, the command
        // can never run.
        let reason = self.store.rows.get(&self.commands[id].key(&KeyPart::Reason));
        let is_acknowledged = reason.is_some_and(|row| row.rev.main > revision);
        if !is_reverted && is_acknowledged {
            return Ok(Withdrawal::TooLate);
        }
        Ok(Withdrawal::Unclaimed)
    }

    /// Returns the operations that restore the last command without a lease, as the real server
    /// does. Earlier commands with a lease were never acknowledged, so they are skipped.
    fn revert_ops(&self, id: CommandId, mut revision: Revision) -> Vec<TxnOp> {
        let set_key = self.commands[id].key(&KeyPart::Set);
        let reason_key = self.commands[id].key(&KeyPart::Reason);
        loop {
            // Step back one version of `set`, by reading the store just before the write at
            // `revision`.
            let rows = self.store.rows_at(revision.0 as usize - 1);
            let Some(earlier) = rows.get(&set_key) else {
                return vec![delete(KeyRange::single(set_key))];
            };
            revision = earlier.rev.main;
            if !earlier.lease.is_none() {
                continue;
            }

            let mut ops = Vec::new();
            // A board treats `set` as a new command if its revision is higher than that of
            // `reason`. So if the earlier command was acknowledged, rewrite `reason` in the same
            // revision. Otherwise the board would execute that command again.
            if let Some(reason) = rows.get(&reason_key)
                && reason.rev.main >= revision
            {
                ops.push(put(reason_key, reason.value.clone(), LeaseId::NONE));
            }
            ops.push(put(set_key, earlier.value.clone(), LeaseId::NONE));
            return ops;
        }
    }

    /// Finishes the commands of a board's clients whose outcome was reported after `revision`.
    pub(crate) fn deliver_command_outcomes(&mut self, board_id: BoardId, revision: usize) {
        for id in 0..self.commands.len() {
            if self.commands[id].client_board == board_id
                && let Some(outcome) = self.find_outcome(&self.commands[id], revision)
            {
                self.finish_command(id, outcome);
            }
        }
    }

    /// Searches the reports that the client's local store has received after `revision`.
    fn find_outcome(&self, command: &Command, revision: usize) -> Option<Outcome> {
        let board = &self.boards[command.client_board];
        let client = command.remote.as_ref().filter(|client| client.epoch == board.epoch)?;
        let report_key = command.key(&KeyPart::Info);

        // Revision `n` is at index `n - 1`, so this range starts just after `revision`. `get`
        // returns `None` if the local store has not reached `revision` yet.
        for row in self.store.history.get(revision..board.applied_revision)?.iter().flatten() {
            if row.key == report_key
                && let Ok(report) = serde_json::from_slice::<Report>(&row.value)
                && let Some(outcome) = client.state.outcome_in(&report)
            {
                return Some(outcome);
            }
        }
        None
    }
}

/// Returns a failure that the client's server reports, rather than the output's board.
fn failure(message: impl ToString) -> Failure {
    Failure::Reported(message.to_string())
}
