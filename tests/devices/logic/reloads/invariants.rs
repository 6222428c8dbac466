//! What a config reload may and may not do to a board's devices, as checks for the fault simulator.
//!
//! A reload calls the board's device controller in two *steps*. The first step *retires* the
//! devices that change: it switches them off while their old drivers still exist. The second step
//! installs the new definitions, or cancels the reload. The controller does no I/O, but returns
//! *effects* such as "drive this output", which the simulator (`World`) passes to this file.
//! `report_violation` fails the run.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_device_logic::Level;
use solder_device_logic::controller::{Controller, Effect};

use crate::sim::board::SimOutput;
use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};

/// No reload changes this sensor, but a step may still start to read it: sensors are read one at a
/// time, so it may have been waiting for a sensor that the reload replaces.
const WAITING_SENSOR: &str = "freezer";

impl World {
    /// Runs one step of a reload, and all of its effects. They may use only `changed_devices`.
    pub(crate) fn run_reload_step(
        &mut self,
        board_id: BoardId,
        changed_devices: BTreeSet<String>,
        step: impl FnOnce(&mut Controller, Duration),
    ) {
        self.reload_state(board_id).changed_devices = Some(changed_devices);
        self.with_controller(board_id, step);
        self.reload_state(board_id).changed_devices = None;
    }

    /// Checks any effect before it is executed. Does nothing in tests without reloads.
    pub(crate) fn check_reload_effect(&mut self, board_id: BoardId, effect: &Effect) {
        if self.boards[board_id].reloads.is_none() {
            return;
        }

        match effect {
            Effect::Drive(name, level) => {
                self.check_fan_limit(board_id, name, *level);
                self.check_command_does_not_resume(board_id, name, *level);

                let output = &self.boards[board_id].outputs[name.as_str()];
                // An interlock switches an output off if its new partner cannot confirm "off".
                let may_yield = output.rules.interlock.is_some()
                    && self.now < self.boards[board_id].faults.broken_drivers_until;
                if !may_yield && !may_have_waited_for_another_device(output, *level) {
                    self.check_step_may_use(board_id, name);
                }
            }
            Effect::OpenInput(name) => self.check_step_may_use(board_id, name),
            Effect::Measure(name) if name != WAITING_SENSOR => {
                self.check_step_may_use(board_id, name);
            }
            Effect::Save { changes, .. } => self.check_saved_pulses(board_id, &changes.entries),
            _ => {}
        }
    }

    /// A step must leave unchanged devices alone. Between steps, any device may be used.
    fn check_step_may_use(&mut self, board_id: BoardId, device: &str) {
        let Some(changed_devices) = &self.reload_state(board_id).changed_devices else { return };
        if !changed_devices.contains(device) {
            let details = format!("the unchanged device b{board_id}/{device} is touched");
            self.report_violation(Invariant::ReloadSparesOtherDevices, details);
        }
    }

    /// Retiring an output ends its command for good, so that command's level must not come back.
    fn check_command_does_not_resume(&mut self, board_id: BoardId, name: &str, level: Level) {
        let board = &self.boards[board_id];
        // Each simulated command has a dimming level of its own, which identifies it.
        let Some(id) = self.command_identified_by(level) else { return };
        let Some(applied_at) = self.commands[id].first_applied_at else { return };
        let Some(&retired_at) = board.outputs[name].reset_by_reload_at.last() else { return };

        let was_applied_by_this_process = board.running_process().started_at < applied_at;
        let was_retired_since = applied_at < retired_at;
        if was_applied_by_this_process && was_retired_since {
            self.report_violation(Invariant::ReloadEndsCommand, format!("command {id} resumes"));
        }
    }

    /// Runs just before the second step drops the old drivers of the `retired` devices.
    pub(crate) fn check_retired_outputs_are_off(
        &mut self,
        board_id: BoardId,
        retired: &BTreeSet<String>,
    ) {
        for name in retired {
            let Some(output) = self.boards[board_id].outputs.get(name.as_str()) else { continue };

            let is_wrongly_on = output.level.is_on() && must_be_off_before_removal(output);
            if is_wrongly_on || output.is_driver_running() {
                let details = format!("b{board_id}/{name} may still be on");
                self.report_violation(Invariant::OffBeforeRedefinition, details);
            }
        }
    }
}

/// Returns whether a step may rightly switch this output to `level`, even if it is unchanged.
fn may_have_waited_for_another_device(output: &SimOutput, level: Level) -> bool {
    // An interlocked output goes on only once its partner is off, and a step may retire the
    // partner.
    let may_await_partner = output.rules.interlock.is_some() && level.is_on();
    // An output that follows an input ignores it during a debounce time. That time ends early if a
    // step opens the input again.
    let may_await_debounce = output.wire.is_some_and(|wire| !wire.config.debounce.is_zero());
    may_await_partner || may_await_debounce
}

/// A driver with a mistyped pin or path can never confirm "off". If a reload waited for that, the
/// typo could never be corrected. So it waits only for a driver that has worked, or for an external
/// program that has been run with "on", and may have switched before it failed.
fn must_be_off_before_removal(output: &SimOutput) -> bool {
    let was_program_run_with_on = output.is_program && output.on_since.is_some();
    output.has_driver_succeeded || was_program_run_with_on
}
