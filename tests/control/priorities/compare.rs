//! Compares the hardware of each board's *boiler* output with the model of the priority table.
//!
//! The model answers `Yes`, `No` or `Maybe` to "must the boiler be on?". The comparison runs at
//! each driver call, after each event, and once a second. In runs without a model, it does nothing.
//!
//! This is part of the `priorities` tests. They run the real device controllers of two boards in a
//! fault simulator (`World`), and compare one output per board, the *boiler*, with an independent
//! model. The model's table has a `Row` for each thing that can decide the level, such as a command
//! or a *limit* (a condition that keeps the output off). Each board's `Observer` holds the model
//! and its *view*: the settings and readings that the board has received.

use std::time::Duration;

use solder_control::device::Level;

use super::logic::{Fact, Maybe, No, Yes};
use super::model::{Row, Verdict};
use super::settings::{BOILER, MODE_OUTPUT, SENSOR};
use super::view::Reading;
use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};
use crate::time::secs;

/// The controller's rate limit may delay "on" for this long. Nothing may delay "off".
pub(crate) const ON_DELAY_MAX: Duration = secs(1);

impl World {
    /// Checks that the boiler is not switched on, even briefly, while the model requires "off".
    pub(crate) fn compare_drive(&mut self, board_id: BoardId, name: &str, level: Level) {
        if !self.has_model() || name != BOILER {
            return;
        }

        let observer = &mut self.observers[board_id];
        if !level.is_on() {
            // Record an "off" that starts before the maximum on time (`longest-on`) has expired. If
            // the driver is slow, the model cannot tell whether that time expires too.
            let is_early = observer.view.has_exceeded_longest_on(&observer.model.safety) == No;
            observer.view.is_switching_off |= is_early;
            return;
        }

        let verdict = observer.verdict();
        // The boiler is going on, so no minimum off time is running any more.
        observer.view.off_since = None;
        if verdict.is_on == No && self.is_serving(board_id) {
            self.report_mismatch(
                board_id,
                Invariant::ModelRequiresOff(verdict.row),
                "is driven on",
            );
        }
    }

    /// Compares the boiler's level with the model. Returns the model's verdict if it requires a
    /// level, and the boiler has that level.
    pub(crate) fn compare_level(&mut self, board_id: BoardId) -> Option<Verdict> {
        if !self.has_model() || !self.is_serving(board_id) {
            return None;
        }

        // `take` clears the field, so each early return below ends a mismatch. Only a mismatch that
        // continues stores its start again.
        let mismatch_since = self.observers[board_id].mismatch_since.take().unwrap_or(self.now);
        let verdict = self.observers[board_id].verdict();
        let is_on = self.comparable_level(board_id, verdict.is_on)?;
        if Fact::from(is_on) == verdict.is_on {
            return Some(verdict);
        }

        // A mismatch is not a violation until time has passed, because several events can happen at
        // the same instant.
        self.observers[board_id].mismatch_since = Some(mismatch_since);
        if is_on && self.now > mismatch_since {
            self.report_mismatch(board_id, Invariant::ModelRequiresOff(verdict.row), "is on");
        } else if self.now > mismatch_since + ON_DELAY_MAX {
            self.check_block_is_reported(board_id, verdict.row);
        }
        None
    }

    /// Returns whether the boiler counts as on, or `None` if it cannot be compared now.
    fn comparable_level(&self, board_id: BoardId, expected: Fact) -> Option<bool> {
        let output = &self.boards[board_id].outputs[BOILER];
        let is_failing = self.observers[board_id].failing_outputs.contains(BOILER);
        if expected == Maybe || output.is_driver_running() {
            return None;
        }

        // A failing driver cannot be required to be on, but it must have been told to switch off.
        if is_failing && expected == Yes {
            return None;
        }
        match output.last_call {
            Some(call) if is_failing => Some(call.level.is_on()),
            _ => Some(output.level.is_on()),
        }
    }

    /// The boiler is off although `row` wants it on. Some safety settings allow that, but then the
    /// boiler's report must say that it is blocked.
    fn check_block_is_reported(&mut self, board_id: BoardId, row: Row) {
        if !self.observers[board_id].model.may_block() {
            return self.report_mismatch(board_id, Invariant::ModelRequiresOn(row), "is off");
        }

        let process = self.boards[board_id].running_process();
        let reports = process.controller.reports(self.now - process.started_at);
        if reports[BOILER].control.as_ref().is_some_and(|control| control.blocked.is_some()) {
            self.observers[board_id].mismatch_since = None;
            self.count("explained blocks");
        } else {
            self.report_mismatch(
                board_id,
                Invariant::BlockIsReported,
                "stays off without a reason",
            );
        }
    }

    /// Compares without polling the controller, which reveals a timer that it forgot to set. Also
    /// counts how often the model requires a level.
    pub(crate) fn sample_every_second(&mut self) {
        self.schedule(secs(1), World::sample_every_second);
        for board_id in self.board_ids() {
            if !self.is_serving(board_id) {
                continue;
            }
            self.update_model(board_id);
            self.count("samples");

            let Some(verdict) = self.compare_level(board_id) else { continue };
            self.count(verdict.row.name());
            self.count(if verdict.is_on == Yes { "required on" } else { "required off" });
            // The store would reject an ordinary write.
            if self.check_space(None).is_err() {
                self.count("required in a full store");
            }
            if !self.is_connected(board_id) {
                self.count("required without a quorum");
            }
        }
    }

    /// An output with a limit goes off at a clean stop, whatever its failsafe level.
    pub(crate) fn check_limit_at_stop(&mut self, board_id: BoardId) {
        let view = &self.observers[board_id].view;
        let last_call = self.boards[board_id].outputs[BOILER].last_call;
        let is_on = last_call.is_some_and(|call| call.level.is_on());
        if is_on && view.limit().is_some() && !view.is_limit_in_doubt {
            self.report_mismatch(board_id, Invariant::SafeAfterStop, "has a limit, but is on");
        }
    }

    /// The model trusts whatever a board has received. So at the end of a run, this checks that the
    /// board has received the true readings, and has saved its limit.
    pub(crate) fn check_final_view(&mut self, board_id: BoardId) {
        for (source, reading) in self.observers[board_id].view.readings.clone() {
            let source_board = &self.boards[source.board];
            let actual = match source.name {
                SENSOR => Reading::of_sensor(source_board.temperature),
                // Only inputs and sensors are checked, not outputs that a rule reads.
                BOILER | MODE_OUTPUT => continue,
                input => Reading::Level(source_board.inputs[input].is_on),
            };
            if reading != actual && reading != Reading::Ambiguous {
                let details = format!("reads {source} as {reading:?}, but it is {actual:?}");
                self.report_mismatch(board_id, Invariant::ReadingsConverge, &details);
            }
        }

        let limit = self.observers[board_id].view.limit().map(ToString::to_string);
        // The guard file is where a board saves its limits.
        let guard = self.boards[board_id].guard_file.get(BOILER);
        if guard.and_then(|guard| guard.limit.clone()) != limit {
            self.report_mismatch(board_id, Invariant::LimitIsSaved, "has not saved its limit");
        }
    }

    fn report_mismatch(&mut self, board_id: BoardId, invariant: Invariant, details: &str) {
        let observer = &self.observers[board_id];
        self.trace(|| format!("{:?}\n{:?}", observer.view, observer.model));
        self.report_violation(invariant, format!("b{board_id}/{BOILER} {details}"));
    }
}
