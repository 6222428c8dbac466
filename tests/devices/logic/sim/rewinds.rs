//! The last phase of a run of the device simulator (`World`): boards start with older data.
//!
//! First, people switch outputs and withdraw wires. Then one board's store loses its last writes, or
//! the cluster's store goes back to a random revision. Each board then has its old data directory, a
//! new one, or a new SD card. The invariant `OnHasReason` judges the result.

use std::time::Duration;

use solder_device_logic::{Action, Level, Trigger};

use super::clients::Delivery;
use super::cluster::REQUEST_TIMEOUT;
use super::process::{Exit, SHORT_DOWNTIME};
use super::{BoardId, World, one_in};
use crate::store::{delete_op, put_op};
use crate::time::secs;

/// Long enough for a command or an edit to take effect in a healthy cluster.
const SETTLE_TIME: Duration = secs(2);

impl World {
    pub(crate) fn run_rewind_phase(&mut self) {
        let newest = self.store.history.len();
        let backup = if self.rng.bool() { newest } else { self.rng.usize(1..=newest) };
        for board_id in self.board_ids() {
            for name in Vec::from_iter(self.boards[board_id].outputs.keys().copied()) {
                self.edit_after_backup(board_id, name);
            }
        }
        self.run_for(SETTLE_TIME);

        if self.rng.bool() {
            self.lose_last_writes(backup);
        } else {
            self.restore_backup(backup);
        }

        // Neither a changing input nor a second start may bring an old reason back.
        for _ in 0..3 {
            self.run_for(SETTLE_TIME);
            let board_id = self.random_board();
            if self.rng.bool() {
                self.flip_input(board_id, "float");
            } else {
                self.exit_process(board_id, Exit::Crash, SHORT_DOWNTIME);
            }
        }
        self.run_for(secs(8));
    }

    fn edit_after_backup(&mut self, board_id: BoardId, name: &'static str) {
        let output = &self.boards[board_id].outputs[name];
        // The door only pulses, and a command for `up` would override the command for `down`.
        if output.takes_commands && !["door", "down"].contains(&name) && self.rng.bool() {
            let level = if self.rng.bool() { Level::OFF } else { self.level_for_next_command() };
            self.send_command(
                board_id,
                board_id,
                name,
                Action::Level(level),
                Delivery::AwaitOutcome,
            );
            return;
        }

        let Some(wire) = output.wire.filter(|wire| wire.config.trigger != Trigger::Toggle) else {
            return;
        };
        if !one_in(&mut self.rng, 3) {
            return;
        }

        // The removal of a wire without `if-unknown` leaves its level behind.
        let key = wire.key(board_id, name);
        let removes = wire.config.if_unknown.is_some() && self.rng.bool();
        let paused = format!("paused {}", wire.config);
        self.store.write(vec![if removes { delete_op(&key) } else { put_op(&key, &paused) }]);
        self.replicate();
        self.record_coverage("withdrawn wires");
        self.boards[board_id].output_mut(name).wire_ends_at = Some(self.now + SETTLE_TIME);
    }

    /// The board boots before its network is up.
    fn lose_last_writes(&mut self, revision: usize) {
        let board_id = self.random_board();
        self.record_coverage("lost writes");
        self.cut_power_after_writeback(board_id, SHORT_DOWNTIME);

        let board = &mut self.boards[board_id];
        board.applied_revision = board.applied_revision.min(revision);
        board.faults.partition_until = self.now + secs(8);
        self.faults.record_fault_until(self.now + secs(8));
        self.schedule(secs(8), |world| {
            world.notify_cluster_health();
            world.replicate();
        });
    }

    fn restore_backup(&mut self, revision: usize) {
        for board_id in self.board_ids() {
            self.cut_power_after_writeback(board_id, REQUEST_TIMEOUT + SHORT_DOWNTIME);
        }
        // No request of the old processes may arrive afterwards.
        self.run_for(REQUEST_TIMEOUT);

        self.trace(|| format!("the store goes back to revision {revision}"));
        self.store.roll_back(revision);
        for board_id in self.board_ids() {
            let board = &mut self.boards[board_id];
            board.applied_revision = revision;
            board.rewound_at = Some(self.now);

            let event = match self.rng.u8(..3) {
                0 => {
                    board.record.rewinds += 1;
                    "salvages"
                }
                1 => {
                    board.record.replace_directory();
                    board.durable_file.clear();
                    "restores"
                }
                _ => {
                    board.replace_card(self.now);
                    "new cards"
                }
            };
            self.trace(|| format!("b{board_id}: {event}"));
            self.record_coverage(event);
        }
    }

    /// Cuts the power of a board whose record has reached the disk.
    fn cut_power_after_writeback(&mut self, board_id: BoardId, downtime: Duration) {
        self.boards[board_id].write_back_record();
        self.exit_process(board_id, Exit::PowerCut, downtime);
    }
}
