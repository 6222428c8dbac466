//! Simulated clients. Each command has a level of its own, so every call to a driver can be traced
//! to its command.

use std::time::Duration;

use solder_base::types::{Error, KeyRange, LeaseId, ReservePurpose, Revision, TxnRequest};
use solder_control::device::remote::{Confirmation, NextStep, RemoteCommand, Withdrawal};
use solder_control::device::txn::{delete, if_unchanged, put};
use solder_control::device::{Action, DeviceName, Failure, KeyPart, Level, Outcome, Report};

use super::priorities::Observation;
use super::world::{World, s};

const LEASE_TTL: Duration = s(20);

pub(super) struct Command {
    /// The board of the client.
    pub(super) from: usize,
    pub(super) board: usize,
    pub(super) output: &'static str,
    pub(super) action: Action,
    pub(super) given_at: Duration,
    /// `None` while the client waits, or if it does not wait for an answer.
    pub(super) answer: Option<(Duration, Outcome)>,
    pub(super) drives: u32,
    /// When the hardware first confirmed the level.
    pub(super) confirmed_at: Option<Duration>,
    /// The client's state, its process, and the number of its current wait.
    remote: Option<(RemoteCommand, Revision, u64, u32)>,
}

impl Command {
    fn device(&self) -> DeviceName {
        DeviceName::new(&format!("b{}", self.board), self.output)
    }
}

impl World {
    pub(super) fn random_command(&mut self) {
        let (from, board) =
            (self.rng.usize(..self.boards.len()), self.rng.usize(..self.boards.len()));
        let outputs = self.boards[board].outputs.iter().filter(|(_, output)| output.takes_commands);
        let Some(output) = self.rng.choice(outputs.map(|(name, _)| *name).collect::<Vec<_>>())
        else {
            return;
        };
        let level = self.unique_level();
        let action = match self.rng.u8(..6) {
            _ if output == "door" => Action::Pulse,
            0 | 1 => Action::Level(Level::OFF),
            2 | 3 => Action::Timed(level, self.up_to(s(8))),
            _ => Action::Level(level),
        };
        let is_plain = self.rng.u8(..6) == 0;
        self.command(from, board, output, action, is_plain);
    }

    pub(super) fn unique_level(&self) -> Level {
        Level::from_millionths(100 * (self.commands.len() as u32 + 1))
    }

    /// `is_plain`: the client writes the key `set` itself, and does not wait.
    pub(super) fn command(
        &mut self,
        from: usize,
        board: usize,
        output: &'static str,
        action: Action,
        is_plain: bool,
    ) {
        if self.boards[from].process.is_none() {
            return;
        }
        let (id, (answer, drives, confirmed_at, remote)) =
            (self.commands.len(), Default::default());
        self.commands.push(Command {
            from,
            board,
            output,
            action,
            given_at: self.now,
            answer,
            drives,
            confirmed_at,
            remote,
        });
        self.trace(|| {
            format!("command {id} at b{from}: b{board}/{output} {action}, plain: {is_plain}")
        });
        self.observe(board, Observation::Commanded(id));
        if is_plain {
            let request = self.write_request(id, LeaseId::NONE);
            self.request(from, move |world| world.commit(&request, None), |_, _| ());
        } else if from == board {
            self.boards[board].outputs.get_mut(output).expect("an output").commanded_at = self.now;
            let started = self.call(board, |controller, now| {
                controller.command(now, output, action, "a client", id as u64)
            });
            if let Some(Err(error)) = started {
                self.answered(id, Outcome::Failed(error));
            }
        } else {
            self.send(id);
        }
    }

    fn write_request(&self, id: usize, lease: LeaseId) -> TxnRequest {
        let command = &self.commands[id];
        let success = vec![put(
            command.device().key(&KeyPart::Set),
            command.action.to_string().as_str(),
            lease,
        )];
        TxnRequest { success, ..TxnRequest::default() }
    }

    fn send(&mut self, id: usize) {
        let from = self.commands[id].from;
        let uses_reserve = self.is_over_quota() && self.commands[id].action.is_safe(Level::OFF);
        let write = move |world: &mut World| {
            let lease = if uses_reserve {
                LeaseId::NONE
            } else {
                world.store.keep_lease(world.now, None, LEASE_TTL)?
            };
            let reserve = uses_reserve.then_some(ReservePurpose::SafeCommand);
            world.commit(&world.write_request(id, lease), reserve).map(|_| world.store.revision())
        };
        self.request(from, write, move |world, result| match result {
            Ok(revision) => {
                let (remote, step) = if uses_reserve {
                    RemoteCommand::safe(revision)
                } else {
                    RemoteCommand::new(revision, Confirmation::Answer)
                };
                world.commands[id].remote = Some((remote, revision, world.boards[from].run, 0));
                world.take_step(id, step);
                world.deliver_answers(from, revision.0 as usize);
            }
            Err(Error::Timeout) => world.answered(id, Outcome::Unknown(failure("a timeout"))),
            Err(error) => world.answered(id, Outcome::Failed(failure(error))),
        });
    }

    fn take_step(&mut self, id: usize, step: NextStep) {
        let from = self.commands[id].from;
        let Some((_, revision, _, wait)) = &mut self.commands[id].remote else { return };
        *wait += 1;
        let (revision, wait) = (*revision, *wait);
        let continue_with =
            move |world: &mut World, next: &dyn Fn(&mut RemoteCommand) -> NextStep| {
                if let Some((remote, ..)) =
                    world.commands[id].remote.as_mut().filter(|remote| remote.3 == wait)
                {
                    let step = next(remote);
                    world.take_step(id, step);
                }
            };
        match step {
            NextStep::Wait(time) => {
                self.later(from, time, move |world| continue_with(world, &RemoteCommand::timed_out))
            }
            NextStep::Withdraw => self.request(
                from,
                move |world| world.withdraw(id, revision),
                move |world, result| {
                    continue_with(world, &|remote| {
                        remote.withdrawn(*result.as_ref().unwrap_or(&Withdrawal::Failed))
                    })
                },
            ),
            NextStep::ReportWithdrawn => self.answered(id, Outcome::Failed(failure("withdrawn"))),
            NextStep::ReportUnconfirmed => {
                self.answered(id, Outcome::Unknown(failure("unconfirmed")))
            }
        }
    }

    /// Puts back the last command without a lease, as a server does.
    fn withdraw(&mut self, id: usize, revision: Revision) -> Result<Withdrawal, Error> {
        let [set, reason] =
            [KeyPart::Set, KeyPart::Reason].map(|part| self.commands[id].device().key(&part));
        let (mut at, mut operations) = (revision, vec![delete(KeyRange::single(set.clone()))]);
        loop {
            let rows = self.store.rows_at(at.0 as usize - 1);
            let Some(earlier) = rows.get(&set) else { break };
            at = earlier.rev.main;
            if earlier.lease.is_none() {
                let rows =
                    rows.get(&reason).filter(|row| row.rev.main >= at).into_iter().chain([earlier]);
                operations = rows
                    .map(|row| put(row.key.clone(), row.value.clone(), LeaseId::NONE))
                    .collect();
                break;
            }
        }
        self.count("withdrawals");
        let is_withdrawn = self
            .commit(&if_unchanged(set, revision, operations), Some(ReservePurpose::SafeCommand))?;
        let is_acknowledged =
            self.store.rows.get(&reason).is_some_and(|row| row.rev.main > revision);
        Ok(if !is_withdrawn && is_acknowledged {
            Withdrawal::TooLate
        } else {
            Withdrawal::Unclaimed
        })
    }

    /// Passes the reports after the first `seen` revisions to the clients on a board.
    pub(super) fn deliver_answers(&mut self, at: usize, seen: usize) {
        let board = &self.boards[at];
        let revisions = self.store.history.get(seen..board.applied).unwrap_or_default();
        let answer = |(id, command): (usize, &Command)| {
            let (remote, ..) = command
                .remote
                .as_ref()
                .filter(|remote| command.from == at && remote.2 == board.run)?;
            let key = command.device().key(&KeyPart::Info);
            let rows = revisions.iter().flatten().filter(|row| row.key == key);
            let mut reports =
                rows.filter_map(|row| serde_json::from_slice::<Report>(&row.value).ok());
            Some((id, reports.find_map(|report| remote.outcome_in(&report))?))
        };
        for (id, answer) in self.commands.iter().enumerate().filter_map(answer).collect::<Vec<_>>()
        {
            self.answered(id, answer);
        }
    }

    pub(super) fn replied(&mut self, id: usize, answer: Outcome, is_shared: bool) {
        let is_calm = !self.has_model() && self.commands[id].given_at > super::world::STORM;
        if is_calm && !is_shared {
            self.violate(format!(
                "command {id} was applied only locally, although the cluster is healthy"
            ));
        }
        self.answered(id, answer);
    }

    fn answered(&mut self, id: usize, answer: Outcome) {
        self.trace(|| format!("command {id}: {answer:?}"));
        self.count(match answer {
            Outcome::Done => "commands done",
            Outcome::Failed(_) | Outcome::Late => "commands failed",
            Outcome::Unknown(_) => "commands unknown",
        });
        self.check_answer(id, &answer);
        self.observe(self.commands[id].board, Observation::Answered(id, &answer));
        (self.commands[id].answer, self.commands[id].remote) = (Some((self.now, answer)), None);
    }
}

/// A failure that the client's server reports, instead of the device's board.
fn failure(message: impl ToString) -> Failure {
    Failure::Reported(message.to_string())
}
