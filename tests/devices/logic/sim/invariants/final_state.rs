//! The invariants that the device simulator (`World`) checks long after the last fault: each output
//! has the right level, the store shows that level, and noisy inputs have not worn out the disk.
//!
//! An output's name determines its settings and its wire. See the table in `sim/board.rs`.
//!
//! A *wire* makes an output react to an input. A *report* is the key `info`, in which a board
//! publishes a device's state. The input `meter` changes 20 times a second, so its board must
//! *throttle* its reports to stay within a daily budget of bytes.

use solder_device_logic::{Action, Level, Report};

use super::Invariant;
use crate::sim::process::REPORT_BYTES_PER_DAY;
use crate::sim::{BoardId, World};

/// A process may spend a quarter of its daily budget in a burst, and one device gets at most half
/// of that. The budget refills by only 7 bytes a second, which is negligible in a run.
const BURST_BYTES_PER_DEVICE: u64 = REPORT_BYTES_PER_DAY / 4 / 2;
/// Each write costs one block of the disk.
const WRITES_PER_BURST: u64 = BURST_BYTES_PER_DEVICE / 4096;
/// How many reports one device may write in one process. This has slack, because devices that are
/// reported in the same write share its cost.
const REPORTS_PER_PROCESS_MAX: u64 = WRITES_PER_BURST * 2 + 10;

impl World {
    pub(crate) fn check_final_state(&mut self) {
        for board_id in self.board_ids() {
            let names: Vec<_> = self.boards[board_id].outputs.keys().copied().collect();
            for name in names {
                self.check_final_level(board_id, name);
            }
            self.check_meter_reports(board_id);
        }
    }

    fn check_final_level(&mut self, board_id: BoardId, name: &str) {
        let level = self.boards[board_id].outputs[name].level;
        if !self.has_valid_final_level(board_id, name) {
            self.report_violation(Invariant::FinalLevel, format!("b{board_id}/{name} is {level}"));
        }

        // A failed driver call can switch the hardware without the controller's knowledge.
        let published = self.store.text(&format!("devices/b{board_id}/{name}"));
        let is_level_known = !self.boards[board_id].faults.has_had_broken_drivers();
        if is_level_known && published != level.to_string() {
            let details = format!("b{board_id}/{name} is {level}, but its key has {published:?}");
            self.report_violation(Invariant::FinalLevelIsPublished, details);
        }
    }

    fn has_valid_final_level(&self, board_id: BoardId, name: &str) -> bool {
        let board = &self.boards[board_id];
        let output = &board.outputs[name];
        let wire_wants_on = output.wire.is_some_and(|wire| self.wire_wants_on(wire));

        match name {
            // These have a time limit, which has expired long ago. The valve stays off even if its
            // wire still wants it on, because it has no rest time after which it would run again.
            "valve" | "door" | "gate" | "light" => output.level == Level::OFF,
            // These follow their wire, unless a command has overridden it.
            "pump" | "chime" if self.commands_for(board_id, name).is_empty() => {
                output.level.is_on() == wire_wants_on
            }
            // The interlock may keep `up` off against its wire, so only "on" can be checked.
            // Commands use dimmed levels, so only the wire can have switched it fully on.
            "up" => output.level != Level::ON || wire_wants_on,
            // A program that has failed may have left any level.
            "lamp" | "heater" if output.is_program && board.faults.has_had_broken_drivers() => true,
            "lamp" | "heater" => self.matches_last_command(board_id, name),
            // The remaining outputs can end at either level, depending on the order of events.
            _ => true,
        }
    }

    /// Returns whether the output has the level of a command that may have been the last one.
    ///
    /// Commands from different boards overlap, and some never get a definite outcome, so the order
    /// in which they took effect is unknown. The times below are `Option`s, and `None` compares as
    /// earlier than any time.
    fn matches_last_command(&self, board_id: BoardId, name: &str) -> bool {
        let output = &self.boards[board_id].outputs[name];
        let commands = self.commands_for(board_id, name);
        let successes = commands.iter().filter(|command| command.has_succeeded());
        let last_success_sent_at = successes.map(|command| command.sent_at).max();

        // An output starts off, and a config reload that redefines it switches it off.
        let was_reset = output.reset_by_reload_at.last().copied() > last_success_sent_at;
        if output.level == Level::OFF && (last_success_sent_at.is_none() || was_reset) {
            return true;
        }

        for command in commands {
            // A command is certainly not the last one if it had finished before a later successful
            // command was sent.
            let is_superseded =
                command.has_succeeded() && command.finished_at < last_success_sent_at;
            let explains_level = match command.action {
                // A timed command leaves the output off, even if it fails just before a crash.
                Action::Timed(..) => output.level == Level::OFF,
                action => action.level() == output.level && !command.has_failed(),
            };
            if explains_level && !is_superseded {
                return true;
            }
        }
        false
    }

    fn check_meter_reports(&mut self, board_id: BoardId) {
        let key = format!("devices/b{board_id}/meter/info");
        let mut report_count = 0;
        let mut was_throttled = false;
        for row in self.store.history.iter().flatten() {
            if row.key[..] == *key.as_bytes() && !row.tombstone {
                report_count += 1;
                was_throttled |= Report::parse(&row.value).is_some_and(|report| report.throttled);
            }
        }
        if was_throttled {
            self.record_coverage("throttled devices");
        }

        // Each process starts with a full budget.
        let allowed = self.boards[board_id].start_count() * REPORTS_PER_PROCESS_MAX;
        // An input that another board needs has a separate, larger budget, so it is exempt.
        if report_count > allowed && !self.is_meter_read_remotely(board_id) {
            let details =
                format!("b{board_id}/meter has {report_count} reports, {allowed} allowed");
            self.report_violation(Invariant::ReportBudget, details);
        }
    }

    fn is_meter_read_remotely(&self, meter_board: BoardId) -> bool {
        for board_id in self.board_ids().filter(|&id| id != meter_board) {
            let mut wires = self.boards[board_id].outputs.values().filter_map(|output| output.wire);
            if wires.any(|wire| wire.input_board == meter_board && wire.input == "meter") {
                return true;
            }
        }
        false
    }
}
