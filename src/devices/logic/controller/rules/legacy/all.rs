//! The mode `all`: the result is the lowest level that a rule wants. A paused or invalid rule
//! counts as "off".

use std::time::Duration;

use crate::controller::common::{Cause, Demand};
use crate::controller::rules::RuleSet;

impl RuleSet {
    pub(super) fn merge_all(&mut self, now: Duration) {
        if self.legacy.has_inactive {
            self.set_result(Some(Demand::off(Cause::AutomationEnded)));
            return;
        }

        // A rule without a level sorts first, and counts as "off".
        let lowest = self.iter().map(|(_, rule)| rule.level()).min().flatten();
        self.follow_level(now, lowest);
    }
}
