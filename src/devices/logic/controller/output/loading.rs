//! Applies edits of an output's automations, and decides what a withdrawn rule leaves behind.
//!
//! In the modes `all` and `latest`, the remaining rules may want "on" once a rule is removed or
//! paused. That edit must not start a pump, so the output continues as after a plain "off".

use solder_base::types::Revision;

use super::Output;
use crate::controller::cluster::DeviceKeys;
use crate::controller::rules::StoredAutomations;
use crate::controller::saved::SavedState;
use crate::{DeviceName, KeyPart};

/// What loading the automations of an output has changed.
#[derive(Default)]
pub(crate) struct LoadedRules {
    /// The inputs of the wires that are new or edited.
    pub(crate) unread: Vec<DeviceName>,
    /// The automations that have stopped, each with the revision of its last running version.
    pub(crate) withdrawn: Vec<(KeyPart, Revision)>,
}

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

    /// Runs the stored automations. A new automation continues from `saved`. `is_requested`: a
    /// client has just made this change.
    pub(crate) fn load_rules(
        &mut self,
        stored: &StoredAutomations,
        keys: &DeviceKeys,
        saved: Option<&SavedState>,
        is_requested: bool,
    ) -> LoadedRules {
        if self.rules.begin_edit(stored, keys, is_requested, self.bugs) {
            self.end_plain_on();
        }
        self.windows.load(stored);
        let had_rules = self.rules.has_rules();

        let definitions = stored.active();
        let mut unread = self.rules.move_renamed(definitions);
        let withdrawn = self.rules.missing(definitions);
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
        if saved.is_some() && !had_rules && self.rules.has_rules() {
            self.keep_off_against_found_rules();
        }
        LoadedRules { unread, withdrawn }
    }
}
