//! Checks that an output has the level that an independent model predicts.
//!
//! The `priorities` tests run the real device controllers of two boards in a fault simulator
//! (`World`). Each board has one output under test, the *boiler*, and an `Observer`. The observer
//! holds a *view* (the settings, readings and driver results that the board has received) and the
//! model. From the view, the model computes a `Verdict`: whether the boiler must be on (`Yes`),
//! must be off (`No`) or may be either (`Maybe`). The verdict also names the `Row` of the priority
//! table that decided, such as a command or a *limit* (a stored condition that keeps the output off
//! unless it is known to be true).
//!
//! The comparison runs at each driver call, after each event, and once a second. It applies only
//! while the board `is_serving`: its process is running, and has not been told to stop. Other tests
//! use the simulator without a model (`has_model`), and skip the comparison.

use std::time::Duration;

use solder_control::device::Level;

use super::logic::{Fact, Maybe, No, Yes};
use super::model::{Row, Verdict};
use super::settings::{BOILER, MODE_OUTPUT, SENSOR};
use super::view::Reading;
use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};
use crate::time::secs;

/// How long the boiler may stay off after the model requires "on". This covers the controller's
/// rate limit, which can delay an automatic switch by 750 ms. Nothing may delay "off".
pub(crate) const ON_DELAY_MAX: Duration = secs(1);

impl World {
    /// Runs just before each driver call. Checks that the boiler is not switched on, even briefly,
    /// while the model requires "off". Also records the start of the call in the view.
    pub(crate) fn compare_drive(&mut self, board_id: BoardId, name: &str, level: Level) {
        if !self.has_model() || name != BOILER {
            return;
        }

        let observer = &mut self.observers[board_id];
        if !level.is_on() {
            // An output that reaches its maximum on time (`longest-on`) is forced off, and may then
            // have to rest. A slow "off" call can begin before that time and end after it. The
            // model then cannot tell whether the controller counts the time as reached.
            //
            // `is_switching_off` marks such an early call. While it is set,
            // `has_exceeded_longest_on` returns `Maybe` instead of `Yes`, so the model does not
            // insist on a rest. The next successful "on" clears the flag.
            let is_early = observer.view.has_exceeded_longest_on(&observer.model.safety) == No;
            observer.view.is_switching_off |= is_early;
            return;
        }

        // A rule can require a minimum off time, which the model counts from `off_since`. Take the
        // verdict before clearing that field, or an "on" that comes too soon would pass.
        let verdict = observer.verdict();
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
            // Only a boiler that is wrongly off gets here. If it were on, the first branch would
            // have matched.
            self.check_block_is_reported(board_id, verdict.row);
        }
        None
    }

    /// Returns whether the boiler counts as on, or `None` if it cannot be compared now.
    fn comparable_level(&self, board_id: BoardId, expected: Fact) -> Option<bool> {
        let output = &self.boards[board_id].outputs[BOILER];
        let is_failing = self.observers[board_id].failing_outputs.contains(BOILER);
        // `Maybe` allows both levels, and the hardware may have either level during a driver call.
        if expected == Maybe || output.is_driver_running() {
            return None;
        }

        // `is_failing` means that the last driver call returned an error. The controller cannot
        // force such hardware to any level. So "on" is not checked, and for "off" it is enough that
        // the last call asked for "off".
        if is_failing && expected == Yes {
            return None;
        }
        match output.last_call {
            Some(call) if is_failing => Some(call.level.is_on()),
            _ => Some(output.level.is_on()),
        }
    }

    /// Handles a boiler that is still off although `row` wants it on. That is a violation, unless
    /// the boiler is *blocked*.
    ///
    /// An output with a maximum on time or an interlock (a group in which only one output may be
    /// on) does not resume on its own after an interruption such as a restart, even if its rules
    /// still want "on". `may_block` is true for such an output, unless it has a rest time or
    /// `restore = "rules"`, or a command is certainly in force. The model does not predict when a
    /// block begins. It only requires that the boiler's status report then gives a reason in
    /// `blocked`.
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
            // Count the samples during which the store rejects ordinary writes. `None` asks about a
            // write that may not use the space reserved for emergencies.
            if self.check_space(None).is_err() {
                self.count("required in a full store");
            }
            if !self.is_connected(board_id) {
                self.count("required without a quorum");
            }
        }
    }

    /// Checks that a boiler with a limit was told to go off in a clean stop, because a stopped
    /// process cannot watch the limit. This holds even if the boiler's failsafe level (its
    /// configured safe level) is "on".
    ///
    /// The check is skipped while `is_limit_in_doubt`: the board has restarted and may have lost
    /// the last edit of its limit, so the model does not know whether the board has a limit.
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
                // Rules can also read outputs: the other board's boiler, or a plain output called
                // `mode`. Only the readings of inputs and sensors are checked.
                BOILER | MODE_OUTPUT => continue,
                input => Reading::Level(source_board.inputs[input].is_on),
            };
            // `Ambiguous` means that the model cannot tell which value the board has, so there is
            // nothing to compare.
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
