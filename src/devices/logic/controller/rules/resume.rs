//! Takes the rules of an output through a restart.

use super::RuleSet;
use crate::controller::common::{Cause, Demand};
use crate::controller::saved::{SavedRules, SavedState};
use crate::{DeviceBug, DeviceBugs, KeyPart, Level};

impl RuleSet {
    /// The rule that continues after a restart that has ended `on for`, even if it is a plain wire.
    /// A value rule decides in its place.
    fn source_after_restart(&self) -> Option<KeyPart> {
        self.source.clone().filter(|_| !self.has_value_rule())
    }

    /// Switches the result off because Solder stops.
    pub(crate) fn interrupt(&mut self) {
        let source = self.source_after_restart();
        for (part, member) in &mut self.members {
            member.interrupt(source.as_ref() == Some(part));
        }
        if self.result.is_some() {
            self.set_result(Some(Demand::off(Cause::Shutdown)));
        }
    }

    /// Adds the state of each automation to `saved`.
    pub(crate) fn save(&self, saved: &mut SavedState) {
        let source = self.source_after_restart();
        for (part, member) in &self.members {
            member.save(part, source.as_ref() == Some(part), saved);
        }
    }

    /// Restores each automation, and clears the result. `resumes`: the output resumes its level.
    pub(crate) fn restore(&mut self, saved: &SavedState, resumes: bool, bugs: DeviceBugs) {
        for (part, member) in &mut self.members {
            if bugs.has(DeviceBug::WireForgets) && member.wire().is_some() {
                member.set_overridden(true);
            } else {
                member.restore(part, saved, resumes);
            }
        }
        self.set_result(None);
    }

    /// Returns false if the rules that the result came from no longer exist.
    pub(crate) fn restore_result(&mut self, saved: &SavedRules) -> bool {
        let level = Level::from_millionths(saved.millionths);
        let source = saved.source.as_deref().map(KeyPart::from_automation_id);
        let cause = match &source {
            Some(part) => self.members.get(part).map(|rule| rule.cause(part)),
            None => self.has_rules().then_some(Cause::Start(None)),
        };

        let Some(cause) = cause else { return false };

        self.result = Some(Demand { level, cause });
        self.source = source;
        true
    }
}
