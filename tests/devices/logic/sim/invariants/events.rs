//! The invariants that the device simulator (`World`) checks when something happens: a driver call,
//! the outcome of a command, a write to the store, or a clean stop.
//!
//! An output's name determines its settings. `lamp` is a plain output, and `heater` has a failsafe.
//! `door` pulses on command, and `gate` at a button press. A button toggles `bulb`, and `light` has
//! a `hold` wire. The full table is in `sim/board.rs`.
//!
//! A *failsafe* forces a level while the board has no quorum. An *interlock* allows only one output
//! of a group to be on. Most "on" commands request a unique dimming level, so
//! `command_identified_by` can trace a driver call back to its command.

use solder_base::types::{TxnOp, TxnRequest};
use solder_device_logic::{Action, DeviceName, IfUnknown, KeyPart, Level, Outcome};

use super::Invariant;
use crate::sim::board::SimOutput;
use crate::sim::clients::{Command, CommandId};
use crate::sim::drivers::DRIVER_ERROR;
use crate::sim::process::Exit;
use crate::sim::{BoardId, World};

/// The outputs that have a time limit or an interlock.
const OFF_AT_STARTUP: [&str; 5] = ["valve", "up", "down", "door", "gate"];

impl World {
    /// Checks a driver call, before the driver runs.
    pub(crate) fn check_drive(&mut self, board_id: BoardId, name: &'static str, level: Level) {
        if let Some(id) = self.command_identified_by(level)
            && self.commands[id].has_failed()
        {
            let details = format!("command {id} takes effect");
            self.report_violation(Invariant::FailedCommandHasNoEffect, details);
        }

        let output = self.boards[board_id].output_mut(name);
        // A pulse counts when it starts, and a toggle in both directions. A retry with the same
        // level does not count, nor does the first call of a process.
        let is_change = output.last_driver_call.is_some_and(|call| call.level != level);
        if is_change && (level.is_on() || name == "bulb") {
            output.pulse_or_toggle_count += 1;
        }
        if level.is_on() && output.rules.pulse.is_some() {
            self.record_coverage("pulses");
        }

        if let Some(invariant) = self.invariant_violated_by_drive(board_id, name, level) {
            self.report_violation(invariant, format!("b{board_id}/{name} is driven to {level}"));
        }
    }

    fn invariant_violated_by_drive(
        &self,
        board_id: BoardId,
        name: &str,
        level: Level,
    ) -> Option<Invariant> {
        let output = &self.boards[board_id].outputs[name];
        // Each start of the process clears `last_driver_call`.
        let is_startup = output.last_driver_call.is_none();
        if is_startup && level.is_on() && OFF_AT_STARTUP.contains(&name) {
            return Some(Invariant::OffAtStartup);
        }
        if output.is_driver_running() {
            return Some(Invariant::OneDriverCallAtATime);
        }

        match name {
            "heater" if level.is_on() && self.is_heater_in_failsafe_since_start(board_id) => {
                Some(Invariant::FailsafeSurvivesRestart)
            }
            "door" if output.pulse_or_toggle_count > self.door_pulses_max(board_id) => {
                Some(Invariant::OnePulsePerCommand)
            }
            "gate" if output.pulse_or_toggle_count > self.press_count(output) => {
                Some(Invariant::OneSwitchPerPress)
            }
            "bulb" if output.pulse_or_toggle_count > self.bulb_toggles_max(board_id) => {
                Some(Invariant::OneSwitchPerPress)
            }
            // `output.level` is still the level at which the previous process left the hardware.
            "lamp" if is_startup && level != output.level && self.must_restore_lamp(board_id) => {
                Some(Invariant::LevelSurvivesRestart)
            }
            _ => None,
        }
    }

    /// A process starts in its failsafe, without waiting for the delay. Otherwise a restart during
    /// an outage would switch the heater on again. Only a quorum or a local command ends that
    /// state.
    fn is_heater_in_failsafe_since_start(&self, board_id: BoardId) -> bool {
        let process = self.boards[board_id].running_process();
        let has_local_command = self.commands_for(board_id, "heater").iter().any(|command| {
            command.client_board == board_id && command.sent_at >= process.started_at
        });
        !process.has_had_quorum && !has_local_command
    }

    /// A command may cause one pulse, unless it has failed before it reached the driver.
    fn door_pulses_max(&self, board_id: BoardId) -> u64 {
        let mut commands = self.commands_for(board_id, "door");
        commands.retain(|command| !command.has_failed() || has_failed_in_driver(command));
        commands.len() as u64
    }

    /// Allows one toggle per press, and one more per restart or reload: a board may start with an
    /// old level and then correct it, and a reload that redefines the bulb switches it off.
    fn bulb_toggles_max(&self, board_id: BoardId) -> u64 {
        let board = &self.boards[board_id];
        let bulb = &board.outputs["bulb"];
        let reload_count = bulb.reset_by_reload_at.len() as u64;
        self.press_count(bulb) + board.exit_count() + reload_count
    }

    /// Returns how often the input that is wired to this output has been pressed.
    fn press_count(&self, output: &SimOutput) -> u64 {
        let wire = output.wire.expect("the output has a wire");
        self.boards[wire.input_board].inputs[wire.input].press_count
    }

    /// The lamp's level is beyond doubt after a clean stop, if every command has succeeded.
    fn must_restore_lamp(&self, board_id: BoardId) -> bool {
        let board = &self.boards[board_id];
        board.last_exit == Some(Exit::Stop)
            && !board.is_recovering
            && !board.faults.has_had_broken_drivers()
            && self.commands_for(board_id, "lamp").into_iter().all(Command::has_succeeded)
    }

    /// Checks the hardware after each change.
    pub(crate) fn check_interlock(&mut self, board_id: BoardId) {
        let outputs = self.boards[board_id].outputs.values();
        let on_count = outputs
            .filter(|output| output.rules.interlock.is_some() && output.level.is_on())
            .count();
        if on_count > 1 {
            let details = format!("{on_count} interlocked outputs of b{board_id} are on");
            self.report_violation(Invariant::Interlock, details);
        }
    }

    /// Checks that a client is told "done" only after a driver call with its command's level has
    /// succeeded (`first_applied_at`). An "off" or a pulse has no unique level, so it is not
    /// checked.
    pub(crate) fn check_outcome(&mut self, id: CommandId, outcome: &Outcome) {
        let command = &self.commands[id];
        let is_traceable = self.command_identified_by(command.action.level()).is_some();
        if *outcome == Outcome::Done && is_traceable && command.first_applied_at.is_none() {
            let details = format!("the hardware never had the level of command {id}");
            self.report_violation(Invariant::DoneCommandHadEffect, details);
        }
    }

    /// Checks the outputs when a process has finished a clean stop.
    pub(crate) fn check_clean_stop(&mut self, board_id: BoardId) {
        // The `priorities` tests have a model, and other outputs.
        if self.has_model() {
            return self.check_limited_boiler_is_off_after_stop(board_id);
        }

        let mut names = self.boards[board_id].outputs.keys().copied();
        if let Some(name) = names.find(|name| self.is_unsafe_after_stop(board_id, name)) {
            self.report_violation(Invariant::SafeAfterStop, format!("b{board_id}/{name} is on"));
        }
    }

    /// An output must not stay on if only a running process would switch it off in time.
    fn is_unsafe_after_stop(&self, board_id: BoardId, name: &str) -> bool {
        let board = &self.boards[board_id];
        let output = &board.outputs[name];
        let Some(call) = output.last_driver_call.filter(|call| call.level.is_on()) else {
            return false;
        };

        let is_timed_command = self
            .command_identified_by(call.level)
            .is_some_and(|id| matches!(self.commands[id].action, Action::Timed(..)));
        let is_surely_applied =
            output.level == call.level && !board.faults.has_had_broken_drivers();
        // Commands use dimmed levels, so only the wire can have switched it fully on.
        let goes_off_if_unknown = call.level == Level::ON
            && output.wire.is_some_and(|wire| wire.config.if_unknown == Some(IfUnknown::Off));
        // The output's safety settings, such a wire, its `hold` wire or a timed command need a running process.
        output.rules.needs_supervision()
            || name == "light"
            || (is_surely_applied && goes_off_if_unknown)
            || (is_timed_command && is_surely_applied)
    }

    /// Checks, before a transaction is applied, that it does not rewrite an unchanged state.
    ///
    /// A controller writes each device in a nested transaction. Its one condition is that the
    /// device's key `info` has not changed, so that a delayed write cannot replace a newer one. If
    /// that condition is false, nothing is written, and there is nothing to check.
    pub(crate) fn check_no_state_is_rewritten(&mut self, request: &TxnRequest) {
        for op in &request.success {
            if let TxnOp::Txn(nested) = op
                && self.store.holds(&nested.compare[0])
            {
                for nested_op in &nested.success {
                    self.check_put_changes_state(nested_op);
                }
            }
        }
    }

    fn check_put_changes_state(&mut self, op: &TxnOp) {
        let TxnOp::Put(put) = op else { return };
        let Some((device, KeyPart::State)) = DeviceName::from_key(&put.key) else { return };
        let Some(row) = self.store.rows.get(&put.key) else { return };

        // A state is attached to its board's lease. With a new lease, even the same value must be
        // written again, or the key would expire with the old lease.
        if row.value == put.value && row.lease == put.lease {
            let details = format!("the unchanged state of {device} is written again");
            self.report_violation(Invariant::OneWritePerChange, details);
        }
    }
}

fn has_failed_in_driver(command: &Command) -> bool {
    // A failure from another board arrives as text, so there is no variant to match.
    let Some(Outcome::Failed(failure)) = &command.outcome else { return false };
    failure.to_string() == DRIVER_ERROR
}
