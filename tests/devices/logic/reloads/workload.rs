//! Random config reloads for the fault simulator (`World`). This file plays the part of the server.
//!
//! Each board gets two extra devices, a fan and a pulse counter. A reload redefines random devices.
//! It may also add or remove the fan, or rename the fan and the counter.
//!
//! The server first asks the board's device controller to *retire* the changed devices, which puts
//! them into their safe state. Then it either cancels, or saves the new config and reconfigures the
//! controller. The process may die at any of these steps. `run_reload_step` calls the controller,
//! and checks that it uses only the given devices.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use solder_device_logic::controller::{Reconfiguration, Retirement};

use super::fan::{new_fan, put_fan_limit};
use super::renames::DeviceNames;
use crate::sim::process::{Exit, SHORT_DOWNTIME};
use crate::sim::{BoardId, FAULT_PHASE, World, one_in};
use crate::time::{millis, secs};

/// The mean times between two reloads of a board, and between two pulses of its counter.
const RELOAD_INTERVAL: Duration = secs(5);
const PULSE_INTERVAL: Duration = secs(2);

/// The extra state of one board in a run with reloads.
#[derive(Default)]
pub(crate) struct ReloadState {
    /// The current names of the fan and the counter. A rename switches to `names.other()`.
    pub(crate) names: DeviceNames,
    /// Set while a reload is in progress. A board's *epoch* changes when its process exits, so a
    /// killed reload no longer counts.
    reloading_epoch: Option<u64>,
    /// Set while the controller executes a step of a reload.
    pub(crate) changed_devices: Option<BTreeSet<String>>,
    /// The lowest count that the process may save for the counter.
    pub(crate) saved_pulses_min: u64,
}

/// How a new config differs from the running config.
struct ConfigEdit {
    /// The devices that are redefined, renamed or removed.
    retired: BTreeSet<String>,
    /// The names of the fan and the counter in the new config.
    names: DeviceNames,
    /// Whether the new config has the fan.
    has_fan: bool,
}

impl World {
    /// Adds the extra devices. Reloads and pulses occur for as long as faults do.
    pub(crate) fn schedule_reloads(&mut self) {
        let mut limits = Vec::new();
        for board_id in self.board_ids() {
            self.boards[board_id].reloads = Some(ReloadState::default());
            self.boards[board_id].outputs.insert("fan", new_fan(board_id));
            limits.push(put_fan_limit(board_id));

            self.schedule_repeatedly(FAULT_PHASE, RELOAD_INTERVAL, move |world| {
                world.start_reload(board_id)
            });
            self.schedule_repeatedly(FAULT_PHASE, PULSE_INTERVAL, move |world| {
                world.pulse_counter(board_id)
            });
        }
        self.store.write(limits);
    }

    pub(crate) fn reload_state(&mut self, board_id: BoardId) -> &mut ReloadState {
        self.boards[board_id].reloads.as_mut().expect("this run has reloads")
    }

    fn start_reload(&mut self, board_id: BoardId) {
        let epoch = self.boards[board_id].epoch;
        let is_reloading = self.reload_state(board_id).reloading_epoch == Some(epoch);
        if is_reloading || self.is_down_or_stopping(board_id) {
            return;
        }

        // The server rejects an invalid file before the controller learns of it. So this step only
        // polls the controller, and checks that no device is touched.
        if one_in(&mut self.rng, 8) {
            self.record_coverage("invalid reloads");
            self.run_reload_step(board_id, BTreeSet::new(), |_, _| ());
            return;
        }

        let edit = self.random_edit(board_id);
        self.reload_state(board_id).reloading_epoch = Some(epoch);
        self.retire(board_id, &edit.retired);

        if one_in(&mut self.rng, 12) {
            let delay = self.random_duration(millis(100));
            self.schedule_unless_process_exits(board_id, delay, move |world| {
                world.kill_during_reload(board_id)
            });
        }
        self.await_retirement(board_id, edit);
    }

    fn random_edit(&mut self, board_id: BoardId) -> ConfigEdit {
        let old_names = self.reload_state(board_id).names;
        let outputs = &self.boards[board_id].outputs;
        // Three inputs, a sensor that only some boards have (`cellar`), and the counter. The
        // controller ignores the name of a device that it does not have.
        let other_devices = ["float", "motion", "button", "cellar", old_names.counter()];

        let mut retired = BTreeSet::new();
        for name in outputs.keys().copied().chain(other_devices) {
            if one_in(&mut self.rng, 4) {
                retired.insert(name.to_owned());
            }
        }

        // The edit may also remove the fan, add it again, or rename it together with the counter.
        let had_fan = outputs.contains_key(old_names.fan());
        let has_fan = !one_in(&mut self.rng, 4);
        let mut names = old_names;
        if had_fan && !has_fan {
            retired.insert(old_names.fan().to_owned());
        } else if had_fan && one_in(&mut self.rng, 3) {
            names = old_names.other();
            retired.insert(old_names.fan().to_owned());
            retired.insert(old_names.counter().to_owned());
        }
        ConfigEdit { retired, names, has_fan }
    }

    fn retire(&mut self, board_id: BoardId, retired: &BTreeSet<String>) {
        self.trace(|| format!("b{board_id} retires {retired:?}"));
        // A retirement ends an output's command. The invariants need its time to check that the
        // command does not resume, and to accept the resulting change of level.
        for (name, output) in &mut self.boards[board_id].outputs {
            if retired.contains(*name) {
                output.reset_by_reload_at.push(self.now);
            }
        }
        self.run_reload_step(board_id, retired.clone(), |controller, now| {
            controller.retire(now, retired);
        });
    }

    /// Polls the controller until the retirement has finished, and then cancels or applies the
    /// edit.
    fn await_retirement(&mut self, board_id: BoardId, edit: ConfigEdit) {
        let delay = self.random_duration(millis(200));
        self.schedule_unless_process_exits(board_id, delay, move |world| {
            // A stop takes priority over a reload.
            if world.is_down_or_stopping(board_id) {
                return;
            }

            match world.controller(board_id).retirement() {
                Retirement::Pending => world.await_retirement(board_id, edit),
                Retirement::Failed(_) => {
                    world.record_coverage("failed reloads");
                    world.cancel_reload(board_id, edit);
                }
                Retirement::Done if one_in(&mut world.rng, 6) => {
                    world.record_coverage("cancelled reloads");
                    world.cancel_reload(board_id, edit);
                }
                Retirement::Done => world.apply_reload(board_id, edit),
            }
        });
    }

    fn cancel_reload(&mut self, board_id: BoardId, edit: ConfigEdit) {
        self.trace(|| format!("b{board_id} cancels its reload"));
        self.reload_state(board_id).reloading_epoch = None;
        self.run_reload_step(board_id, edit.retired, |controller, now| {
            controller.cancel_retirement(now);
        });
    }

    fn apply_reload(&mut self, board_id: BoardId, edit: ConfigEdit) {
        self.check_retired_outputs_are_off(board_id, &edit.retired);
        // The new config is on disk before the controller learns of it. A process that dies between
        // the two starts with the new definitions, but with the old state files.
        let renamed = self.save_config(board_id, &edit);
        if one_in(&mut self.rng, 12) {
            return self.kill_during_reload(board_id);
        }

        self.record_coverage(if renamed.is_empty() {
            "applied reloads"
        } else {
            "renaming reloads"
        });
        if !self.is_connected(board_id) {
            self.record_coverage("reloads while cut off");
        }
        // An alarm (NOSPACE or CORRUPT) means that the store rejects ordinary writes.
        if self.has_alarm() {
            self.record_coverage("reloads in a full store");
        }

        let devices = self.boards[board_id].device_specs();
        let old_devices = self.controller_device_names(board_id);
        let added_devices = devices.keys().filter(|name| !old_devices.contains(*name));
        let mut changed_devices = edit.retired;
        changed_devices.extend(added_devices.cloned());

        // Added devices start with the keys in the board's own copy of the store.
        let rows = self.local_rows(board_id);
        let config = Reconfiguration { devices, renamed, rows, ..Reconfiguration::default() };
        self.reload_state(board_id).reloading_epoch = None;
        self.run_reload_step(board_id, changed_devices, |controller, now| {
            controller.reconfigure(now, config)
        });
    }

    fn controller_device_names(&mut self, board_id: BoardId) -> BTreeSet<String> {
        // Each device has a status report. Only the names matter, so any time will do.
        self.controller(board_id).reports(Duration::ZERO).into_keys().collect()
    }

    /// Changes the config with which the board would start. Returns the new name of each renamed
    /// device.
    fn save_config(&mut self, board_id: BoardId, edit: &ConfigEdit) -> BTreeMap<String, String> {
        self.trace(|| format!("b{board_id} commits {:?} names, fan: {}", edit.names, edit.has_fan));
        let old_names = mem::replace(&mut self.reload_state(board_id).names, edit.names);

        // A redefined output may get another kind of driver: an external program or a GPIO line.
        // The new driver has not been called yet, so reset what the invariants remember about the
        // old driver: whether it has ever succeeded, and since when it has been on.
        let outputs = &mut self.boards[board_id].outputs;
        for (name, output) in outputs.iter_mut() {
            if edit.retired.contains(*name) {
                output.is_program = self.rng.bool();
                output.has_driver_succeeded = false;
                output.on_since = None;
            }
        }

        let old_fan = outputs.remove(old_names.fan());
        if edit.has_fan {
            outputs.insert(edit.names.fan(), old_fan.unwrap_or_else(|| new_fan(board_id)));
        }
        if edit.names == old_names { BTreeMap::new() } else { edit.names.old_to_new() }
    }

    fn kill_during_reload(&mut self, board_id: BoardId) {
        self.record_coverage("interrupted reloads");
        let exit = if self.rng.bool() { Exit::Crash } else { Exit::PowerCut };
        self.exit_process(board_id, exit, SHORT_DOWNTIME);
    }
}
