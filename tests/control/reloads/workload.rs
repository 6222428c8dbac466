//! Random config reloads for the fault simulator. This file plays the part of the server.
//!
//! Each board gets two extra devices: a fan with a wire and a limit, and a pulse counter. A reload
//! redefines random devices. It may also add or remove the fan, or rename the fan and the counter.
//!
//! The server first asks the controller to *retire* the changed devices, which puts them into their
//! safe state. Then it either cancels, or commits the new config and reconfigures the controller.
//! The process may die at any of these steps. This file also keeps the records that the checks in
//! `invariants.rs` read.
//!
//! This is part of the fault simulator (`sim/mod.rs`). Its `World` runs the real device controller
//! of each board (`b0`, `b1`, ...) in virtual time, and injects random faults. A *wire* makes an
//! output follow an input. A *limit* keeps an output off unless its condition is known to be true.
//! A board's *epoch* changes at each start and exit of its process. `count` records an event for
//! the coverage check, and `run_reload_step` calls the controller and checks that it touches only
//! the given devices.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use solder_control::device::controller::{CounterSpec, Reconfiguration, Retirement, Role};
use solder_control::device::{Trigger, Wire};

use super::renames::Names;
use crate::sim::board::{SimOutput, SimWire};
use crate::sim::process::Exit;
use crate::sim::{BoardId, FAULT_PHASE, World, one_in};
use crate::store::put_op;
use crate::time::{millis, secs};

/// The extra state of one board in a run with reloads.
#[derive(Default)]
pub(crate) struct ReloadState {
    /// The current names of the fan and the counter: `fan` and `gas`, or `blower` and `water`. A
    /// rename swaps both, and `Names::other` returns the pair that is not in use.
    pub(crate) names: Names,
    /// While a reload is in progress, the epoch of the process that is reloading.
    reloading_epoch: Option<u64>,
    /// While the controller executes a step of a reload, the devices that the step may touch.
    /// Driving, opening or reading another device fails the run (`check_touchable`).
    pub(crate) touchable: Option<BTreeSet<String>>,
    /// The lowest pulse count that the process may save next. `check_saved_count` fails the run if
    /// a saved count is lower, and then sets this field to the saved count. Each start of the
    /// process resets it to 0, because a crash may lose pulses.
    pub(crate) count_min: u64,
}

/// How a new config differs from the running config.
struct ConfigEdit {
    /// The devices that are redefined, renamed or removed.
    retired: BTreeSet<String>,
    /// The names of the fan and the counter in the new config.
    names: Names,
    /// Whether the new config has the fan.
    has_fan: bool,
}

pub(crate) fn counter_role() -> Role {
    Role::Counter(CounterSpec { unit: String::new(), scale: 1.0, offset: 0.0, interval: secs(10) })
}

/// The fan follows the float switch on its own board.
fn new_fan(board_id: BoardId) -> SimOutput {
    let config = Wire { trigger: Trigger::Follow, ..Wire::default() };
    let wire = SimWire { input_board: board_id, input: "float", config };
    SimOutput { wire: Some(wire), ..SimOutput::default() }
}

impl World {
    /// Adds the extra devices. While faults occur, each board reloads about every five seconds, and
    /// its counter pulses about every two seconds.
    pub(crate) fn schedule_reloads(&mut self) {
        let mut limits = Vec::new();
        for board_id in self.board_ids() {
            self.boards[board_id].reloads = Some(ReloadState::default());
            self.boards[board_id].outputs.insert("fan", new_fan(board_id));

            // The limit keeps the fan off during motion.
            let key = format!("devices/b{board_id}/fan/limit");
            limits.push(put_op(&key, &format!("b{board_id}/motion off")));

            self.schedule_repeatedly(FAULT_PHASE, secs(5), move |world| {
                world.start_reload(board_id)
            });
            self.schedule_repeatedly(FAULT_PHASE, secs(2), move |world| {
                world.pulse_counter(board_id)
            });
        }
        self.store.write(limits);
    }

    pub(crate) fn reload_state(&mut self, board_id: BoardId) -> &mut ReloadState {
        self.boards[board_id].reloads.as_mut().expect("this run has reloads")
    }

    fn pulse_counter(&mut self, board_id: BoardId) {
        let state = self.reload_state(board_id);
        // A pulse is lost while the process is down. That is harmless here, because the next start
        // resets `count_min`.
        state.count_min += 1;
        let name = state.names.counter();

        // One event reports the whole pulse: the input is off again (`false`) after 2 edges.
        self.with_controller(board_id, |controller, now| {
            controller.input_changed(now, name, false, 2)
        });
    }

    fn start_reload(&mut self, board_id: BoardId) {
        let epoch = self.boards[board_id].epoch;
        let is_reloading = self.reload_state(board_id).reloading_epoch == Some(epoch);
        if is_reloading || !self.is_serving(board_id) {
            return;
        }

        // The server rejects an invalid file before the controller learns of it. So this step only
        // polls the controller, and checks that no device is touched.
        if one_in(&mut self.rng, 8) {
            self.count("invalid reloads");
            self.run_reload_step(board_id, BTreeSet::new(), |_, _| ());
            return;
        }

        let edit = self.random_edit(board_id);
        self.reload_state(board_id).reloading_epoch = Some(epoch);
        self.retire(board_id, &edit.retired);

        if one_in(&mut self.rng, 12) {
            let delay = self.random_duration(millis(100));
            self.schedule_in_process(board_id, delay, move |world| {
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

        let had_fan = outputs.contains_key(old_names.fan());
        let has_fan = !one_in(&mut self.rng, 4);
        let mut names = old_names;
        if had_fan && !has_fan {
            retired.insert(old_names.fan().to_owned());
        } else if had_fan && one_in(&mut self.rng, 3) {
            names = old_names.other();
            // `renames` maps the old names to the new names. Devices retire under their old names.
            retired.extend(names.renames().into_keys());
        }
        ConfigEdit { retired, names, has_fan }
    }

    fn retire(&mut self, board_id: BoardId, retired: &BTreeSet<String>) {
        self.trace(|| format!("b{board_id} retires {retired:?}"));
        // A retirement ends an output's command. The invariants read `retired_at` to check that the
        // command does not resume, and to accept the resulting change of level.
        for (name, output) in &mut self.boards[board_id].outputs {
            if retired.contains(*name) {
                output.retired_at.push(self.now);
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
        self.schedule_in_process(board_id, delay, move |world| {
            // A stop takes priority over a reload.
            if !world.is_serving(board_id) {
                return;
            }

            match world.controller(board_id).retirement() {
                Retirement::Pending => world.await_retirement(board_id, edit),
                Retirement::Failed(_) => {
                    world.count("failed reloads");
                    world.cancel_reload(board_id, edit);
                }
                Retirement::Done if one_in(&mut world.rng, 6) => {
                    world.count("cancelled reloads");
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
        self.check_retired_outputs(board_id, &edit.retired);
        // The new config is on disk before the controller learns of it. A process that dies between
        // the two starts with the new definitions, but with the old state files.
        let renamed = self.commit_config(board_id, &edit);
        if one_in(&mut self.rng, 12) {
            return self.kill_during_reload(board_id);
        }

        self.count(if renamed.is_empty() { "applied reloads" } else { "renaming reloads" });
        if !self.is_connected(board_id) {
            self.count("reloads while cut off");
        }
        // An alarm (NOSPACE or CORRUPT) means that the store rejects ordinary writes.
        if self.has_alarm() {
            self.count("reloads in a full store");
        }

        // This step may touch the retired devices, and those that the controller does not have yet.
        // `reports` has an entry for each device. Only the names matter, so any time will do.
        let devices = self.boards[board_id].device_specs();
        let existing = self.controller(board_id).reports(Duration::ZERO);
        let mut touchable = edit.retired;
        touchable.extend(devices.keys().filter(|name| !existing.contains_key(*name)).cloned());

        // Added devices start with the keys in the board's own copy of the store.
        let rows = self.replica_rows(board_id);
        let config = Reconfiguration { devices, renamed, rows, ..Reconfiguration::default() };
        self.reload_state(board_id).reloading_epoch = None;
        self.run_reload_step(board_id, touchable, |controller, now| {
            controller.reconfigure(now, config)
        });
    }

    /// Changes the config with which the board would start. Returns the new name of each renamed
    /// device.
    fn commit_config(&mut self, board_id: BoardId, edit: &ConfigEdit) -> BTreeMap<String, String> {
        self.trace(|| format!("b{board_id} commits {:?} names, fan: {}", edit.names, edit.has_fan));
        let old_names = mem::replace(&mut self.reload_state(board_id).names, edit.names);

        // A redefined output may get another kind of driver: an external program or a GPIO line.
        // The new driver has not been called yet, so reset what the invariants remember about the
        // old driver: whether it has ever succeeded, and since when it has been on.
        let outputs = &mut self.boards[board_id].outputs;
        for (name, output) in outputs.iter_mut() {
            if edit.retired.contains(*name) {
                output.is_program = self.rng.bool();
                output.has_worked = false;
                output.on_since = None;
            }
        }

        let old_fan = outputs.remove(old_names.fan());
        if edit.has_fan {
            outputs.insert(edit.names.fan(), old_fan.unwrap_or_else(|| new_fan(board_id)));
        }
        if edit.names == old_names { BTreeMap::new() } else { edit.names.renames() }
    }

    fn kill_during_reload(&mut self, board_id: BoardId) {
        self.count("interrupted reloads");
        let exit = if self.rng.bool() { Exit::Crash } else { Exit::PowerCut };
        // The board starts again after one second.
        self.exit_process(board_id, exit, secs(1));
    }
}
