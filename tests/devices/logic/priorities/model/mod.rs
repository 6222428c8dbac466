//! The state of the model that predicts the level of one output in the `priorities` tests.
//!
//! This file says how commands and *rules* affect each other, and what an edit or a restart does to
//! them. A rule switches the output by an input (a *wire*), a sensor (a *threshold*) or a schedule.
//! In the combine mode `latest`, the rule that has changed last decides. [`safety`] tracks the
//! safety settings, and [`minimum_times`] tracks `min-on` and `min-off`. [`interlock`] tracks the
//! commands for another output, and [`returning`] the level after `off for`. [`table`] derives the
//! level from all of this state.
//!
//! Commands are a plain `on` or `off`, which lasts until the rules change, a timed `on for`, and
//! `auto`, which returns control to the rules. A *failsafe* forces a level while the board has no
//! quorum.
//!
//! The `View` is what the board has received. A [`Fact`] is `Yes`, `No`, or `Maybe` if it depends
//! on a race. `Maybe` never fails a test, so the model uses it wherever it is not exact.
//! `at_most_maybe` turns `Yes` into `Maybe`.

mod interlock;
mod minimum_times;
mod returning;
mod safety;
mod table;

use std::time::Duration;

use solder_device_logic::{Action, Level, OutputRules};

use self::interlock::Partner;
pub(crate) use self::interlock::{PARTNER_END_SWITCH, PARTNER_TRIGGER};
use self::minimum_times::min_off;
pub(crate) use self::table::{Prediction, Row};
use super::commands::Commands;
use super::conditions::ConditionState;
use super::logic::{Fact, Maybe, No, Yes};
use super::rules::Rules;
use super::settings::{CombineMode, Rule, RuleKind};
use super::view::View;

/// A change of the rules or of their combine mode.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Edit {
    /// Rules were only removed or paused. That never switches the output on.
    Withdrawal,
    /// The board receives several edits together, which may add up to a withdrawal.
    PartOfBatch,
    Other,
}

#[derive(Debug)]
pub(crate) struct Model {
    /// The output's settings from the config file, such as its maximum on time (`longest-on`).
    pub(crate) safety: OutputRules,
    /// The commands that may be the last one. Commands can be delayed or lost.
    pub(crate) commands: Commands,
    pub(crate) partner: Partner,
    rules: Rules,
    /// The conditions that must be known to be true for the output to be on.
    limit: Vec<ConditionState>,
    is_limit_tripped: Fact,
    is_resting: Fact,
    is_in_failsafe: Fact,
    /// `longest-on` has expired on an output without a rest time, and nothing has happened since.
    is_off_since_longest_on: bool,
    /// The level if there are no rules and no command applies.
    level_without_rules: Fact,
    /// The last time at which a command or a wire may have postponed the failsafe.
    failsafe_postponed_at: Duration,
    /// A *leftover* level is one that no rule wants, but that an edit or a command has left behind.
    /// If there may ever have been one, a restart may restore it.
    has_had_leftover_level: bool,
    /// A withdrawal may have kept the output off, so a restart may restore that "off".
    has_had_withdrawal: bool,
    /// The start may have restored a plain "off", even one whose end the board has lost. It lasts
    /// until the rules want "off" too, and not merely because of the start.
    pub(crate) may_have_restored_off: bool,
    /// The longest `min-off` of the output and its thresholds.
    min_off: Duration,
}

impl Model {
    pub(crate) fn new(safety: OutputRules) -> Model {
        Model {
            safety,
            commands: Commands::new(),
            partner: Partner::default(),
            rules: Rules::default(),
            limit: Vec::new(),
            is_limit_tripped: No,
            is_resting: No,
            is_in_failsafe: No,
            is_off_since_longest_on: false,
            level_without_rules: No,
            failsafe_postponed_at: Duration::ZERO,
            has_had_leftover_level: false,
            has_had_withdrawal: false,
            may_have_restored_off: false,
            min_off: Duration::ZERO,
        }
    }

    /// Returns whether the output may stay off against its rules, if it reports that it is blocked.
    /// That happens when it has ignored an old "on" of its rules. A command that is certainly
    /// active does not depend on the rules, so it leaves no such excuse.
    pub(crate) fn may_stay_blocked(&self) -> bool {
        let is_commanded = self.commands.candidates.iter().all(|command| command.is_active == Yes);
        self.ignores_on_of_unknown_age() && !is_commanded
    }

    /// Such an output does not resume a manual "on" after a restart or a failsafe. An *interlock*
    /// is a group of outputs of which only one may be on.
    fn has_time_limit_or_interlock(&self) -> bool {
        self.safety.longest_on.is_some() || self.safety.interlock.is_some()
    }

    /// Returns whether the output ignores a rule's change to "on" if the age of the change is
    /// unknown, as it is after a restart or an outage.
    fn ignores_on_of_unknown_age(&self) -> bool {
        self.has_time_limit_or_interlock()
            && self.safety.rest.is_none()
            && !self.safety.follows_rules
    }

    /// Returns whether the rules want the output on, or `None` if there are no rules.
    pub(crate) fn rules_level(&self) -> Option<Fact> {
        if self.rules.is_empty() { None } else { Some(self.rules.level) }
    }

    /// Brings the model up to date with the view.
    pub(crate) fn update(&mut self, view: &View) {
        let have_rules_changed = self.update_rules(view);
        if view.has_snapshot && self.rules.are_certainly_off() {
            self.may_have_restored_off = false;
        }

        let limit_cancels_on = self.update_limit(view);
        self.update_failsafe(view);
        let expiry_cancels_on = self.update_longest_on(view);
        self.update_partner(view);
        let is_interlocked = self.is_interlocked(view);
        let own_safety_cancels_on = expiry_cancels_on.or(self.failsafe_cancels_on());
        let other_safety_cancels_on = own_safety_cancels_on.or(is_interlocked);

        // In the mode `latest`, a threshold that wants "on" waits for an hour after another rule
        // has acted. If a safety setting cancels a manual "on", the controller reports that
        // threshold as blocked. So the model must allow that the rules already want "on". The same
        // holds if `longest-on` expires while a slow driver is switching the output off.
        let may_cancel_manual_on = self.commands.may_be_on() && other_safety_cancels_on != No;
        if (may_cancel_manual_on || expiry_cancels_on != No) && self.ignores_on_of_unknown_age() {
            self.rules.allow_takeover();
        }

        self.level_without_rules = self.level_without_rules.and(!limit_cancels_on);
        let cancels_on = limit_cancels_on.or(other_safety_cancels_on);
        self.update_commands(view, have_rules_changed, limit_cancels_on.or(own_safety_cancels_on));
        self.update_returns(have_rules_changed, cancels_on);
        self.update_min_on(view, cancels_on);
    }

    /// Returns whether the rules have changed in a way that ends a plain `on` or `off` command.
    fn update_rules(&mut self, view: &View) -> Fact {
        let have_changed = self.rules.update(view);
        let may_ignore_change = self.ignores_on_of_unknown_age() && self.rules.level != No;
        if may_ignore_change { have_changed.at_most_maybe() } else { have_changed }
    }

    fn failsafe_cancels_on(&self) -> Fact {
        if self.has_time_limit_or_interlock() { self.is_in_failsafe.at_most_maybe() } else { No }
    }

    /// `cancels_on` is whether a limit or a safety setting other than the interlock ends a command
    /// for "on".
    fn update_commands(&mut self, view: &View, have_rules_changed: Fact, cancels_on: Fact) {
        if view.has_button_changed {
            self.commands.add_button_press(view.now);
        }

        let rules_level = self.rules_level();
        let is_interlocked = self.is_interlocked(view);
        for command in &mut self.commands.candidates {
            let was_active = command.is_active;
            // A rule that changes in the same update does not end the command of a button press.
            let is_new_press = command.is_button_press_at(view.now);
            command.update(view.now, rules_level, have_rules_changed.and(!is_new_press));
            if command.is_on() {
                command.end_if(cancels_on.or(is_interlocked.and(!self.partner.yields_to(command))));
            }

            match command.action {
                // Without rules, `auto` keeps whichever level the output has.
                Action::Auto if rules_level.is_none() && command.is_pending() => {
                    self.level_without_rules = Maybe;
                    self.has_had_leftover_level = true;
                }
                // In the mode `latest`, a rule that has the output on continues after `on for`.
                // Otherwise, any threshold or schedule may take over.
                Action::Timed(Level::ON, _)
                    if self.rules.mode == CombineMode::Latest && self.rules.iter().count() != 1 =>
                {
                    self.has_had_leftover_level = true;
                    let may_have_just_ended = was_active != No && command.is_active != Yes;
                    if may_have_just_ended && self.rules.level != Yes {
                        self.rules.level = Maybe;
                        self.rules.may_have_leftover_level = true;
                    }
                }
                _ => {}
            }
        }
    }

    /// Loads the view's rules and combine mode after an edit.
    pub(crate) fn edit_rules(&mut self, view: &View, edit: Edit) {
        if self.has_lost_plain_wire(view) {
            self.level_without_rules = Maybe;
        }

        // In the mode `latest`, the output may keep a level from before the edit.
        self.rules.may_have_leftover_level |=
            !self.rules.is_empty() || self.level_without_rules != No;
        self.has_had_leftover_level |= self.rules.may_have_leftover_level;
        self.is_off_since_longest_on = false;
        self.partner.boiler_rules_may_have_changed();
        self.rules.end_min_on_if(Maybe);
        self.min_off = min_off(&self.safety, view);

        let old_level = self.rules.level;
        if edit == Edit::Withdrawal {
            self.rules.withdraw(view);
        } else {
            self.rules.replace(view);
        }
        self.apply_edit_to_commands(view, edit, old_level);
    }

    fn apply_edit_to_commands(&mut self, view: &View, edit: Edit, old_level: Fact) {
        // An edit that changes the level may or may not end a command that contradicts the rules.
        let new_level = self.rules_level().unwrap_or(Maybe);
        let have_rules_changed = old_level.differs_from(new_level).at_most_maybe();

        let stays_off = match edit {
            // In the mode `any`, fewer rules cannot want more.
            _ if self.rules.mode == CombineMode::Any => No,
            Edit::Withdrawal => !old_level,
            Edit::PartOfBatch => Maybe,
            Edit::Other => No,
        };
        self.has_had_withdrawal |= stays_off.and(new_level) != No;

        for command in &mut self.commands.candidates {
            command.update(view.now, Some(new_level), have_rules_changed);
            command.withdraw_rule(stays_off);
        }
    }

    pub(crate) fn restart(&mut self, view: &View) {
        self.has_had_leftover_level |= self.has_lost_plain_wire(view);
        self.rules.restart(view);
        self.min_off = min_off(&self.safety, view);
        self.rules.may_have_leftover_level = self.has_had_leftover_level;
        if self.has_had_leftover_level || (self.rules.is_empty() && view.has_had_rules) {
            self.level_without_rules = Maybe;
        }

        // After a start, a limit whose sensor is between its two bounds is not satisfied.
        let result_between_bounds = No;
        self.load_limit(view, result_between_bounds);
        self.is_off_since_longest_on = false;
        // A process starts without a quorum, and so in its failsafe.
        self.is_in_failsafe = self.failsafe_delay().is_some().into();

        self.partner.restart();
        self.restart_returns(view);
        let resumes_on = !self.has_time_limit_or_interlock();
        for command in &mut self.commands.candidates {
            let may_resume = resumes_on || !command.is_on();
            command.restart(view, may_resume);
            command.is_off_after_withdrawal = if self.has_had_withdrawal { Maybe } else { No };
        }
    }

    /// Returns whether the view no longer has one of the model's `follow` wires without options. In
    /// the mode `latest`, removing such a wire leaves the level as it is.
    fn has_lost_plain_wire(&self, view: &View) -> bool {
        if self.rules.mode != CombineMode::Latest && view.combine_mode() != CombineMode::Latest {
            return false;
        }

        let new_rules = view.rules();
        self.rules.iter().any(|rule| is_plain_wire(rule) && !new_rules.contains(&rule))
    }
}

fn is_plain_wire(rule: &Rule) -> bool {
    rule.kind == RuleKind::Follow && rule.if_unknown.is_none() && rule.conditions.is_empty()
}
