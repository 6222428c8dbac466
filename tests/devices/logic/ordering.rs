//! Checks that a delayed command never undoes a later one, with restarts and frozen boards.
//!
//! The board `b0` has a lamp, `relay`. Its commands come from clients of three boards, with and
//! without a ticket, from puts to `set`, from pigpio, from a stop button on `b0`, and from a start
//! button on `b1`. Each "on" of a client has its own level, so a driver call shows its command.
//!
//! | A driver call for | Must not follow |
//! |---|---|
//! | A command with a ticket | Any command that its board has received since the ticket |
//! | A call without a ticket, or the start button | The same, if it has taken over a second |
//! | A put | A call that was given after the put was committed |
//!
//! Three cases are excluded:
//!
//! - A put may follow a later command that was given on `b0` itself, as the manual says of a board
//!   that is cut off.
//! - A power cut can lose the board's last writes. The board may then start at the level of an
//!   older put.
//! - A delayed "off" has no level of its own.

use std::ops::Range;
use std::time::Duration;

use solder_device_logic::{Action, DeviceBug, DeviceBugs, Level, OutputRules};
use test_support::random;

use crate::sim::board::{SimBoard, SimInput, SimOutput};
use crate::sim::clients::{Command, Delivery};
use crate::sim::invariants::Invariant;
use crate::sim::process::Exit;
use crate::sim::runner::{assert_bugs_are_found, assert_coverage, run_seeds};
use crate::sim::{BoardId, FAULT_PHASE, RunResult, World, pick};
use crate::store::put_op;
use crate::time::{millis, secs};

const SEEDS: Range<u64> = 0..500;
const LAMP_BOARD: BoardId = 0;
const START_BOARD: BoardId = 1;

/// Within this time, commands without a ticket count as simultaneous.
const TRANSIT_MAX: Duration = secs(1);

/// When the stop button has last switched the lamp off.
#[derive(Default)]
pub(crate) struct OrderRecord {
    stopped_at: Option<Duration>,
}

fn simulate(seed: u64, bugs: DeviceBugs) -> RunResult {
    World::new(seed, bugs).run(|world| {
        world.add_lamp_and_buttons();
        world.schedule_delaying_faults(3);
        world.expire_leases_every_second();

        let interval = pick(&mut world.rng, &[millis(300), secs(1), secs(3)]);
        world.schedule_repeatedly(FAULT_PHASE, interval, World::give_random_command);
        world.run_until(FAULT_PHASE + secs(30));
    })
}

impl World {
    fn add_lamp_and_buttons(&mut self) {
        self.order = Some(OrderRecord::default());
        self.boards.resize_with(3, SimBoard::default);
        self.boards[LAMP_BOARD].outputs.insert("relay", SimOutput::new(OutputRules::default()));

        for (board_id, button, level) in [(LAMP_BOARD, "stop", "off"), (START_BOARD, "start", "on")]
        {
            self.boards[board_id].inputs.insert(button, SimInput::default());
            let key = format!("devices/b{LAMP_BOARD}/relay/wire/b{board_id}/{button}");
            self.store.write(vec![put_op(&key, &format!("set {level}"))]);
        }
        for board_id in self.board_ids() {
            self.schedule(Duration::ZERO, move |world| world.start_process(board_id));
        }
    }

    fn give_random_command(&mut self) {
        let (client_board, delivery) = match self.rng.u8(..10) {
            0 => return self.press_stop(),
            1 if self.is_responsive(START_BOARD) => return self.press_input(START_BOARD, "start"),
            2 => (LAMP_BOARD, Delivery::Pin),
            3 => (self.random_board(), Delivery::RawPut),
            4..7 => (self.random_board(), Delivery::Call),
            _ => (self.random_board(), Delivery::Ticket),
        };

        if self.is_responsive(client_board) {
            let level = if self.rng.bool() { Level::OFF } else { self.level_for_next_command() };
            self.send_command(client_board, LAMP_BOARD, "relay", Action::Level(level), delivery);
        }
    }

    fn is_responsive(&self, board_id: BoardId) -> bool {
        self.now >= self.boards[board_id].faults.frozen_until
    }

    fn press_stop(&mut self) {
        if !self.is_responsive(LAMP_BOARD) {
            return;
        }

        let is_on = |world: &World| world.boards[LAMP_BOARD].outputs["relay"].level.is_on();
        let was_on = is_on(self);
        self.press_input(LAMP_BOARD, "stop");
        if was_on && !is_on(self) {
            self.record_coverage("stops");
            self.order = Some(OrderRecord { stopped_at: Some(self.now) });
        }
    }

    /// Checks a driver call, before the driver runs.
    pub(crate) fn check_order(&mut self, level: Level) {
        let Some(order) = &self.order else { return };
        let dates = self.commands.iter().filter_map(|it| {
            let started_at = it.started_at.max(it.first_applied_at)?;
            Some(it.received_at.unwrap_or(started_at))
        });
        let commanded_at = dates.max().max(order.stopped_at);
        let is_delayed = |given_at| self.now > given_at + TRANSIT_MAX;

        let undoes_later = match self.command_identified_by(level).map(|id| &self.commands[id]) {
            // A start restores the level of an earlier command.
            Some(command) if command.first_applied_at.is_some() => false,
            Some(command) => match command.delivery {
                Delivery::Ticket => commanded_at > Some(command.sent_at),
                Delivery::RawPut => {
                    !self.may_start_with_older_state() && self.has_call_after(command)
                }
                _ => {
                    is_delayed(command.sent_at)
                        && self.is_since_start(commanded_at, command.sent_at)
                }
            },
            None if level == Level::ON => {
                let pressed_at = self.boards[START_BOARD].inputs["start"].pressed_at;
                pressed_at.is_some_and(|at| is_delayed(at) && self.is_since_start(commanded_at, at))
            }
            None => false,
        };
        if undoes_later {
            let details = format!("{level} undoes the command of {commanded_at:?}");
            self.report_violation(Invariant::CommandsKeepOrder, details);
        }
    }

    /// Tells whether the running process has had a command after `given_at`. Only a ticket protects
    /// a command that an earlier process has executed.
    fn is_since_start(&self, commanded_at: Option<Duration>, given_at: Duration) -> bool {
        let started_at = self.boards[LAMP_BOARD].running_process().started_at;
        commanded_at > Some(given_at.max(started_at))
    }

    fn may_start_with_older_state(&self) -> bool {
        let board = &self.boards[LAMP_BOARD];
        let has_lost_power = matches!(board.last_exit, Some(Exit::PowerCut));
        has_lost_power && board.outputs["relay"].last_driver_call.is_none()
    }

    fn has_call_after(&self, put: &Command) -> bool {
        self.commands.iter().any(|it| {
            it.client_board != LAMP_BOARD
                && it.started_at.is_some()
                && Some(it.sent_at) > put.stored_at
        })
    }
}

#[test]
fn no_delayed_command_undoes_a_later_one() {
    let seeds = random::seed_range(SEEDS);
    let counts = run_seeds(seeds.clone(), simulate);

    if seeds == SEEDS {
        let events = [
            "frozen boards",
            "crashes",
            "power cuts",
            "stops",
            "commands done",
            "overtaken commands",
            "expired calls",
            "repeated calls",
        ];
        assert_coverage(&counts, &events, 50);
    }
}

#[test]
fn a_delay_counts_across_a_restart() {
    // The lamp's board restarts in the first run, and the start button's board in the second.
    for seed in [1083, 2403] {
        assert_eq!(simulate(seed, DeviceBugs::default()).err(), None, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn finds_every_deliberate_bug() {
    let bugs = [DeviceBug::PressIsNoCommand, DeviceBug::TicketOutlastsRestart];
    assert_bugs_are_found(&bugs.map(|bug| (bug, Invariant::CommandsKeepOrder)), simulate);
}
