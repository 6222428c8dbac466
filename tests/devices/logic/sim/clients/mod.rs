//! The clients of the fault simulator (`World`), which send commands to outputs and record the
//! outcomes. A command takes one of these paths:
//!
//! - **Local.** The client is on the output's board, and calls its device controller directly.
//! - **Call.** The client's board calls the output's board ([`call`]).
//! - **Remote.** The client's board knows no calls. It writes the output's key `set`, and waits for
//!   the outcome ([`remote`]).
//! - **Raw put.** The client writes the key `set` and does not wait, as `etcdctl put` would.
//!
//! Most "on" commands request a dimming level that no other command uses, so the simulator's
//! invariants can trace a driver call back to its command. The calls to a `model` serve the
//! `priorities` tests, and do nothing in other runs.

mod call;
mod remote;

use std::time::Duration;

use solder_base::types::txn::put;
use solder_base::types::{Bytes, LeaseId, TxnRequest};
use solder_device_logic::{Action, DeviceName, KeyPart, Level, Outcome};

pub(crate) use self::call::CallResult;
use self::remote::RemoteClient;
use super::cluster::NO_RESERVE;
use super::invariants::Invariant;
use super::{BoardId, FAULT_PHASE, World};
use crate::priorities::Observation;
use crate::store::unconditional;

/// The distance between the unique levels of two commands, in millionths.
const LEVEL_STEP: usize = 100;

/// An index into `World::commands`.
pub(crate) type CommandId = usize;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Delivery {
    /// The client waits for the outcome of its local or remote command.
    AwaitOutcome,
    /// Like `AwaitOutcome`, with a call instead of a remote command.
    Call,
    /// Like `Call`, with a ticket. The command may be delayed before it reaches the client's board.
    Ticket,
    /// A pigpio client of the output's board writes a level.
    Pin,
    RawPut,
}

pub(crate) struct Command {
    pub(crate) client_board: BoardId,
    pub(crate) output_board: BoardId,
    pub(crate) output: &'static str,
    pub(crate) action: Action,
    pub(crate) delivery: Delivery,
    pub(crate) sent_at: Duration,
    /// When a raw put was committed.
    pub(crate) stored_at: Option<Duration>,
    /// When the client's board received a call, or a command with a ticket.
    pub(crate) received_at: Option<Duration>,
    /// When the controller accepted a local command or a call.
    pub(crate) started_at: Option<Duration>,
    /// `None` while the client waits, and for a raw put.
    pub(crate) outcome: Option<Outcome>,
    /// When the client received the outcome.
    pub(crate) finished_at: Option<Duration>,
    /// When a driver call with the command's level first succeeded.
    pub(crate) first_applied_at: Option<Duration>,
    /// Set only while the client of a remote command waits for the outcome.
    remote: Option<RemoteClient>,
    /// The call has been sent, so the command may take effect.
    is_called: bool,
    /// When the output's board last said that the call is running.
    heard_at: Duration,
    /// Set once the call has reached the output's board.
    call_result: Option<CallResult>,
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
    pub(crate) fn level_for_next_command(&self) -> Level {
        Level::from_millionths((LEVEL_STEP * (self.commands.len() + 1)) as u32)
    }

    /// The inverse of [`World::level_for_next_command`]. Plain "on" and "off" identify no command.
    pub(crate) fn command_identified_by(&self, level: Level) -> Option<CommandId> {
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
            delivery,
            sent_at: self.now,
            stored_at: None,
            received_at: None,
            started_at: None,
            outcome: None,
            finished_at: None,
            first_applied_at: None,
            remote: None,
            is_called: false,
            heard_at: Duration::ZERO,
            call_result: None,
        });
        self.trace(|| {
            let target = format!("b{output_board}/{output}");
            format!("command {id} at b{client_board}: {target} {action}, {delivery:?}")
        });
        self.notify_model(output_board, Observation::CommandSent(id));

        match delivery {
            Delivery::RawPut => self.send_raw_put(id),
            Delivery::Ticket => self.send_with_ticket(id),
            _ if client_board == output_board => self.send_local_command(id),
            Delivery::Call => self.send_call(id, None),
            Delivery::AwaitOutcome | Delivery::Pin => self.send_remote_command(id),
        }
    }

    fn send_raw_put(&mut self, id: CommandId) {
        let request = self.commands[id].put_request(LeaseId::NONE);
        let write = move |world: &mut World| {
            world.commit(&request, NO_RESERVE)?;
            world.commands[id].stored_at = Some(world.now);
            Ok(())
        };
        self.send_request(self.commands[id].client_board, write, |_world, _ignored_response| ());
    }

    fn send_local_command(&mut self, id: CommandId) {
        let Command { output_board, output, action, delivery, .. } = self.commands[id];
        // A local command postpones the output's failsafe, which switches it off without a quorum.
        // The invariant for that deadline reads this time.
        self.boards[output_board].output_mut(output).last_local_command_at = self.now;

        let result = self.with_controller(output_board, |controller, now| match delivery {
            Delivery::Pin => controller.write_pin(now, output, action.level(), "pigpio", id as u64),
            _ => controller.command(now, output, action, "a client", id as u64),
        });
        match result {
            Some(Ok(())) => self.commands[id].started_at = Some(self.now),
            Some(Err(failure)) => self.respond(id, Outcome::Failed(failure)),
            None => {}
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
        self.respond(id, outcome);
    }

    /// Only the first outcome counts, because the result of a call can arrive several times.
    fn finish_command(&mut self, id: CommandId, outcome: Outcome) {
        if self.commands[id].outcome.is_some() {
            return;
        }
        self.trace(|| format!("command {id}: {outcome:?}"));
        self.record_coverage(match outcome {
            Outcome::Done => "commands done",
            Outcome::Failed(_) | Outcome::Late => "commands failed",
            Outcome::Unknown(_) => "commands unknown",
        });
        self.check_outcome(id, &outcome);
        self.notify_model(
            self.commands[id].output_board,
            Observation::CommandFinished(id, &outcome),
        );

        let command = &mut self.commands[id];
        command.outcome = Some(outcome);
        command.finished_at = Some(self.now);
        command.remote = None;
    }
}
