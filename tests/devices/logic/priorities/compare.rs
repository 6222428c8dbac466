//! Checks that one output of each simulated board, the *boiler*, has the level that a model
//! predicts.
//!
//! The simulator (`World`) runs the real device controllers, and keeps an `Observer` with a model
//! for each board. A `Prediction` says that the boiler must be on (`Yes`), must be off (`No`) or
//! may be either (`Maybe`). It also names the reason, a `Row` of the priority table such as "a
//! command". The boiler may go on up to a second late, but must go off immediately.

use std::time::Duration;

use solder_device_logic::Level;

use super::logic::{Fact, Maybe, No, Yes};
use super::model::{Prediction, Row};
use super::settings::BOILER;
use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};
use crate::time::secs;

/// This covers the controller's rate limit, which can delay an automatic switch by 750 ms.
pub(crate) const SWITCH_ON_DELAY_MAX: Duration = secs(1);

impl World {
    /// Runs just before each driver call. Checks that the boiler is not switched on, even briefly,
    /// while the model requires "off". Also checks that it is not switched off during its `min-on`.
    pub(crate) fn compare_drive_with_model(&mut self, board_id: BoardId, name: &str, level: Level) {
        if !self.has_model() || name != BOILER {
            return;
        }

        // Predict before recording the call. Recording an "on" ends the boiler's minimum off time,
        // so an "on" that comes too soon would pass.
        let observer = &mut self.observers[board_id];
        let prediction = observer.predict();
        if level.is_on() && observer.view.on_since.is_none() {
            observer.view.earlier_on_time = observer.model.on_time_before_return(&observer.view);
        }
        observer.view.drive_started(&observer.model.safety, level);

        if self.is_down_or_stopping(board_id) {
            return;
        }
        let invariant = match (level.is_on(), prediction.is_on, prediction.reason) {
            (true, No, reason) => Invariant::ModelRequiresOff(reason),
            (false, Yes, Row::MinOn) => Invariant::ModelRequiresOn(Row::MinOn),
            _ => return,
        };
        self.report_boiler_violation(board_id, invariant, &format!("is driven {level}"));
    }

    /// Runs after each event, and once a second. Returns the prediction if it requires a level, and
    /// the boiler has that level.
    pub(crate) fn compare_level_with_model(&mut self, board_id: BoardId) -> Option<Prediction> {
        if !self.has_model() || self.is_down_or_stopping(board_id) {
            return None;
        }

        let prediction = self.observers[board_id].predict();
        let Some(is_on) = self.comparable_boiler_level(board_id, prediction.is_on) else {
            self.end_mismatch(board_id);
            return None;
        };
        if Fact::from(is_on) == prediction.is_on {
            self.end_mismatch(board_id);
            return Some(prediction);
        }

        let mismatch_since = *self.observers[board_id].mismatch_since.get_or_insert(self.now);
        let mismatch_time = self.now - mismatch_since;
        // Several events can happen at one instant, and a later one may still switch the boiler
        // off.
        if is_on && mismatch_time > Duration::ZERO {
            let invariant = Invariant::ModelRequiresOff(prediction.reason);
            self.report_boiler_violation(board_id, invariant, "is on");
        }
        if !is_on && mismatch_time > SWITCH_ON_DELAY_MAX {
            self.check_boiler_may_stay_off(board_id, prediction.reason);
        }
        None
    }

    fn end_mismatch(&mut self, board_id: BoardId) {
        self.observers[board_id].mismatch_since = None;
    }

    /// Returns whether the boiler counts as on, or `None` if there is nothing to compare.
    fn comparable_boiler_level(&self, board_id: BoardId, must_be_on: Fact) -> Option<bool> {
        let boiler = &self.boards[board_id].outputs[BOILER];
        // The hardware may have either level during a driver call.
        if must_be_on == Maybe || boiler.is_driver_running() {
            return None;
        }

        // The controller cannot force a failing driver to any level. So "on" is not checked, and
        // for "off" it is enough that the last call asked for "off".
        let has_last_call_failed = self.observers[board_id].failing_outputs.contains(BOILER);
        if has_last_call_failed && must_be_on == Yes {
            return None;
        }
        match boiler.last_driver_call {
            Some(call) if has_last_call_failed => Some(call.level.is_on()),
            _ => Some(boiler.level.is_on()),
        }
    }

    /// Handles a boiler that is still off although the model requires "on".
    ///
    /// That has one excuse. For safety, some outputs (such as those with a maximum on time) do not
    /// resume after an interruption. They stay *blocked*, and must say so in their status report.
    fn check_boiler_may_stay_off(&mut self, board_id: BoardId, reason: Row) {
        if !self.observers[board_id].model.may_stay_blocked() {
            self.report_boiler_violation(board_id, Invariant::ModelRequiresOn(reason), "is off");
        } else if self.is_boiler_reported_as_blocked(board_id) {
            self.end_mismatch(board_id);
            self.record_coverage("explained blocks");
        } else {
            let details = "stays off without a reason";
            self.report_boiler_violation(board_id, Invariant::BlockIsReported, details);
        }
    }

    fn is_boiler_reported_as_blocked(&self, board_id: BoardId) -> bool {
        let process = self.boards[board_id].running_process();
        let uptime = self.now - process.started_at;
        let reports = process.controller.reports(uptime);
        reports[BOILER].control.as_ref().is_some_and(|control| control.blocked.is_some())
    }

    /// Fails the run.
    pub(crate) fn report_boiler_violation(
        &mut self,
        board_id: BoardId,
        invariant: Invariant,
        details: &str,
    ) {
        let observer = &self.observers[board_id];
        self.trace(|| format!("{:?}\n{:?}", observer.view, observer.model));
        self.report_violation(invariant, format!("b{board_id}/{BOILER} {details}"));
    }
}
