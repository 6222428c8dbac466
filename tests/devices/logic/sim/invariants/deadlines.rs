//! The invariants that the device simulator (`World`) checks whenever time advances: no output is
//! on for too long, and no sensor's value is trusted for too long. They apply only while a board's
//! process runs.
//!
//! | An output with | Must go off |
//! |---|---|
//! | a command such as `on for 5s` | when that time has passed |
//! | a `longest-on` time or a pulse length | when it has been on for that long |
//! | a `hold` wire from an input | `HOLD_TIME` after the input's release |
//! | a failsafe | when its board has had no quorum for the failsafe's delay |
//!
//! A deadline is met once the board's controller has *called* the driver with "off". The checks do
//! not look at the hardware, because a simulated driver may be slow or may fail.

use std::time::Duration;

use solder_device_logic::{Action, Level, Trigger, UNKNOWN};

use super::Invariant;
use crate::sim::board::{HEALTHY_SENSOR, HOLD_TIME, SENSOR_INTERVAL, SimOutput};
use crate::sim::{BoardId, World};

impl World {
    pub(crate) fn check_deadlines(&mut self) {
        // The `priorities` tests compare outputs with a model instead. That model has its own
        // deadlines, which also cover wires that postpone a failsafe.
        if self.has_model() {
            return;
        }

        for board_id in self.board_ids() {
            if self.boards[board_id].process.is_none() {
                continue;
            }
            if let Some((invariant, name)) = self.find_overdue_output(board_id) {
                self.report_violation(invariant, format!("b{board_id}/{name} is still on"));
            }
            if let Some((invariant, name)) = self.find_overdue_sensor(board_id) {
                self.report_violation(invariant, format!("b{board_id}/{name} has not been read"));
            }
        }
    }

    /// Finds an output that the controller should have started to switch off by now.
    fn find_overdue_output(&self, board_id: BoardId) -> Option<(Invariant, &'static str)> {
        for (&name, output) in &self.boards[board_id].outputs {
            // The controller cannot call a driver that is still running.
            let Some(level) = output.level_of_finished_call() else { continue };
            if !level.is_on() {
                continue;
            }

            for (invariant, deadline) in [
                (Invariant::TimedCommandEnds, self.command_deadline(level)),
                (Invariant::LongestOnEnds, longest_on_deadline(output)),
                (Invariant::HoldEnds, self.hold_deadline(board_id, output)),
                (Invariant::FailsafeActs, self.failsafe_deadline(board_id, output)),
            ] {
                if deadline.is_some_and(|deadline| self.now > deadline) {
                    return Some((invariant, name));
                }
            }
        }
        None
    }

    /// The time of a command such as `on for 5s` runs from the first successful driver call.
    fn command_deadline(&self, level: Level) -> Option<Duration> {
        // Each timed command requests a unique dimming level, which identifies it.
        let command = &self.commands[self.command_identified_by(level)?];
        let Action::Timed(_, duration) = command.action else { return None };
        Some(command.first_applied_at? + duration)
    }

    /// Only a local input gives an exact deadline. The release of a remote input may arrive late.
    fn hold_deadline(&self, board_id: BoardId, output: &SimOutput) -> Option<Duration> {
        let wire = output.wire?;
        if wire.input_board != board_id || wire.config.trigger != Trigger::Hold(HOLD_TIME) {
            return None;
        }

        let input = &self.boards[board_id].inputs[wire.input];
        if input.is_on { None } else { Some(input.changed_at + HOLD_TIME) }
    }

    /// A local command shows that a user is present, so it postpones the failsafe.
    fn failsafe_deadline(&self, board_id: BoardId, output: &SimOutput) -> Option<Duration> {
        let delay = output.rules.failsafe?.after?;
        let no_quorum_since = self.boards[board_id].running_process().no_quorum_since?;
        Some(no_quorum_since.max(output.last_local_command_at) + delay)
    }

    fn find_overdue_sensor(&self, board_id: BoardId) -> Option<(Invariant, &'static str)> {
        let board = &self.boards[board_id];
        let process = board.running_process();
        for (&name, &read_at) in &board.sensor_read_times {
            // `read_at` survives a restart, but the time without a process is not the controller's
            // fault.
            let age = self.now - read_at.max(process.started_at);

            // A sensor that hangs must not delay the healthy sensor. The controller reads one at a
            // time, but stops waiting for a read after 1 s. With an interval of 4 s and reads of up
            // to 0.8 s, two intervals are ample. A stopping process starts no reads.
            if name == HEALTHY_SENSOR && age > 2 * SENSOR_INTERVAL && !process.is_stopping() {
                return Some((Invariant::SensorsAreIndependent, name));
            }
            // A controller must report a sensor as unknown after three intervals without a value.
            if age > 3 * SENSOR_INTERVAL {
                // A controller's clock is the uptime of its process.
                let reports = process.controller.reports(self.now - process.started_at);
                if reports[name].state != UNKNOWN {
                    return Some((Invariant::StaleSensorIsUnknown, name));
                }
            }
        }
        None
    }
}

fn longest_on_deadline(output: &SimOutput) -> Option<Duration> {
    // `on_since` is when the first driver call with "on" finished, even if it failed. A successful
    // "off" or a restart clears it.
    let on_time_max = output.rules.longest_on.or(output.rules.pulse)?;
    Some(output.on_since? + on_time_max)
}
