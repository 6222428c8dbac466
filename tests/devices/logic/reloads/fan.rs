//! Checks that an output keeps its stored rules when config reloads redefine, rename, remove or add
//! it.
//!
//! In the `reloads` tests, each board (`b0`, `b1`, ...) of the fault simulator (`World`) has a fan
//! with two rules. Its *wire* makes it copy the input `float`. Its *limit* keeps it off while the
//! input `motion` is on. A rename switches the fan between two names.

use solder_base::types::TxnOp;
use solder_device_logic::{Level, Trigger, Wire};

use crate::sim::board::{SimOutput, SimWire};
use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};
use crate::store::put_op;

pub(crate) fn new_fan(board_id: BoardId) -> SimOutput {
    let config = Wire { trigger: Trigger::Follow, ..Wire::default() };
    let wire = SimWire { input_board: board_id, input: "float", config };
    SimOutput { wire: Some(wire), ..SimOutput::default() }
}

/// Returns the operation that stores the fan's limit.
pub(crate) fn put_fan_limit(board_id: BoardId) -> TxnOp {
    let required_condition = format!("b{board_id}/motion off");
    put_op(&format!("devices/b{board_id}/fan/limit"), &required_condition)
}

impl World {
    /// Runs whenever the output `name` is about to be switched to `level`.
    pub(crate) fn check_fan_limit(&mut self, board_id: BoardId, name: &str, level: Level) {
        let is_fan = name == self.reload_state(board_id).names.fan();
        if is_fan && level.is_on() && self.boards[board_id].inputs["motion"].is_on {
            let details = format!("b{board_id}/{name} is switched on despite its limit");
            self.report_violation(Invariant::ReloadKeepsRules, details);
        }
    }

    /// Checks both names of each fan, long after the last fault and the last motion.
    pub(crate) fn check_final_fans(&mut self) {
        for board_id in self.board_ids() {
            let names = self.reload_state(board_id).names;
            for name in [names.fan(), names.other().fan()] {
                if self.boards[board_id].outputs.contains_key(name) {
                    self.check_fan_follows_its_wire(board_id, name);
                } else {
                    self.check_device_has_no_report(board_id, name);
                }
            }
        }
    }

    fn check_fan_follows_its_wire(&mut self, board_id: BoardId, name: &str) {
        let board = &self.boards[board_id];
        if board.outputs[name].level.is_on() != board.inputs["float"].is_on {
            let details = format!("b{board_id}/{name} does not follow its wire");
            self.report_violation(Invariant::ReloadKeepsRules, details);
        }
    }

    /// A *report* is the key in which a board publishes the state of a device.
    fn check_device_has_no_report(&mut self, board_id: BoardId, name: &str) {
        let report = self.store.text(&format!("devices/b{board_id}/{name}/info"));
        if !report.is_empty() {
            let details = format!("b{board_id}/{name} still has a report");
            self.report_violation(Invariant::RemovedDeviceHasNoReport, details);
        }
    }
}
