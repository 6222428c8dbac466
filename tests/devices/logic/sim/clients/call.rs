//! A simulated client whose command takes the path of the gateway: to the controller of its own
//! board, or as a call to another board.
//!
//! The clocks, the log of calls and the controller's checks are real. This file does their I/O, as
//! `gateway/caller.rs` and `gateway/callee.rs` do in a server. It omits access tokens, and tickets
//! that are used on another board than their issuer.

use std::cell::OnceCell;
use std::rc::Rc;
use std::time::Duration;

use solder_base::types::{CallTimeouts, Revision};
use solder_device_logic::call::{Arrival, Call, CallId, ClockReading};
use solder_device_logic::controller::Given;
use solder_device_logic::{Failure, KeyPart, Level, Outcome};

use super::{Command, CommandId};
use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World, one_in};
use crate::time::{millis, secs};

/// The result of a call, once the output's board has it.
pub(crate) type CallResult = Rc<OnceCell<Outcome>>;

const REPEAT_INTERVAL: Duration = secs(1);

impl World {
    /// The client gets a ticket from its board. The command may then take long to get back there.
    pub(super) fn send_with_ticket(&mut self, id: CommandId) {
        let board_id = self.commands[id].client_board;
        let ticket = self.read_clock(board_id).now();
        let delay_max = if one_in(&mut self.rng, 3) { secs(12) } else { millis(20) };
        let delay = self.random_duration(delay_max);

        self.schedule_on_board(board_id, delay, move |world| {
            let age = world.read_clock(board_id).age_of(ticket);
            if board_id == world.commands[id].output_board {
                let uptime = world.uptime(board_id);
                let given = Given::Ticket(age.map(|age| uptime - age));
                return world.start_if_in_order(id, given, uptime);
            }
            match age {
                Some(age) => world.send_call(id, Some(age)),
                None => world.finish_command(id, Outcome::Late),
            }
        });
    }

    pub(super) fn send_call(&mut self, id: CommandId, ticket_age: Option<Duration>) {
        let Command { client_board, output_board, .. } = self.commands[id];
        if !self.is_connected(client_board) || self.misses_entries(client_board) {
            return self.finish_command(id, Outcome::Failed(failure("no quorum")));
        }

        let received_at = self.now;
        self.commands[id].received_at = Some(received_at);
        let follows = self.revision_to_follow(id);
        let gives_up_at = self.now + CallTimeouts::default().claim;
        self.schedule_unless_process_exits(client_board, gives_up_at - self.now, move |world| {
            if !world.commands[id].is_called {
                world.finish_command(id, Outcome::Failed(failure("no response")));
            }
        });

        let ask = move |world: &mut World| world.read_clock(output_board);
        self.exchange(id, ask, move |world, clock: ClockReading| {
            let command = &mut world.commands[id];
            command.is_called = true;
            let call = Call {
                id: CallId { sent_at: clock.now(), random: id as u64 },
                device: command.output.to_owned(),
                command: command.action.to_string(),
                client: "a client".to_owned(),
                age: world.now - received_at,
                ticket_age: ticket_age.map(|age| age + (world.now - received_at)),
                time_left: gives_up_at.saturating_sub(world.now),
                follows,
            };
            command.heard_at = world.now;
            world.repeat_call(id, call);
        });
    }

    /// "Off" waits for nothing, unless a command waits in `set`.
    fn revision_to_follow(&self, id: CommandId) -> Option<Revision> {
        let command = &self.commands[id];
        let revision_of = |part| self.store.rows.get(&command.key(&part)).map(|row| row.rev.main);
        let is_urgent = command.action.is_safe(Level::OFF)
            && revision_of(KeyPart::Reason) >= revision_of(KeyPart::Set);
        (!is_urgent).then(|| self.store.revision())
    }

    fn repeat_call(&mut self, id: CommandId, call: Call) {
        let Command { client_board, heard_at, ref outcome, .. } = self.commands[id];
        if outcome.is_some() {
            return;
        }
        if self.now >= heard_at + CallTimeouts::default().claim {
            return self.finish_command(id, Outcome::Unknown(failure("no response")));
        }

        let sent = call.clone();
        let receive = move |world: &mut World| world.receive_call(id, sent);
        self.exchange(id, receive, move |world, outcome| match outcome {
            Some(outcome) => world.finish_command(id, outcome),
            None => world.commands[id].heard_at = world.now,
        });
        self.schedule_unless_process_exits(client_board, REPEAT_INTERVAL, move |world| {
            world.repeat_call(id, call);
        });
    }

    /// Returns the call's outcome, or `None` while it is running.
    fn receive_call(&mut self, id: CommandId, call: Call) -> Option<Outcome> {
        let board_id = self.commands[id].output_board;
        let clock = self.read_clock(board_id);
        match self.process_mut(board_id).calls.receive(clock, call.id) {
            Arrival::First(age, result) => {
                self.commands[id].call_result = Some(result);
                let uptime = self.uptime(board_id);
                self.start_when_caught_up(id, call, uptime - age, uptime);
                None
            }
            Arrival::Repeated(result) => {
                self.record_coverage("repeated calls");
                result.get().cloned()
            }
            Arrival::Unknown => Some(Outcome::Unknown(failure("a restart"))),
        }
    }

    /// The times are uptimes of the output's board.
    fn start_when_caught_up(
        &mut self,
        id: CommandId,
        call: Call,
        sent_at: Duration,
        arrived_at: Duration,
    ) {
        let board_id = self.commands[id].output_board;
        if self.uptime(board_id) >= sent_at + call.time_left {
            self.record_coverage("expired calls");
            return self.respond(id, Outcome::Late);
        }

        let process = self.boards[board_id].running_process();
        let has_caught_up = call.follows.is_none_or(|revision| {
            process.watched_revision >= Some(revision.0 as usize)
                && process.controller.has_acted_on_keys(&call.device)
        });
        if !has_caught_up {
            return self.schedule_unless_process_exits(board_id, millis(50), move |world| {
                world.start_when_caught_up(id, call, sent_at, arrived_at);
            });
        }

        if self.commands[id].outcome.is_some() {
            let details = format!("command {id} starts after its client has its outcome");
            self.report_violation(Invariant::CommandsKeepOrder, details);
        }
        let given = match call.ticket_age {
            Some(age) => Given::Ticket(sent_at.checked_sub(age)),
            None => Given::WithoutTicket { age: self.uptime(board_id) - sent_at + call.age },
        };
        self.start_if_in_order(id, given, arrived_at.saturating_sub(call.age));
    }

    fn start_if_in_order(&mut self, id: CommandId, given: Given, received_at: Duration) {
        let Command { output_board, output, action, .. } = self.commands[id];
        let uptime = self.uptime(output_board);
        if self.controller(output_board).is_overtaken(uptime, output, Some(action), given) {
            self.record_coverage("overtaken commands");
            return self.respond(id, Outcome::Late);
        }

        self.send_local_command(id);
        if self.commands[id].started_at.is_some() {
            self.controller(output_board).backdate_command(output, received_at);
        }
    }

    /// Returns the controller's outcome to the client, which may be on another board.
    pub(super) fn respond(&mut self, id: CommandId, outcome: Outcome) {
        let Some(result) = &self.commands[id].call_result else {
            return self.finish_command(id, outcome);
        };
        result.set(outcome.clone()).expect("a call has one outcome");

        let Command { client_board, output_board, .. } = self.commands[id];
        self.send_message(output_board, client_board, move |world| {
            world.finish_command(id, outcome);
        });
    }

    /// Sends a request to the output's board. Its response is lost if the client's board restarts,
    /// and ignored once the command has an outcome.
    fn exchange<T: 'static>(
        &mut self,
        id: CommandId,
        serve: impl FnOnce(&mut World) -> T + 'static,
        on_response: impl FnOnce(&mut World, T) + 'static,
    ) {
        let Command { client_board, output_board, .. } = self.commands[id];
        let epoch = self.boards[client_board].epoch;

        self.send_message(client_board, output_board, move |world| {
            let response = serve(world);
            world.send_message(output_board, client_board, move |world| {
                let is_waiting = world.commands[id].outcome.is_none();
                if is_waiting && world.boards[client_board].epoch == epoch {
                    on_response(world, response);
                }
            });
        });
    }

    /// A partition loses a message, or else delivers it when the link is back.
    fn send_message(
        &mut self,
        from: BoardId,
        to: BoardId,
        receive: impl FnOnce(&mut World) + 'static,
    ) {
        let [sender, recipient] = [from, to].map(|id| self.boards[id].faults.partition_until);
        let stall = sender.max(recipient).saturating_sub(self.now);
        if !stall.is_zero() && self.rng.bool() {
            return;
        }

        let is_slow = self.now < self.faults.slow_commits_until;
        let latency = self.random_duration(if is_slow { secs(2) } else { millis(5) });
        self.schedule_on_board(to, stall + latency, receive);
    }

    /// Schedules an event that waits while the board is frozen, and is lost if the board is down.
    fn schedule_on_board(
        &mut self,
        board_id: BoardId,
        delay: Duration,
        event: impl FnOnce(&mut World) + 'static,
    ) {
        self.schedule(delay, move |world| {
            let frozen_for = world.boards[board_id].faults.frozen_until.saturating_sub(world.now);
            if !frozen_for.is_zero() {
                let delay = frozen_for + world.random_duration(millis(20));
                world.schedule_on_board(board_id, delay, event);
            } else if world.boards[board_id].process.is_some() {
                event(world);
            }
        });
    }

    fn uptime(&self, board_id: BoardId) -> Duration {
        self.now - self.boards[board_id].running_process().started_at
    }

    fn read_clock(&self, board_id: BoardId) -> ClockReading {
        let distinct = (self.boards[board_id].epoch << 48) | ((board_id as u64) << 40);
        ClockReading::new(distinct, self.uptime(board_id))
    }
}

fn failure(message: &str) -> Failure {
    Failure::Reported(message.to_owned())
}
