//! Delays the result of the rules. An "on" *waits* for current inputs and for `min-off`, and it
//! *lingers* until `min-on` has passed.

use std::time::Duration;

use super::RuleSet;
use super::automation::RunningAutomation;
use crate::controller::common::{Deadlines, Demand, Note};
use crate::controller::driver::DriverState;
use crate::{KeyPart, Trust};

impl RuleSet {
    /// Decides whether a result of "on" must wait. `min_off` is the setting of the output.
    pub(crate) fn update_waiting(
        &mut self,
        min_off: Duration,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) {
        self.is_waiting = false;
        self.awaits_min_off = false;
        if !self.wants_on() || driver.may_be_on() || self.source.is_none() {
            return;
        }

        let is_ready = self.may_switch_on();
        let may_start_at = driver.switched_at(timer.now()) + min_off.max(self.own_min_off());
        self.awaits_min_off = is_ready && !timer.is_due(may_start_at);
        self.is_waiting = !is_ready || self.awaits_min_off;
    }

    /// Ends the wait for the output's `min_on`. A rule that was withdrawn or has lost an input does
    /// not wait.
    pub(crate) fn update_lingering(
        &mut self,
        min_on: Duration,
        driver: &DriverState,
        timer: &mut Deadlines,
    ) {
        let Some((part, _)) = &self.lingering else { return };
        let trust = self.get(part).map(RunningAutomation::trust);
        let is_sound = trust.is_some_and(|trust| trust.is_known() && trust != Trust::Assumed);
        let is_needed = is_sound && !self.wants_on() && driver.may_be_on();
        if !is_needed || timer.is_due(driver.switched_at(timer.now()) + min_on) {
            self.lingering = None;
        }
    }

    /// The minimum time that keeps the output from the level of this rule, if any.
    pub(crate) fn delay_of(&self, part: &KeyPart) -> Option<Note> {
        if self.lingering.as_ref().is_some_and(|(lingering, _)| lingering == part) {
            return Some(Note::MinOn);
        }
        self.awaits_min_off.then_some(Note::MinOff)
    }

    /// Keeps `demand` until the output's `min-on` has passed, although this rule wants "off".
    pub(crate) fn linger(&mut self, part: KeyPart, demand: Demand) {
        self.lingering = Some((part, demand));
    }

    pub(crate) fn stop_lingering(&mut self) {
        self.lingering = None;
    }

    pub(crate) fn is_lingering(&self) -> bool {
        self.lingering.is_some()
    }

    /// Tells whether no change waits for an input, `min-on` or `min-off`.
    pub(crate) fn is_settled(&self) -> bool {
        !self.is_waiting && self.iter().all(|(_, rule)| !rule.is_delaying_change())
    }
}
