//! How the model of one output tracks three safety settings, which outrank commands and rules:
//!
//! - A *limit* keeps the output off. It *trips* when its conditions are not known to be true.
//! - A *failsafe* forces a level while the board has no quorum.
//! - `longest-on` is a maximum on time. Afterwards the output must *rest*, if it has a rest time.
//!
//! The `View` is what the board has received. A [`Fact`] is `Yes`, `No`, or `Maybe` if it depends
//! on a race. `at_most_maybe` turns `Yes` into `Maybe`, and `at_least_maybe` turns `No` into
//! `Maybe`.

use std::time::Duration;

use super::Model;
use crate::priorities::conditions::ConditionState;
use crate::priorities::logic::{Fact, Maybe, No, Yes};
use crate::priorities::settings::Setting;
use crate::priorities::view::View;

impl Model {
    /// Loads the view's limit. A comparison such as `below 1 until 2` has the result
    /// `result_between_bounds` until its value has reached one of the two bounds.
    pub(crate) fn load_limit(&mut self, view: &View, result_between_bounds: Fact) {
        self.limit.clear();
        if let Some(Setting::Limit(conditions)) = view.limit() {
            for &condition in conditions {
                self.limit.push(ConditionState::new(condition, result_between_bounds, view));
            }
        }
    }

    /// Returns whether the limit cancels a manual "on".
    pub(super) fn update_limit(&mut self, view: &View) -> Fact {
        for condition in &mut self.limit {
            condition.update(view);
        }
        self.is_limit_tripped = match view.limit() {
            _ if view.is_limit_in_doubt => Maybe,
            Some(Setting::InvalidLimit) => Yes,
            _ => !Fact::all(self.limit.iter().map(|condition| condition.satisfies_limit(view))),
        };

        // An edited limit cancels nothing until its devices have been read.
        let is_loading = view.has_snapshot && self.limit.iter().any(ConditionState::is_unread);
        if is_loading { self.is_limit_tripped.at_most_maybe() } else { self.is_limit_tripped }
    }

    /// The failsafe begins once the board has had no quorum for its delay. It ends once the board
    /// has had a quorum for the same time.
    pub(super) fn update_failsafe(&mut self, view: &View) {
        let Some(delay) = self.failsafe_delay() else { return };
        // A local command or a wired input can lift the failsafe, and restart its delay. The model
        // does not track which of them do, so it assumes that any of them may.
        if view.has_wire_input_changed || self.commands.has_pending_command() {
            self.failsafe_postponed_at = view.now;
            self.is_in_failsafe = self.is_in_failsafe.at_most_maybe();
        }

        let has_delay_passed = view.now >= view.quorum_changed_at + delay;
        if view.has_quorum {
            let has_ended = has_delay_passed && view.has_snapshot;
            self.is_in_failsafe = if has_ended { No } else { self.is_in_failsafe.at_most_maybe() };
        } else if has_delay_passed {
            let has_begun = view.now >= self.failsafe_postponed_at + delay;
            self.is_in_failsafe =
                if has_begun { Yes } else { self.is_in_failsafe.at_least_maybe() };
        }
    }

    pub(super) fn failsafe_delay(&self) -> Option<Duration> {
        self.safety.failsafe?.after
    }

    /// Returns whether the expiry of `longest-on` cancels a manual "on".
    pub(super) fn update_longest_on(&mut self, view: &View) -> Fact {
        // The output counts as resting from the expiry until its driver has finished an "off", even
        // without a rest time. So only the first update after the expiry finds it not resting.
        let has_expired = view.has_exceeded_longest_on(&self.safety);
        let has_just_expired = has_expired == Yes && self.is_resting == No;
        self.is_resting = has_expired.or(view.is_resting());

        // Without a rest time, the output stays off until something asks for a level again.
        let may_have_new_request = self.rules.has_acted
            || self.commands.has_pending_command()
            || view.has_wire_input_changed;
        if may_have_new_request {
            self.is_off_since_longest_on = false;
        } else if has_just_expired && self.safety.rest.is_none() {
            self.is_off_since_longest_on = true;
        }

        // A new command may arrive after the expiry, but before the hardware is off.
        if has_just_expired { Yes } else { has_expired.at_most_maybe() }
    }
}
