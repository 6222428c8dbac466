//! The checks of the `priorities` tests when a board stops, and at the end of a simulated run.
//!
//! While a board runs, those tests predict the level of its output `boiler` from the settings and
//! readings that the board has received. That cannot show whether the board has received the right
//! readings, or whether it is safe across a restart. So this file compares what the board has
//! received with its simulated hardware and files (`World::boards`).
//!
//! Two checks concern the boiler's *limit*: a setting such as `b0/float on`, which keeps the boiler
//! off unless that condition is known to be true.

use super::settings::{BOILER, MANUAL_OUTPUT, PROBE, SENSOR, SET_POINT};
use super::view::{Reading, View};
use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};

impl World {
    /// Returns the test's record of the settings and readings that were delivered to a board.
    fn received_by(&self, board_id: BoardId) -> &View {
        &self.observers[board_id].view
    }

    /// A stopped process cannot watch a limit, so a clean stop must switch the boiler off. This
    /// holds even if the boiler's configured safe level is "on".
    pub(crate) fn check_limited_boiler_is_off_after_stop(&mut self, board_id: BoardId) {
        let received = self.received_by(board_id);
        // A restart may have lost the last edit of the limit, which leaves the limit in doubt.
        let surely_has_limit = received.limit().is_some() && !received.is_limit_in_doubt;

        // A simulated driver may fail, so check the level that the board has asked it for.
        let boiler = &self.boards[board_id].outputs[BOILER];
        let was_left_on = boiler.last_driver_call.is_some_and(|call| call.level.is_on());
        if was_left_on && surely_has_limit {
            let details = "has a limit, but is on";
            self.report_boiler_violation(board_id, Invariant::SafeAfterStop, details);
        }
    }

    /// In the end, a board must know the true state of each input and sensor that it reads. The
    /// device (`source`) may be on another board.
    pub(crate) fn check_final_readings(&mut self, board_id: BoardId) {
        for (source, reading) in self.received_by(board_id).readings.clone() {
            let source_board = &self.boards[source.board];
            let actual = match source.name {
                // A board can read outputs too. Such a reading may differ from the hardware,
                // which a failed or unfinished driver call may already have switched.
                BOILER | MANUAL_OUTPUT => continue,
                SENSOR => Reading::of_sensor(source_board.temperature),
                SET_POINT | PROBE => self.received_by(source.board).reading(source),
                input => Reading::Level(source_board.inputs[input].is_on),
            };

            // `Ambiguous` means that the test cannot tell which value the board has.
            if reading != actual && ![reading, actual].contains(&Reading::Ambiguous) {
                let details = format!("reads {source} as {reading:?}, but it is {actual:?}");
                self.report_boiler_violation(board_id, Invariant::ReadingsConverge, &details);
            }
        }
    }

    /// A board must save the limit in a local file, so that it applies right after a restart.
    pub(crate) fn check_limit_is_saved(&mut self, board_id: BoardId) {
        let received_limit = self.received_by(board_id).limit().map(ToString::to_string);
        let guard = self.boards[board_id].guard_file.get(BOILER);
        let saved_limit = guard.and_then(|guard| guard.limit.clone());

        if saved_limit != received_limit {
            let details = "has not saved its limit";
            self.report_boiler_violation(board_id, Invariant::LimitIsSaved, details);
        }
    }
}
