//! How the model of one output applies `min-on` and `min-off`.
//!
//! Both times restrain the rules, but not commands, buttons, limits or safety settings. A failed
//! sensor, a pause and a removal do not wait for `min-on`. `min-off` also counts from startup.

use std::time::Duration;

use solder_device_logic::{Action, OutputRules};

use super::Model;
use crate::priorities::commands::Candidate;
use crate::priorities::logic::{Fact, Maybe, No, Yes};
use crate::priorities::settings::{CombineMode, MINIMUM_TIME, Rule, Setting};
use crate::priorities::view::View;

/// A threshold's `min-off` binds all rules of its output, even while the threshold is paused. In
/// the mode `latest`, it binds only the threshold.
pub(super) fn min_off(safety: &OutputRules, view: &View) -> Duration {
    let has_minimum = match view.combine_mode() {
        CombineMode::Latest => view.rules().into_iter().all(Rule::has_minimum),
        _ => view.settings.iter().filter_map(Setting::rule).any(Rule::has_minimum),
    };
    if has_minimum { safety.min_off.max(MINIMUM_TIME) } else { safety.min_off }
}

impl Model {
    /// `cancels_on` is whether a limit or a safety setting switches the output off.
    pub(super) fn update_min_on(&mut self, view: &View, cancels_on: Fact) {
        let min_on = self.safety.min_on;
        let is_too_soon = is_within(min_on, view.on_since, view).and(view.is_on);
        let may_be_overruled = self.commands.has_pending_command()
            || view.has_button_changed
            || self.is_in_failsafe != No;

        self.rules.end_min_on_if(cancels_on.or(!is_too_soon));
        if may_be_overruled {
            self.rules.end_min_on_if(Maybe);
        }
    }

    pub(super) fn awaits_min_on(&self, view: &View, command: &Candidate) -> Fact {
        let is_off_command = command.action != Action::Auto && !command.is_on();
        self.rules.awaits_min_on().and(!is_after_last_switch(command, view).and(is_off_command))
    }

    pub(super) fn awaits_min_off(&self, view: &View, command: &Candidate) -> Fact {
        if self.rules.level == No || self.rules.is_empty() || view.is_on == Yes {
            return No;
        }
        let is_commanded_on = is_after_last_switch(command, view).and(command.is_on());
        let is_too_soon = is_within(self.min_off, view.off_since, view).and(!is_commanded_on);

        // Until the rules have read their inputs, the level of the last command may apply.
        let may_restore_command = self.rules.level == Maybe && self.level_without_rules != No;
        if may_restore_command { is_too_soon.at_most_maybe() } else { is_too_soon }
    }
}

/// Returns whether less than `time` has passed since the output's last switch. That switch was no
/// earlier than `since`, and no later than the last activity of the driver.
fn is_within(time: Duration, since: Option<Duration>, view: &View) -> Fact {
    if view.now >= view.driver_busy_at + time {
        No
    } else if since.is_some_and(|since| view.now < since + time) {
        Yes
    } else {
        Maybe
    }
}

/// Such a command switches the output immediately, even to a level that the rules want too.
fn is_after_last_switch(command: &Candidate, view: &View) -> Fact {
    match command.settled_at {
        Some(settled_at) if settled_at < view.driver_busy_at && view.is_on != Maybe => No,
        Some(_) if command.id.is_some() && command.sent_at > view.driver_busy_at => Yes,
        _ => Maybe,
    }
}
