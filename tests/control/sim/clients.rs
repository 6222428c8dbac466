//! Simulated clients, which send commands to outputs and record the outcomes.
//!
//! A command takes one of three paths:
//!
//! - **Local.** The client is on the output's board, and calls the controller directly.
//! - **Remote.** The client writes the output's `set` key, and waits until the output's report
//!   shows the outcome. After a timeout, it *withdraws* the command by reverting the key. The real
//!   `RemoteCommand` state machine decides each step.
//! - **Raw put.** The client writes the `set` key and does not wait, as `etcdctl put` would.
//!
//! Most "on" commands request a dimming level that no other command uses, so the invariants can
//! trace a driver call back to its command.
//!
//! This is part of the fault simulator (`sim/mod.rs`). Its `World` runs the real device controller
//! of each board (`b0`, `b1`, ...) in virtual time, and injects random faults. The output's board
//! *acknowledges* a command by writing the key `reason`, and publishes the outcome in its *report*,
//! the key `info`. A store that is over its quota keeps a *reserve*, so that commands for the safe
//! level ("off") still succeed. `observe` passes an event to the model of the `priorities` tests,
//! if the run has one (`has_model`).

use std::time::Duration;

use solder_base::types::{
    Bytes, Error, KeyRange, LeaseId, ReservePurpose, Revision, TxnOp, TxnRequest,
};
use solder_control::device::remote::{Confirmation, NextStep, RemoteCommand, Withdrawal};
use solder_control::device::txn::{delete, if_unchanged, put};
use solder_control::device::{Action, DeviceName, Failure, KeyPart, Level, Outcome, Report};

use super::invariants::Invariant;
use super::{BoardId, FAULT_PHASE, World};
use crate::priorities::Observation;
use crate::store::unconditional;
use crate::time::secs;

/// A remote command has a lease, so that it disappears if its client dies.
const COMMAND_LEASE_TTL: Duration = secs(20);
/// The distance between the unique levels of two commands, in millionths.
const LEVEL_STEP: usize = 100;

/// An index into `World::commands`.
pub(crate) type CommandId = usize;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Delivery {
    /// The client waits for the outcome of its local or remote command.
    Confirmed,
    RawPut,
}

pub(crate) struct Command {
    pub(crate) client_board: BoardId,
    pub(crate) output_board: BoardId,
    pub(crate) output: &'static str,
    pub(crate) action: Action,
    pub(crate) sent_at: Duration,
    /// `None` while the client waits, and for a raw put.
    pub(crate) outcome: Option<Outcome>,
    /// When the client received the outcome.
    pub(crate) finished_at: Option<Duration>,
    /// When a driver call with the command's level first succeeded.
    pub(crate) confirmed_at: Option<Duration>,
    /// Set only while the client of a remote command waits for the outcome.
    remote: Option<RemoteClient>,
}

/// A client that has written its command, and waits for the outcome.
struct RemoteClient {
    state: RemoteCommand,
    /// The revision at which the command was written.
    revision: Revision,
    /// The epoch of the client's board. A client does not survive a restart.
    epoch: u64,
    /// Counts the steps, so that the late result of an earlier step is ignored.
    step_number: u32,
}

impl Command {
    pub(crate) fn has_succeeded(&self) -> bool {
        self.outcome == Some(Outcome::Done)
    }

    /// Returns whether the outcome promises that the command had no effect.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Failed(_) | Outcome::Late))
    }

    fn key(&self, part: &KeyPart) -> Bytes {
        DeviceName::new(&format!("b{}", self.output_board), self.output).key(part)
    }

    fn put_request(&self, lease: LeaseId) -> TxnRequest {
        unconditional(vec![put(self.key(&KeyPart::Set), self.action.to_string().as_str(), lease)])
    }
}

impl World {
    /// Returns a level that identifies the next command: 0.01% for command 0, 0.02% for command 1,
    /// and so on. The `+ 1` avoids level 0, which is "off".
    pub(crate) fn unique_level(&self) -> Level {
        Level::from_millionths((LEVEL_STEP * (self.commands.len() + 1)) as u32)
    }

    /// The inverse of [`World::unique_level`]. Plain "on" and "off" identify no command.
    pub(crate) fn command_with_level(&self, level: Level) -> Option<CommandId> {
        if level == Level::OFF || level == Level::ON {
            return None;
        }
        Some(level.as_millionths() as usize / LEVEL_STEP - 1)
    }

    /// Does nothing if the client's board is down.
    pub(crate) fn send_command(
        &mut self,
        client_board: BoardId,
        output_board: BoardId,
        output: &'static str,
        action: Action,
        delivery: Delivery,
    ) {
        if self.boards[client_board].process.is_none() {
            return;
        }

        let id = self.commands.len();
        self.commands.push(Command {
            client_board,
            output_board,
            output,
            action,
            sent_at: self.now,
            outcome: None,
            finished_at: None,
            confirmed_at: None,
            remote: None,
        });
        let is_raw_put = delivery == Delivery::RawPut;
        self.trace(|| {
            let target = format!("b{output_board}/{output}");
            format!("command {id} at b{client_board}: {target} {action}, raw put: {is_raw_put}")
        });
        self.observe(output_board, Observation::CommandSent(id));

        if is_raw_put {
            let request = self.commands[id].put_request(LeaseId::NONE);
            // A raw put may not use the reserve (`None`), and ignores the response.
            self.send_request(client_board, move |world| world.commit(&request, None), |_, _| ());
        } else if client_board == output_board {
            self.send_local_command(id);
        } else {
            self.send_remote_command(id);
        }
    }

    fn send_local_command(&mut self, id: CommandId) {
        let Command { output_board, output, action, .. } = self.commands[id];
        // A local command postpones the output's failsafe, which switches it off without a quorum.
        // The invariant for that deadline reads this time.
        self.boards[output_board].output_mut(output).last_local_command_at = self.now;

        let result = self.with_controller(output_board, |controller, now| {
            controller.command(now, output, action, "a client", id as u64)
        });
        if let Some(Err(failure)) = result {
            self.finish_command(id, Outcome::Failed(failure));
        }
    }

    /// Handles the controller's reply to a local command.
    pub(crate) fn finish_local_command(
        &mut self,
        id: CommandId,
        outcome: Outcome,
        is_replicated: bool,
    ) {
        // No fault starts after `FAULT_PHASE`, except in runs with a model.
        let is_cluster_healthy = !self.has_model() && self.commands[id].sent_at > FAULT_PHASE;
        if is_cluster_healthy && !is_replicated {
            let details = format!("command {id} was applied only locally");
            self.report_violation(Invariant::CommandIsReplicated, details);
        }
        self.finish_command(id, outcome);
    }

    fn send_remote_command(&mut self, id: CommandId) {
        // A store that is over its quota grants no lease, but its reserve has space for an "off".
        let uses_reserve = self.is_over_quota() && self.commands[id].action.is_safe(Level::OFF);
        let reserve = uses_reserve.then_some(ReservePurpose::SafeCommand);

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
            RemoteCommand::safe(revision)
        } else {
            RemoteCommand::new(revision, Confirmation::Answer)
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
                self.schedule_in_process(client_board, timeout, move |world| {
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
        self.count("withdrawals");
        let set_key = self.commands[id].key(&KeyPart::Set);
        let request = if_unchanged(set_key, revision, self.revert_ops(id, revision));
        let is_reverted = self.commit(&request, Some(ReservePurpose::SafeCommand))?;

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

    /// Searches the reports that the client's replica has received after `revision`.
    fn find_outcome(&self, command: &Command, revision: usize) -> Option<Outcome> {
        let board = &self.boards[command.client_board];
        let client = command.remote.as_ref().filter(|client| client.epoch == board.epoch)?;
        let report_key = command.key(&KeyPart::Info);

        // Revision `n` is at index `n - 1`, so this range starts just after `revision`. `get`
        // returns `None` if the replica has not reached `revision` yet.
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

    fn finish_command(&mut self, id: CommandId, outcome: Outcome) {
        self.trace(|| format!("command {id}: {outcome:?}"));
        self.count(match outcome {
            Outcome::Done => "commands done",
            Outcome::Failed(_) | Outcome::Late => "commands failed",
            Outcome::Unknown(_) => "commands unknown",
        });
        self.check_outcome(id, &outcome);
        self.observe(self.commands[id].output_board, Observation::CommandFinished(id, &outcome));

        let command = &mut self.commands[id];
        command.outcome = Some(outcome);
        command.finished_at = Some(self.now);
        command.remote = None;
    }
}

/// Returns a failure that the client's server reports, rather than the output's board.
fn failure(message: impl ToString) -> Failure {
    Failure::Reported(message.to_string())
}
