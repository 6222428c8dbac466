//! The extra checks of the fault simulator (`sim/mod.rs`) in runs with config reloads.
//!
//! The simulator's `World` runs the real device controller of each board (`b0`, `b1`, ...) in
//! virtual time, and injects random faults. A controller does no I/O. It returns *effects*, such as
//! a call to an output's driver, and this file inspects them. `report_violation` fails the run.
//!
//! A reload calls the controller in two *steps*. The first step *retires* the devices that the new
//! config changes: it switches such outputs off, while their old drivers still exist. The second
//! step installs the new definitions, or cancels the reload. Other devices must keep running
//! undisturbed.
//!
//! Besides some random outputs, the boards have these devices:
//!
//! - A fan. Its *wire*, a stored rule, makes it copy the float switch `float`. Its *limit*, a
//!   stored safety condition, keeps it off while the motion detector `motion` is on.
//! - A pulse counter. A reload may rename it together with the fan, and may remove or add the fan.
//! - On some boards, the sensors `cellar` and `freezer`. Reloads never change `freezer`.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use solder_control::device::Level;
use solder_control::device::controller::{Controller, Effect, SavedOutputs};

use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};

impl World {
    /// Runs one step of a reload. `touchable` names the devices that the reload changes or adds.
    ///
    /// `with_controller` executes all resulting effects before it returns, and no virtual time
    /// passes. So `check_touchable` sees exactly the effects of this step. Between steps, the field
    /// is `None`, and any device may be used.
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
            // The controller reads these sensors one at a time, so `freezer` may be waiting for a
            // read of `cellar`. Replacing `cellar` abandons that read, and the read of `freezer`
            // then starts within the step. The check cannot see that queue, so it always exempts
            // `freezer`.
            Effect::Measure(name) if name != "freezer" => self.check_touchable(board_id, name),
            Effect::Save { all, .. } => self.check_saved_count(board_id, all),
            _ => {}
        }
    }

    /// Returns whether a step may rightly switch this output, even if the output is unchanged. Two
    /// kinds of output can have a switch pending that a change to another device releases:
    ///
    /// - A member of an *interlock*, a group of which only one output may be on. It waits to go on
    ///   until the other member is off, and a reload may retire that member.
    /// - An output whose wire ignores its input for a debounce time after each change. A reload
    ///   that redefines the input opens it again, and the wire takes its level immediately.
    ///
    /// For simplicity, this exempts all such outputs, whichever devices the reload changes.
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

    /// A retirement ends the command that an output is executing, for good. So a level that a
    /// command had set before the retirement must not reach the driver again.
    fn check_command_does_not_resume(&mut self, board_id: BoardId, name: &str, level: Level) {
        let board = &self.boards[board_id];
        // Simulated clients do not send a plain "on". Each command has a dimming level of its own
        // (0.01%, 0.02%, ...), so the level in a driver call identifies the command.
        let Some(id) = self.command_with_level(level) else { return };
        let Some(confirmed_at) = self.commands[id].confirmed_at else { return };
        let Some(&retired_at) = board.outputs[name].retired_at.last() else { return };

        // `confirmed_at` is when a driver call with the command's level first succeeded. A command
        // that first ran after the retirement is new. One that ran before the board's last restart
        // is outside this check, which covers only the running Solder process.
        if board.running_process().started_at < confirmed_at && confirmed_at < retired_at {
            self.report_violation(Invariant::ReloadEndsCommand, format!("command {id} resumes"));
        }
    }

    /// Checks that a reload loses no pulse. `count_min` is the last saved count plus the pulses
    /// that the simulator has sent since then. The count that is saved now becomes its new base.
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

            // A driver is a GPIO line or an external program (`is_program`). `has_worked` means
            // that a call to it has succeeded, and `on_since` that a call with "on" has ended, even
            // in failure, with no successful "off" since.
            //
            // A driver with a mistyped pin or path can never confirm "off". If the reload waited
            // for that, the typo could never be corrected. So the controller waits only for a
            // driver that has worked, or for a program that may have switched on and then failed.
            let was_run_with_on = output.is_program && output.on_since.is_some();
            let must_be_off = output.has_worked || was_run_with_on;

            if output.is_driver_running() || (must_be_off && output.level.is_on()) {
                let details = format!("b{board_id}/{name} may still be on");
                self.report_violation(Invariant::OffBeforeRedefinition, details);
            }
        }
    }

    /// Checks both possible names of each fan, long after the last fault. A fan that exists must
    /// follow `float`. A name that is not in use must have no *report*, the key `info` in which a
    /// board publishes the state of a device.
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
            // The workload switches `motion` on for at most 600 ms at a time, and stops doing so
            // when the faults end. So the limit now allows the fan to run.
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
