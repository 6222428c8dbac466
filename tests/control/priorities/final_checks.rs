//! The checks of the `priorities` tests when a board stops, and at the end of a simulated run.
//!
//! Those tests predict one output per board, the *boiler*, from the board's *view*: the settings
//! and readings that it has received. The boiler may have a *limit*, a stored condition that keeps
//! it off unless the condition is known to be true.

use super::settings::{BOILER, MANUAL_OUTPUT, SENSOR};
use super::view::Reading;
use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};

impl World {
    /// A stopped process cannot watch a limit, so a clean stop must switch the boiler off. This
    /// holds even if the boiler's configured safe level is "on".
    pub(crate) fn check_limited_boiler_is_off_after_stop(&mut self, board_id: BoardId) {
        let view = &self.observers[board_id].view;
        // A restart may have lost the last edit of the limit, which leaves the limit in doubt.
        let surely_has_limit = view.limit().is_some() && !view.is_limit_in_doubt;

        let last_call = self.boards[board_id].outputs[BOILER].last_call;
        let is_on = last_call.is_some_and(|call| call.level.is_on());
        if is_on && surely_has_limit {
            let details = "has a limit, but is on";
            self.report_boiler_violation(board_id, Invariant::SafeAfterStop, details);
        }
    }

    /// The model trusts whatever a board has received. So this checks that, in the end, the board
    /// has received the true state of each input and sensor.
    pub(crate) fn check_final_readings(&mut self, board_id: BoardId) {
        for (source, reading) in self.observers[board_id].view.readings.clone() {
            let source_board = &self.boards[source.board];
            let actual = match source.name {
                // Rules can also read these outputs.
                BOILER | MANUAL_OUTPUT => continue,
                SENSOR => Reading::of_sensor(source_board.temperature),
                input => Reading::Level(source_board.inputs[input].is_on),
            };

            // `Ambiguous` means that the model cannot tell which value the board has.
            if reading != actual && reading != Reading::Ambiguous {
                let details = format!("reads {source} as {reading:?}, but it is {actual:?}");
                self.report_boiler_violation(board_id, Invariant::ReadingsConverge, &details);
            }
        }
    }

    /// A board must save the limit in its *guard file*, so that it applies right after a restart.
    pub(crate) fn check_limit_is_saved(&mut self, board_id: BoardId) {
        let received_limit = self.observers[board_id].view.limit().map(ToString::to_string);
        let guard = self.boards[board_id].guard_file.get(BOILER);
        let saved_limit = guard.and_then(|guard| guard.limit.clone());

        if saved_limit != received_limit {
            let details = "has not saved its limit";
            self.report_boiler_violation(board_id, Invariant::LimitIsSaved, details);
        }
    }
}
