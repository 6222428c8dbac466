//! Applies edits of an output's automations, and decides what a withdrawn rule leaves behind.
//!
//! In the modes `all` and `latest`, the remaining rules may want "on" once a rule is removed or
//! paused. That edit must not start a pump, so the output continues as after a plain "off".

use super::Output;
use crate::DeviceName;
use crate::controller::cluster::DeviceKeys;
use crate::controller::rules::StoredAutomations;
use crate::controller::saved::SavedState;

impl Output {
    /// Tells whether the level stays if the rule that has set it is removed. That suits only a
    /// wall switch on an ordinary lamp.
    pub(super) fn level_outlasts_source(&self) -> bool {
        self.rules.is_source_a_wall_switch()
            && !self.settings.has_safety_settings()
            && !self.limit.exists()
            && self.safety.block().is_none()
    }

    /// Applies the setting `alert`. A switch that must not catch up cannot resume an alarm, so it
    /// waits for `for` like any other output.
    pub(crate) fn set_alert(&mut self, is_alert: bool) {
        self.rules.set_alarms(is_alert && self.settings.catches_up());
    }

    /// See `RuleSet::resume_alarms`.
    pub(crate) fn resume_alarms(&mut self, stored: Option<&SavedState>) {
        self.rules.resume_alarms(stored);
    }

    /// Runs the stored automations, and returns the inputs of the wires that are new or edited. A
    /// new automation continues from `saved`. `is_requested`: a client has just made this change.
    pub(crate) fn load_rules(
        &mut self,
        stored: &StoredAutomations,
        keys: &DeviceKeys,
        saved: Option<&SavedState>,
        is_requested: bool,
    ) -> Vec<DeviceName> {
        if self.rules.begin_edit(stored, keys, is_requested, self.bugs) {
            self.end_plain_on();
        }
        self.windows.load(stored);

        let definitions = stored.active();
        let mut unread = self.rules.move_renamed(definitions);
        let left_behind = self.rules.withdraw_missing(definitions, self.level_outlasts_source());
        if let Some(demand) = left_behind
            && self.manual.current().is_none()
        {
            self.manual.fall_back_to(demand);
        }

        let resumes = self.settings.resumes_level();
        unread.extend(self.rules.start_automations(
            definitions,
            keys,
            saved,
            resumes,
            is_requested,
        ));
        unread
    }
}
