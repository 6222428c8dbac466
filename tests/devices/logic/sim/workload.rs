//! What the users in the device simulator (`World`) do while faults occur: they press buttons, move
//! float switches and send commands.
//!
//! A *wire* makes an output react to an input. The input `float` changes its level now and then,
//! `meter` pulses in one fast burst, and the other inputs are pressed briefly.

use std::time::Duration;

use solder_device_logic::{Action, Level};

use super::clients::Delivery;
use super::{BoardId, FAULT_PHASE, World, one_in, pick};
use crate::priorities::Observation;
use crate::store::put_op;
use crate::time::{millis, secs};

/// The mean time between two changes of a float switch, or two presses of a button.
const INPUT_INTERVAL: Duration = secs(5);
/// The burst lasts for six seconds.
const METER_BURST_PULSES: u32 = 60;

impl World {
    /// Writes the keys that connect a board's outputs to their inputs.
    pub(crate) fn put_wire_keys(&mut self, board_id: BoardId) {
        for (name, output) in &self.boards[board_id].outputs {
            let Some(wire) = output.wire else { continue };
            self.store.write(vec![put_op(&wire.key(board_id, name), &wire.config.to_string())]);
        }
    }

    pub(crate) fn schedule_input_changes(&mut self, board_id: BoardId) {
        let inputs: Vec<_> = self.boards[board_id].inputs.keys().copied().collect();
        for input in inputs {
            match input {
                "meter" => {
                    let delay = self.random_duration(FAULT_PHASE);
                    self.schedule_meter_pulses(board_id, delay, METER_BURST_PULSES);
                }
                "float" => self.schedule_repeatedly(FAULT_PHASE, INPUT_INTERVAL, move |world| {
                    world.flip_input(board_id, input);
                }),
                _ => self.schedule_repeatedly(FAULT_PHASE, INPUT_INTERVAL, move |world| {
                    world.press_input(board_id, input);
                }),
            }
        }
    }

    /// Makes the board's meter pulse ten times a second, starting after `delay`.
    pub(crate) fn schedule_meter_pulses(
        &mut self,
        board_id: BoardId,
        delay: Duration,
        pulse_count: u32,
    ) {
        for edge in 0..2 * pulse_count {
            self.schedule(delay + edge * millis(50), move |world| {
                world.flip_input(board_id, "meter")
            });
        }
    }

    /// Switches an input on for a moment, unless it is already on.
    pub(crate) fn press_input(&mut self, board_id: BoardId, name: &'static str) {
        if self.boards[board_id].inputs[name].is_on {
            return;
        }
        self.flip_input(board_id, name);
        let press_time = self.random_duration(millis(600));
        self.schedule(press_time, move |world| world.flip_input(board_id, name));
    }

    pub(crate) fn flip_input(&mut self, board_id: BoardId, name: &'static str) {
        let input = self.boards[board_id].inputs.get_mut(name).expect("a known input");
        let is_on = !input.is_on;
        input.is_on = is_on;
        input.changed_at = self.now;
        if is_on {
            input.press_count += 1;
            input.pressed_at = Some(self.now);
        }

        self.trace(|| format!("b{board_id}/{name} is {is_on}"));
        self.notify_model(board_id, Observation::InputChanged { name, is_on });
        self.with_controller(board_id, |controller, now| {
            let edge_count = 1;
            controller.input_changed(now, name, is_on, edge_count);
        });
    }

    pub(crate) fn schedule_commands(&mut self) {
        let interval = pick(&mut self.rng, &[millis(500), millis(1500), secs(5)]);
        self.schedule_repeatedly(FAULT_PHASE, interval, World::send_random_command);
    }

    fn send_random_command(&mut self) {
        let client_board = self.random_board();
        let board_id = self.random_board();
        let outputs =
            self.boards[board_id].outputs.iter().filter(|(_, output)| output.takes_commands);
        let names: Vec<_> = outputs.map(|(name, _)| *name).collect();
        let Some(output) = self.rng.choice(names) else { return };

        // A unique dimming level lets the invariants trace a driver call back to this command.
        let level = self.level_for_next_command();
        let action = match self.rng.u8(..6) {
            _ if output == "door" => Action::Pulse,
            0 | 1 => Action::Level(Level::OFF),
            2 | 3 => Action::Timed(level, self.random_duration(secs(8))),
            _ => Action::Level(level),
        };
        // A raw put writes the command's key, and does not wait for the outcome.
        let delivery = if one_in(&mut self.rng, 6) {
            Delivery::RawPut
        } else if self.sends_calls {
            pick(&mut self.rng, &[Delivery::AwaitOutcome, Delivery::Call, Delivery::Call])
        } else {
            Delivery::AwaitOutcome
        };
        self.send_command(client_board, board_id, output, action, delivery);
    }
}
