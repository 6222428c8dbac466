//! Records which programs have *left their output on*: they may have switched it on, and have not
//! confirmed "off" since. A plug on the network keeps its level through a restart or a power cut of
//! this board, and `SavedState` holds only the level that it should have.

use std::collections::BTreeMap;
use std::time::Duration;

use super::DriverState;
use crate::controller::common::Deadlines;

/// Each change of the record is synced to the disk. So after this many runs in a row, the record is
/// cleared only once per interval, and a busy output counts as left on in between.
const CLEAR_BURST: u32 = 6;

const CLEAR_INTERVAL: Duration = Duration::from_secs(600);

/// Whether each output is left on. The record of an output that is not listed stays as it is.
pub type LeftOnOutputs = BTreeMap<String, bool>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LeftOn {
    /// `None`: nothing is known about the hardware.
    recorded: Option<bool>,
    burst_refilled_at: Duration,
}

impl LeftOn {
    /// Takes one clearing from the rate limit, if it has any left.
    fn may_clear(&mut self, timer: &mut Deadlines) -> bool {
        let allowed_at = self.burst_refilled_at.saturating_sub(CLEAR_INTERVAL * (CLEAR_BURST - 1));
        if !timer.is_due(allowed_at) {
            return false;
        }

        self.burst_refilled_at = self.burst_refilled_at.max(timer.now()) + CLEAR_INTERVAL;
        true
    }
}

impl DriverState {
    /// Returns whether the record has changed. `must_be_exact` lifts the rate limit.
    pub(crate) fn record_left_on(
        &mut self,
        is_left_on: bool,
        must_be_exact: bool,
        timer: &mut Deadlines,
    ) -> bool {
        let has_changed = match self.left_on.recorded {
            None => is_left_on || self.is_off(),
            Some(false) => is_left_on,
            Some(true) => !is_left_on && (must_be_exact || self.left_on.may_clear(timer)),
        };
        if has_changed {
            self.left_on.recorded = Some(is_left_on);
        }
        has_changed
    }

    /// `None`: nothing is known about the hardware.
    pub(crate) fn left_on(&self) -> Option<bool> {
        self.left_on.recorded
    }

    /// Continues the record of the previous process. Only programs have a record.
    pub(crate) fn restore_left_on(&mut self) {
        if self.is_program {
            self.assume_left_on();
            self.left_on.recorded = Some(true);
        }
    }
}
