//! Step-by-step tests of config reloads, for settings and time spans that the simulation does not
//! generate. This file has their setup, and the steps with which they reload the shed's config.
//!
//! The fixture `BoardPair` runs the real device controllers of two boards, `hall` and `shed`, with
//! fake hardware and virtual time. A reload has two steps. The controller first *retires* the
//! devices that change, and is then *reconfigured* with the new definitions.

mod commands;
mod inputs;
mod safety;

use std::collections::{BTreeMap, BTreeSet};

use solder_device_logic::controller::{Reconfiguration, Retirement, Role};
use solder_device_logic::{Level, OutputRules};

use crate::board_pair::{BoardPair, HALL, INPUT, SHED, plain_output, sensor};
use crate::time::secs;

/// The shed has this pump, a float switch and a sensor at 15 degrees. The hall has a lamp and a
/// switch. Both have been running for so long that no rest or pause is left from their start.
/// A *rest* is the time for which an output must stay off after a start or after its maximum on
/// time. A *pause* separates two outputs that must never be on together.
fn pair_with_pump(pump: Role) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(SHED, "pump", pump);
    pair.add(SHED, "float", INPUT);
    pair.add(SHED, "temp", sensor(secs(10)));
    pair.add(HALL, "lamp", plain_output());
    pair.add(HALL, "switch", INPUT);
    pair.set_reading("temp", 15.0);
    pair.start_both();
    pair.wait(secs(1000));
    pair
}

/// Like `pair_with_pump`, but the float switch has kept the pump on for the last 40 seconds.
fn pair_pumping_for_40s(rules: &OutputRules) -> BoardPair {
    let mut pair = pair_with_pump(Role::Output(rules.clone()));
    pair.wire("shed/pump", "shed/float", "follow");
    pair.set_input(SHED, "float", Level::ON);
    assert!(pair.is_on_after("pump", secs(40)));
    pair
}

/// The keys that control an output. Devices are given with their board, as in `shed/pump`.
impl BoardPair {
    /// Makes `output` react to `input`. `mode` is `follow` or `toggle`.
    fn wire(&mut self, output: &str, input: &str, mode: &str) {
        self.put(&format!("{output}/wire/{input}"), mode);
    }

    /// Sets a *limit*, which keeps `output` off unless `condition` is known to be true.
    fn allow_only_while(&mut self, output: &str, condition: &str) {
        self.put(&format!("{output}/limit"), condition);
    }

    fn command_through_store(&mut self, output: &str, command: &str) {
        self.put(&format!("{output}/set"), command);
    }
}

/// Reloads of the shed's config.
impl BoardPair {
    /// Changes a device in the config, without telling the running controller.
    fn edit_config_file(&mut self, name: &str, role: Role) {
        self.add(SHED, name, role);
    }

    /// A whole reload that adds or redefines a device.
    fn reload_to_define(&mut self, name: &str, role: Role) {
        self.begin_reload_of(name);
        self.edit_config_file(name, role);
        self.finish_reload();
    }

    /// A whole reload that removes a device.
    fn reload_to_remove(&mut self, name: &str) {
        self.begin_reload_of(name);
        self.boards[SHED].devices.remove(name);
        self.finish_reload();
    }

    /// A whole reload that renames a device.
    fn reload_to_rename(&mut self, old: &str, new: &str) {
        self.begin_reload_of(old);
        let spec = self.boards[SHED].devices.remove(old).unwrap();
        self.edit_config_file(new, spec.role);
        self.reconfigure(BTreeMap::from([(old.to_owned(), new.to_owned())]));
    }

    /// The first step of a reload, which puts a device into its safe state.
    fn begin_reload_of(&mut self, name: &str) {
        let names = BTreeSet::from([name.to_owned()]);
        self.with_controller(SHED, |controller, now| controller.retire(now, &names));
    }

    /// Returns whether the first step is pending, done or has failed.
    fn retirement(&mut self) -> Retirement {
        self.with_controller(SHED, |controller, _| controller.retirement())
    }

    /// The second step of a reload, which gives the current config to the controller.
    fn finish_reload(&mut self) {
        self.reconfigure(BTreeMap::new());
    }

    /// `renamed` maps old names to new names.
    fn reconfigure(&mut self, renamed: BTreeMap<String, String>) {
        assert_eq!(self.retirement(), Retirement::Done);
        let devices = self.boards[SHED].devices.clone();
        let config = Reconfiguration { devices, renamed, ..Reconfiguration::default() };
        self.with_controller(SHED, |controller, now| controller.reconfigure(now, config));
    }
}
