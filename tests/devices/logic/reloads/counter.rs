//! Checks that a config reload loses no pulse of a counter, even if it redefines or renames the
//! counter.
//!
//! In the `reloads` tests, each board of the fault simulator (`World`) has one pulse counter. The
//! simulator counts the pulses that it sends, and compares that with each count that the board
//! saves.

use solder_device_logic::controller::{CounterSpec, Role, SavedOutputs};

use crate::sim::invariants::Invariant;
use crate::sim::{BoardId, World};
use crate::time::secs;

pub(crate) fn counter_role() -> Role {
    Role::Counter(CounterSpec { unit: String::new(), scale: 1.0, offset: 0.0, interval: secs(10) })
}

impl World {
    pub(crate) fn pulse_counter(&mut self, board_id: BoardId) {
        let state = self.reload_state(board_id);
        // A pulse is lost while the process is down. That is harmless here, because each start
        // resets this minimum to 0.
        state.saved_pulses_min += 1;
        let name = state.names.counter();

        // One event reports the whole pulse: the input has gone on, and off again.
        let is_on = false;
        let edge_count = 2;
        self.with_controller(board_id, |controller, now| {
            controller.input_changed(now, name, is_on, edge_count)
        });
    }

    /// A saved count must be at least the last saved count, plus the pulses since then.
    pub(crate) fn check_saved_pulses(&mut self, board_id: BoardId, saved: &SavedOutputs) {
        let state = self.reload_state(board_id);
        let name = state.names.counter();
        let Some(count) = saved.get(name).map(|saved| saved.count) else { return };
        let count_min = state.saved_pulses_min;
        state.saved_pulses_min = count;

        if count < count_min {
            let details = format!("b{board_id}/{name} saves {count} instead of {count_min}");
            self.report_violation(Invariant::ReloadKeepsCount, details);
        }
    }
}
