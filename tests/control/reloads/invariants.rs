//! The extra checks of the fault simulator in runs with config reloads.
//!
//! Each board has a fan and a pulse counter, which reloads may rename. The fan follows the input
//! `float`, and a limit keeps it off while the input `motion` is on. To *retire* a device is to put
//! it into its safe state, before its definition is replaced.
//!
//! This is part of the fault simulator (`sim/mod.rs`). Its `World` runs the real device controller
//! of each board (`b0`, `b1`, ...) in virtual time, and injects random faults. A controller returns
//! *effects*, such as a driver call or a write to a file. A device's *report* is the key `info`, in
//! which its board publishes its state. `report_violation` fails the run.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use solder_control::device::Level;
use solder_control::device::controller::{Controller, Effect, SavedOutputs};

use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};

impl World {
    /// Calls the controller, and checks that only the `touchable` devices have effects.
    pub(crate) fn run_reload_step(
        &mut self,
        board_id: BoardId,
        touchable: BTreeSet<String>,
        step: impl FnOnce(&mut Controller, Duration),
    ) {
        self.reload_state(board_id).touchable = Some(touchable);
        self.with_controller(board_id, step);
        self.reload_state(board_id).touchable = None;
    }

    /// Checks an effect before it is executed.
    pub(crate) fn check_reload_effect(&mut self, board_id: BoardId, effect: &Effect) {
        if self.boards[board_id].reloads.is_none() {
            return;
        }

        match effect {
            Effect::Drive(name, level) => {
                self.check_fan_limit(board_id, name, *level);
                self.check_command_does_not_resume(board_id, name, *level);
                if !self.may_have_waited(board_id, name, *level) {
                    self.check_touchable(board_id, name);
                }
            }
            Effect::OpenInput(name) => self.check_touchable(board_id, name),
            // A read of the sensor `freezer` may have been queued behind the retired `cellar`.
            Effect::Measure(name) if name != "freezer" => self.check_touchable(board_id, name),
            Effect::Save { all, .. } => self.check_saved_count(board_id, all),
            _ => {}
        }
    }

    /// Returns whether an output may have been waiting for a device that the reload has changed:
    /// for the other member of its interlock, or for its input to stop bouncing.
    fn may_have_waited(&self, board_id: BoardId, name: &str, level: Level) -> bool {
        let output = &self.boards[board_id].outputs[name];
        (output.rules.interlock.is_some() && level.is_on())
            || output.wire.is_some_and(|wire| !wire.config.debounce.is_zero())
    }

    fn check_touchable(&mut self, board_id: BoardId, name: &str) {
        if let Some(touchable) = &self.reload_state(board_id).touchable
            && !touchable.contains(name)
        {
            let details = format!("the unchanged device b{board_id}/{name} is touched");
            self.report_violation(Invariant::ReloadSparesOtherDevices, details);
        }
    }

    fn check_fan_limit(&mut self, board_id: BoardId, name: &str, level: Level) {
        let is_fan = name == self.reload_state(board_id).names.fan();
        if is_fan && level.is_on() && self.boards[board_id].inputs["motion"].is_on {
            let details = format!("b{board_id}/{name} is switched on despite its limit");
            self.report_violation(Invariant::ReloadKeepsRules, details);
        }
    }

    /// A command that this process executed before a retirement must not reach the driver again.
    fn check_command_does_not_resume(&mut self, board_id: BoardId, name: &str, level: Level) {
        let board = &self.boards[board_id];
        // Most "on" commands request a unique dimming level, which identifies them.
        let Some(id) = self.command_with_level(level) else { return };
        let Some(confirmed_at) = self.commands[id].confirmed_at else { return };
        let Some(&retired_at) = board.outputs[name].retired_at.last() else { return };

        // `confirmed_at` is when a driver call with the command's level first succeeded.
        if board.running_process().started_at < confirmed_at && confirmed_at < retired_at {
            self.report_violation(Invariant::ReloadEndsCommand, format!("command {id} resumes"));
        }
    }

    /// `count_min` is the last saved count plus the pulses that the simulator has sent since then.
    fn check_saved_count(&mut self, board_id: BoardId, saved: &SavedOutputs) {
        let state = self.reload_state(board_id);
        let name = state.names.counter();
        let count = saved[name].count;
        let count_min = mem::replace(&mut state.count_min, count);

        if count < count_min {
            let details = format!("b{board_id}/{name} saves {count} instead of {count_min}");
            self.report_violation(Invariant::ReloadKeepsCount, details);
        }
    }

    /// Checks the retired outputs just before their old definitions are dropped.
    pub(crate) fn check_retired_outputs(&mut self, board_id: BoardId, retired: &BTreeSet<String>) {
        for name in retired {
            let Some(output) = self.boards[board_id].outputs.get(name.as_str()) else { continue };

            // A driver that has never worked may be dropped, so that a typo can be corrected. The
            // exception is a program that was run with "on", because it may have switched.
            let was_run_with_on = output.is_program && output.on_since.is_some();
            let must_be_off = output.has_worked || was_run_with_on;

            if output.is_driver_running() || (must_be_off && output.level.is_on()) {
                let details = format!("b{board_id}/{name} may still be on");
                self.report_violation(Invariant::OffBeforeRedefinition, details);
            }
        }
    }

    /// Checks both possible names of each fan, long after the last fault.
    pub(crate) fn check_final_fans(&mut self) {
        for board_id in self.board_ids() {
            let names = self.reload_state(board_id).names;
            self.check_final_fan(board_id, names.fan());
            self.check_final_fan(board_id, names.other().fan());
        }
    }

    fn check_final_fan(&mut self, board_id: BoardId, name: &str) {
        let board = &self.boards[board_id];
        let has_report = !self.store.text(&format!("devices/b{board_id}/{name}/info")).is_empty();

        match board.outputs.get(name) {
            // Presses of `motion` are brief and have long ended, so the limit allows the fan to
            // run.
            Some(fan) if fan.level.is_on() != board.inputs["float"].is_on => {
                let details = format!("b{board_id}/{name} does not follow its wire");
                self.report_violation(Invariant::ReloadKeepsRules, details);
            }
            None if has_report => {
                let details = format!("b{board_id}/{name} still has a report");
                self.report_violation(Invariant::RemovedDeviceHasNoReport, details);
            }
            _ => {}
        }
    }
}
