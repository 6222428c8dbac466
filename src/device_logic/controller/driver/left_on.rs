//! Records which programs have *left their output on*: they may have switched it on, and have not
//! confirmed "off" since. A plug on the network keeps its level through a restart or a power cut of
//! this board, and `SavedState` holds only the level that it should have.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Controller;
use super::output::Output;
use super::timer::Deadlines;
use crate::Level;

/// Each change of the record is synced to the disk. So after this many runs in a row, the record is
/// cleared only once per interval, and a busy output counts as left on in between.
const CLEAR_BURST: u32 = 6;
const CLEAR_INTERVAL: Duration = Duration::from_secs(600);

/// Whether each output is left on. The record of an output that is not listed stays as it is.
pub type LeftOnOutputs = BTreeMap<String, bool>;

#[derive(Clone, Debug, Default)]
pub(super) struct LeftOn {
    /// `None`: nothing is known about the hardware.
    recorded: Option<bool>,
    burst_refilled_at: Duration,
}

impl LeftOn {
    pub(super) fn is_set(&self) -> bool {
        self.recorded == Some(true)
    }

    /// Takes one clearing from the rate limit, if it has any left.
    fn may_clear(&mut self, timer: &mut Deadlines) -> bool {
        let allowed_at = self.burst_refilled_at.saturating_sub(CLEAR_INTERVAL * (CLEAR_BURST - 1));
        if !timer.is_due(allowed_at) {
            return false;
        }

        self.burst_refilled_at = self.burst_refilled_at.max(timer.now) + CLEAR_INTERVAL;
        true
    }
}

impl Output {
    /// An output whose safe level is "on" is meant to be left on, and does not count.
    fn is_left_on(&self) -> bool {
        let may_be_on = if self.is_idle {
            self.driver.may_be_on()
        } else {
            self.driver.running.is_some_and(Level::is_on) || self.driver.may_differ_from(Level::OFF)
        };
        may_be_on && !self.safe_level().is_on()
    }

    /// Brings the record up to date, and returns whether it has changed.
    fn update_left_on(&mut self, timer: &mut Deadlines) -> bool {
        let is_left_on = self.is_left_on();
        // An outdated record would outlive this definition, or cause an unwanted run at startup.
        let must_be_exact =
            self.is_retired() || self.safety.is_stopping || !self.rules.runs_at_startup;

        let has_changed = match self.driver.left_on.recorded {
            None => is_left_on || self.driver.is_off(),
            Some(false) => is_left_on,
            Some(true) => !is_left_on && (must_be_exact || self.driver.left_on.may_clear(timer)),
        };
        if has_changed {
            self.driver.left_on.recorded = Some(is_left_on);
        }
        has_changed
    }
}

impl Controller {
    pub(super) fn restore_left_on(&mut self) {
        for name in self.config.left_on.clone() {
            if let Some(output) = self.output_mut(&name).filter(|it| it.driver.is_program) {
                output.driver.assume_left_on();
                output.driver.left_on.recorded = Some(true);
            }
        }
    }

    pub(super) fn poll_left_on(&mut self, timer: &mut Deadlines) {
        for output in self.devices.values_mut().filter_map(|device| device.output.as_mut()) {
            if !output.driver.is_program || !output.update_left_on(timer) {
                continue;
            }

            self.persistence.save_promptly(timer.now);
            // A retirement waits until the last decision is saved, and the record along with it.
            if output.is_retired() {
                output.decisions += 1;
            }
        }
    }

    pub(super) fn left_on_outputs(&self) -> LeftOnOutputs {
        let mut outputs = LeftOnOutputs::new();
        for name in self.devices.keys() {
            if let Some(is_left_on) = self.output(name).and_then(|it| it.driver.left_on.recorded) {
                outputs.insert(name.clone(), is_left_on);
            }
        }
        outputs
    }
}
