//! The drivers of outputs, inputs and sensors in the device simulator (`World`).
//!
//! An output is either a GPIO line, which switches immediately, or an external program, which takes
//! time. Both can fail, and a driver that reports a failure may have switched the hardware anyway.
//!
//! A board's real device controller requests a driver call, and gets the result through `driven`,
//! `opened` or `measured`. The calls to a `model` serve the `priorities` tests, and do nothing in
//! other runs.

use std::time::Duration;

use solder_device_logic::{EffectError, Level};

use super::board::{DriverCall, HANGING_SENSOR};
use super::{BoardId, World, one_in};
use crate::priorities::Observation;
use crate::time::{millis, secs};

/// The message of every failed driver call.
pub(crate) const DRIVER_ERROR: &str = "it is broken";
/// The longest time for which a healthy program runs.
pub(crate) const PROGRAM_RUN_TIME_MAX: Duration = millis(400);
/// A program that hangs is killed after this time.
const PROGRAM_TIMEOUT: Duration = secs(5);

/// A driver call whose result has been decided in advance.
#[derive(Clone, Copy)]
struct Drive {
    board_id: BoardId,
    name: &'static str,
    level: Level,
    fails: bool,
}

impl World {
    pub(crate) fn drive_output(
        &mut self,
        board_id: BoardId,
        uptime: Duration,
        name: &str,
        level: Level,
    ) {
        let (&name, _) = self.boards[board_id].outputs.get_key_value(name).expect("a known output");
        self.trace(|| format!("b{board_id}/{name}: drive {level}"));
        self.check_drive_has_current_cause(board_id, name, level);
        self.check_drive(board_id, name, level);
        self.check_order(level);
        self.compare_drive_with_model(board_id, name, level);

        let board = &mut self.boards[board_id];
        // While a board's drivers are broken, three of four calls fail.
        let is_broken = self.now < board.faults.broken_drivers_until;
        let fails = is_broken && !board.outputs[name].is_virtual && !one_in(&mut self.rng, 4);
        let drive = Drive { board_id, name, level, fails };

        let output = board.output_mut(name);
        output.last_driver_call = Some(DriverCall { level, is_running: true });
        if output.is_program {
            self.run_program(drive);
        } else {
            let result = self.finish_drive(drive);
            self.controller(board_id).driven(uptime, name, result);
        }
    }

    fn run_program(&mut self, drive: Drive) {
        // The worst case for safety: "on" may take effect at the start, but "off" only at the end.
        if drive.level.is_on() && self.rng.bool() {
            self.switch_hardware(drive);
        }

        let hangs = drive.fails && self.rng.bool();
        let run_time =
            if hangs { PROGRAM_TIMEOUT } else { self.random_duration(PROGRAM_RUN_TIME_MAX) };
        self.schedule_unless_process_exits(drive.board_id, run_time, move |world| {
            let result = world.finish_drive(drive);
            world.with_controller(drive.board_id, |controller, now| {
                controller.driven(now, drive.name, result);
            });
        });
    }

    fn finish_drive(&mut self, drive: Drive) -> Result<(), EffectError> {
        let Drive { board_id, name, level, fails } = drive;
        let verb = if fails { "failed" } else { "succeeded" };
        self.trace(|| format!("b{board_id}/{name}: {level} has {verb}"));

        // One of four failed calls switches the hardware anyway.
        if !fails || one_in(&mut self.rng, 4) {
            self.switch_hardware(drive);
        }
        self.record_finished_drive(drive);
        self.notify_model(board_id, Observation::DriverFinished { name, level, is_ok: !fails });

        if fails {
            self.record_coverage("failed drives");
            return Err(EffectError::new(DRIVER_ERROR));
        }
        Ok(())
    }

    fn switch_hardware(&mut self, drive: Drive) {
        self.boards[drive.board_id].output_mut(drive.name).level = drive.level;
        self.check_interlock(drive.board_id);
    }

    /// Records the times from which the invariants compute deadlines.
    fn record_finished_drive(&mut self, drive: Drive) {
        if !drive.fails
            // Most "on" commands request a unique dimming level, which identifies them.
            && let Some(command_id) = self.command_identified_by(drive.level)
        {
            self.commands[command_id].first_applied_at.get_or_insert(self.now);
        }

        let output = self.boards[drive.board_id].output_mut(drive.name);
        output.last_driver_call = Some(DriverCall { level: drive.level, is_running: false });
        // A config reload may drop an output whose driver has ever worked only once it is off.
        output.has_driver_succeeded |= !drive.fails;
        // Even a failed "on" may have switched the hardware, so it starts the on time. Only a
        // successful "off" ends it.
        if drive.level.is_on() {
            output.on_since.get_or_insert(self.now);
        } else if !drive.fails {
            output.on_since = None;
        }
    }

    pub(crate) fn open_input(&mut self, board_id: BoardId, uptime: Duration, name: &str) {
        let is_on = self.boards[board_id].inputs.get(name).is_some_and(|input| input.is_on);
        self.controller(board_id).opened(uptime, name, Ok(is_on));
    }

    pub(crate) fn read_sensor(&mut self, board_id: BoardId, name: String) {
        let mut delay = self.random_duration(millis(800));
        if name == HANGING_SENSOR {
            delay += self.boards[board_id].faults.hung_sensor_until.saturating_sub(self.now);
        }
        self.schedule_unless_process_exits(board_id, delay, move |world| {
            world.finish_read(board_id, &name)
        });
    }

    fn finish_read(&mut self, board_id: BoardId, name: &str) {
        // The invariants use the time of the last read to detect a stale or delayed sensor.
        *self.boards[board_id].sensor_read_times.get_mut(name).expect("a known sensor") = self.now;
        // Only the model depends on the value. Other runs just need a value that changes.
        let value = if self.has_model() {
            self.boards[board_id].temperature
        } else {
            Some(self.rng.u8(..3))
        };
        self.trace(|| format!("b{board_id}/{name} reads {value:?}"));
        self.notify_model(board_id, Observation::SensorRead(value));

        let result = value.map(f64::from).ok_or(EffectError::new(DRIVER_ERROR));
        self.with_controller(board_id, |controller, now| controller.measured(now, name, result));
    }
}
