//! The steps of the random device test that change inputs, and the *wires* by which buttons switch
//! lamps. A toggle wire toggles its lamp at each press, and a follow wire copies its button's
//! level.
//!
//! Each step changes the real boards, and records in the test's model which states the devices may
//! have now. `via` is the board that receives a command.

use std::thread;
use std::time::{Duration, Instant};

use super::{AGREEMENT_TIMEOUT, FAILED_WITHOUT_FAULT, Run, StepResult};
use crate::devices::views::cluster::Outcome;
use crate::devices::views::model::{
    BUTTON_LINES, DeviceId, DeviceKind, SENSOR, WIRE_LOAD_TIME, WireAction, WireId,
};
use crate::devices::views::view::FAILED;

/// Presses are this far apart, so that the board reports each press to the cluster separately.
const PRESS_INTERVAL: Duration = Duration::from_millis(1200);

/// After its start, a board moves the wires of a renamed lamp within this time.
const WIRE_MOVE_TIME: Duration = Duration::from_secs(5);

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// `gpio wire --remove` prints this phrase if the wire does not exist.
const NO_SUCH_WIRE_MARKER: &str = "is not wired";

impl Run {
    /// Gives a sensor a new reading, or makes it fail.
    pub(super) fn change_sensor(&mut self) {
        let board = self.pick_board();
        let fails = self.one_in(3);
        // The word "failed" is not a number, so as a reading it causes the state "failed".
        let reading = if fails { FAILED.to_owned() } else { self.rng.u32(10..30).to_string() };

        self.log(&format!("the sensor of m{board} reads {reading:?}"));
        self.boards.set_sensor(board, &reading);
        self.model.possible_states(&DeviceId::new(board, SENSOR)).set_confirmed(&reading);
    }

    pub(super) fn press_button(&mut self) -> StepResult {
        let via = self.pick_running_board();
        let owner = self.pick_board();
        let button = self.pick_button(owner);
        if let Some(last_press) = self.last_press {
            thread::sleep(PRESS_INTERVAL.saturating_sub(last_press.elapsed()));
        }

        let outcome = self.run_command(via, &format!("gpio press {button}"));
        self.last_press = Some(Instant::now());

        let is_confirmed = matches!(outcome, Outcome::Applied(_));
        if self.model.commands_must_succeed && !is_confirmed {
            return Err(FAILED_WITHOUT_FAULT.to_owned());
        }
        self.model.record_press(&button, is_confirmed);
        Ok(())
    }

    pub(super) fn change_wire(&mut self) -> StepResult {
        if !self.model.has_quorum() {
            return Ok(());
        }
        let via = self.pick_running_board();
        if !self.model.wires.is_empty() && self.one_in(3) {
            self.remove_wire(via)
        } else {
            self.add_wire(via)
        }
    }

    fn add_wire(&mut self, via: usize) -> StepResult {
        let output_board = self.pick_board();
        let input_board = self.pick_board();
        let input = self.pick_button(input_board);
        let action = if self.rng.bool() { WireAction::Toggle } else { WireAction::Follow };
        let Some(output) = self.pick_device(output_board, DeviceKind::is_lamp) else {
            return Ok(());
        };

        let flag = if action == WireAction::Toggle { " --toggle" } else { "" };
        self.retry_wire_command(via, &format!("gpio wire {input} {output}{flag}"))?;

        // The release of a recent press may be reported after the wire was added.
        if self.last_press.is_some_and(|press| press.elapsed() < WIRE_LOAD_TIME) {
            self.model.possible_states(&output).allow_late_on_or_off();
        }
        // A new "follow" wire immediately applies the level of its button. That level is "off",
        // because `gpio press` releases the button before it returns.
        if action == WireAction::Follow {
            self.model.possible_states(&output).allow_late("off");
        }
        self.model.add_wire(WireId { output, input }, action);
        Ok(())
    }

    fn remove_wire(&mut self, via: usize) -> StepResult {
        let wires: Vec<WireId> = self.model.wires.keys().cloned().collect();
        let wire = self.pick(&wires);

        self.retry_wire_command(
            via,
            &format!("gpio wire {} {} --remove", wire.input, wire.output),
        )?;
        self.model.remove_wire(&wire);
        Ok(())
    }

    /// Repeats a command until it has certainly taken effect, so the model's wires are exact.
    /// Failures are tolerated only while the boards may still be recovering from a fault.
    fn retry_wire_command(&mut self, via: usize, command: &str) -> StepResult {
        let deadline = Instant::now() + AGREEMENT_TIMEOUT;
        let mut missing_since = None;
        loop {
            let error = match self.run_command(via, command) {
                Outcome::Applied(text) if text.contains(NO_SUCH_WIRE_MARKER) => text,
                Outcome::Applied(_) => return Ok(()),
                Outcome::Rejected(error) | Outcome::Unknown(error) => error,
            };

            let is_wire_missing = error.contains(NO_SUCH_WIRE_MARKER);
            if self.model.commands_must_succeed {
                return if is_wire_missing { Ok(()) } else { Err(FAILED_WITHOUT_FAULT.to_owned()) };
            }

            if is_wire_missing {
                // Either an earlier attempt has removed the wire, or it is still stored under the
                // old name of a renamed lamp. The board moves it to the new name after its restart,
                // and the wire would then reappear. So retry until the move must be over.
                let since = *missing_since.get_or_insert_with(Instant::now);
                if since.elapsed() > WIRE_MOVE_TIME {
                    return Ok(());
                }
            } else if Instant::now() > deadline {
                return Err(format!("the last step kept failing for {AGREEMENT_TIMEOUT:?}"));
            }
            thread::sleep(RETRY_DELAY);
        }
    }

    fn pick_button(&mut self, board: usize) -> DeviceId {
        DeviceId::new(board, &format!("button{}", self.pick(&BUTTON_LINES)))
    }
}
