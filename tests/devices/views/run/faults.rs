//! The steps of the random device test that kill, pause, reconfigure and restart boards, and that
//! restart the MQTT broker. At least one of the three boards is always running. The *publisher* is
//! the board that mirrors all devices to the broker.
//!
//! A step changes both the real boards and the test's model. Before it may stop anything, it calls
//! `record_fault`. The model then tolerates failed commands and lost changes, until all boards run
//! and all interfaces show the same states.

use std::thread;
use std::time::Duration;

use super::{Run, StepResult};
use crate::devices::views::cluster::Outcome;
use crate::devices::views::model::{BOARDS, BoardStatus, DeviceKind, LAMP_LINES};

#[derive(Clone, Copy)]
enum Fault {
    /// SIGKILL.
    Kill,
    /// SIGSTOP. The board's connections stay open.
    Pause,
}

#[derive(Clone, Copy)]
enum LampChange {
    Remove,
    Rename,
    Add,
}

#[derive(Clone, Copy, PartialEq)]
enum MqttFault {
    RestartBroker,
    ChangePublisherByCrash,
    ChangePublisherCleanly,
}

impl Run {
    /// Removes, renames or adds a lamp in a board's config, and restarts the board.
    pub(super) fn change_config(&mut self) {
        let board = self.pick_running_board();
        let change = match self.rng.u32(0..3) {
            0 => LampChange::Remove,
            1 => LampChange::Rename,
            _ => LampChange::Add,
        };
        let is_active_low = self.rng.bool();
        self.model.record_fault();

        // A board without a lamp always gets one.
        let description = match (change, self.pick_device(board, DeviceKind::is_lamp)) {
            (LampChange::Remove, Some(lamp)) => {
                self.model.remove_lamp(&lamp);
                format!("removes {lamp}")
            }
            (LampChange::Rename, Some(lamp)) => {
                format!("renames {lamp} to {}", self.model.rename_lamp(&lamp))
            }
            _ => match self.add_lamp(board, is_active_low) {
                Some(description) => description,
                None => return,
            },
        };

        self.log(&format!("m{board} restarts with a config that {description}"));
        self.write_config(board);
        self.restart(board);
        self.reconfigured_board = Some(board);
    }

    /// Adds a new or a previously removed lamp to the model, and describes the change. Returns
    /// `None` if the board has no free line.
    fn add_lamp(&mut self, board: usize, is_active_low: bool) -> Option<String> {
        let mut free_lines = LAMP_LINES.to_vec();
        free_lines.retain(|&line| self.model.device_on_line(board, line).is_none());
        if free_lines.is_empty() {
            return None;
        }

        let line = self.pick(&free_lines);
        // A restored lamp gets the name of the last lamp that was removed from this line. It is
        // never active-low, so `is_active_low` applies only to a new lamp.
        let restored = if self.rng.bool() { self.model.restore_lamp(board, line) } else { None };
        let name = match restored {
            Some(name) => name,
            None => self.model.add_lamp(board, DeviceKind::Lamp { line, is_active_low }),
        };
        Some(format!("adds {name} on GPIO{line}"))
    }

    /// Makes one more board fail, or recovers all failed boards.
    pub(super) fn fail_or_recover_board(&mut self) -> StepResult {
        let board = self.pick_running_board();
        let fault = self.pick_fault();
        let may_lose_quorum = !self.rng.bool();
        self.wait_if_just_reconfigured(board)?;

        let failed_boards = BOARDS - self.model.running_boards().len();
        if failed_boards == 0 || (failed_boards == 1 && may_lose_quorum) {
            self.inject(fault, board);
        } else {
            self.recover_all_boards();
        }
        Ok(())
    }

    /// Makes a board fail while it is handling a command from another board.
    pub(super) fn fail_board_during_command(&mut self) -> StepResult {
        let board = self.pick_board();
        let fault = self.pick_fault();
        let level = if self.rng.bool() { "on" } else { "off" };
        // Any board except the one that will fail.
        let via = (board + self.rng.usize(1..BOARDS)) % BOARDS;
        // The random delay makes the fault hit different stages of the command.
        let delay = Duration::from_millis(self.rng.u64(0..150));
        let Some(output) = self.pick_device(board, DeviceKind::is_output) else { return Ok(()) };
        self.recover_all_boards();
        self.wait_if_just_reconfigured(board)?;

        let command = format!("gpio set {output} {level}");
        let client = self.boards.cluster.cli(via).spawn(&command);
        thread::sleep(delay);
        self.inject(fault, board);

        let outcome = Outcome::of_command(&client.wait());
        self.log(&format!("concurrent {command} at m{via}: {outcome:?}"));
        // If the outcome is unknown, the model allows both the old and the new level.
        self.record_outcome(&output, level, &outcome)
    }

    pub(super) fn recover_all_boards(&mut self) {
        for board in 0..BOARDS {
            match self.model.boards[board].status {
                BoardStatus::Running => continue,
                BoardStatus::Killed => self.boards.cluster.spawn(board),
                BoardStatus::Paused => self.boards.cluster.resume(board),
            }
            self.model.boards[board].status = BoardStatus::Running;
            self.log(&format!("m{board} is running again"));
        }
    }

    /// Restarts the broker, or makes another board the publisher. That restarts the old and the new
    /// publisher, either cleanly or by a crash.
    pub(super) fn restart_broker_or_change_publisher(&mut self) {
        let old_publisher = self.publisher;
        let new_publisher = self.pick_running_board();
        let fault = match self.rng.u32(0..3) {
            0 => MqttFault::RestartBroker,
            1 => MqttFault::ChangePublisherByCrash,
            _ => MqttFault::ChangePublisherCleanly,
        };
        self.model.record_fault();

        if fault == MqttFault::RestartBroker || new_publisher == old_publisher {
            self.log("the broker restarts");
            self.broker.restart();
            return;
        }

        self.publisher = new_publisher;
        self.log(&format!("m{new_publisher} publishes instead of m{old_publisher}"));
        for board in [old_publisher, new_publisher] {
            self.write_config(board);
            if !self.model.is_running(board) {
                continue;
            }
            if fault == MqttFault::ChangePublisherByCrash {
                self.boards.cluster.kill(board);
                self.boards.cluster.spawn(board);
            } else {
                self.restart(board);
            }
        }
    }

    fn pick_fault(&mut self) -> Fault {
        if self.rng.bool() { Fault::Kill } else { Fault::Pause }
    }

    fn inject(&mut self, fault: Fault, board: usize) {
        self.model.record_fault();
        let status = match fault {
            Fault::Kill => {
                self.boards.cluster.kill(board);
                BoardStatus::Killed
            }
            Fault::Pause => {
                self.boards.cluster.pause(board);
                BoardStatus::Paused
            }
        };
        self.model.boards[board].status = status;
        self.log(&format!("m{board} is {status:?}"));
    }

    /// If a board fails before it has reported its new config, the other boards keep showing its
    /// old devices. The model has only the new devices, so the views could never agree with it.
    /// Waiting for agreement before the fault avoids that case.
    ///
    /// `wait_until_views_agree` clears `reconfigured_board`. The field holds only the latest
    /// change, so after changes on two boards in a row, only a fault on the second board waits.
    fn wait_if_just_reconfigured(&mut self, board: usize) -> StepResult {
        if self.reconfigured_board == Some(board) { self.wait_until_views_agree() } else { Ok(()) }
    }
}
