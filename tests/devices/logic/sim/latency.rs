//! The third phase of a run of the device simulator (`World`). After all faults have ended,
//! commands and wires must take effect within a second, even while noisy meters use up the boards'
//! write budgets.
//!
//! Every board has the inputs `button` and `float`, and a random set of outputs. A *wire* makes an
//! output react to an input, which may be on another board. `lamp` and `heater` have no wire, and
//! take commands. A *meter* is an input that pulses ten times a second. The *write budget* limits
//! how often a board publishes changes, to protect SD cards.

use std::time::Duration;

use solder_device_logic::{Action, Level};

use super::clients::Delivery;
use super::drivers::PROGRAM_RUN_TIME_MAX;
use super::invariants::Invariant;
use super::{BoardId, World};
use crate::time::secs;

const LATENCY_MAX: Duration = secs(1);
/// These last for 3.5 s, which covers the whole phase.
const METER_PULSES: u32 = 35;

impl World {
    pub(crate) fn run_latency_phase(&mut self) {
        for board_id in self.board_ids() {
            if self.boards[board_id].inputs.contains_key("meter") {
                self.schedule_meter_pulses(board_id, Duration::ZERO, METER_PULSES);
            }
        }
        // Let the meters use up the budgets.
        self.run_for(secs(2));

        let old_bulb_levels: Vec<_> = self.board_ids().map(|id| self.bulb_level(id)).collect();
        let first_command = self.commands.len();
        for board_id in self.board_ids() {
            self.press_input(board_id, "button");
            self.flip_input(board_id, "float");
            self.command_from_random_board(board_id, "lamp");
            self.command_from_random_board(board_id, "heater");
        }
        // An output's driver may be an external program, whose run time does not count.
        self.run_for(LATENCY_MAX + PROGRAM_RUN_TIME_MAX);

        for id in first_command..self.commands.len() {
            if !self.commands[id].has_succeeded() {
                self.report_violation(
                    Invariant::Latency,
                    format!("command {id} has not succeeded"),
                );
            }
        }
        for (board_id, old_bulb_level) in old_bulb_levels.into_iter().enumerate() {
            self.check_wires_have_acted(board_id, old_bulb_level);
        }
    }

    fn command_from_random_board(&mut self, board_id: BoardId, output: &'static str) {
        if self.boards[board_id].outputs.contains_key(output) {
            let client_board = self.random_board();
            let action = Action::Level(self.level_for_next_command());
            self.send_command(client_board, board_id, output, action, Delivery::AwaitOutcome);
        }
    }

    fn bulb_level(&self, board_id: BoardId) -> Option<Level> {
        self.boards[board_id].outputs.get("bulb").map(|bulb| bulb.level)
    }

    /// A button toggles the bulb, and the pump follows a float switch.
    fn check_wires_have_acted(&mut self, board_id: BoardId, old_bulb_level: Option<Level>) {
        if old_bulb_level.is_some() && self.bulb_level(board_id) == old_bulb_level {
            self.report_violation(Invariant::Latency, format!("b{board_id}/bulb has not toggled"));
        }

        if let Some(pump) = self.boards[board_id].outputs.get("pump")
            && let Some(wire) = pump.wire
            && pump.level != Level::from(self.wire_wants_on(wire))
        {
            self.report_violation(Invariant::Latency, format!("b{board_id}/pump has not followed"));
        }
    }
}
