//! The model of the priority table, which predicts the level of one output. [`Model::table`] is the
//! table itself. The rest of this file keeps the table's inputs up to date.
//!
//! Most values are a [`Fact`]: `Yes`, `No`, or `Maybe` if the outcome depends on a race. The terms
//! are those of the manual:
//!
//! - A *limit* keeps the output off. It *trips* when its conditions are not known to be true.
//! - A *rule* is a wire, a threshold or a schedule. An *override* is a command that contradicts it.
//! - After `longest-on` expires, the output must *rest*, if it has a rest time.
//!
//! This is part of the `priorities` tests. They run the real device controllers of two boards in a
//! fault simulator (`World`), and compare one output per board, the *boiler*, with an independent
//! model. The model's only input is the `View`: the settings, readings and driver results that the
//! board has received. A *wire* links the output to an input, and an *edge* is a change of that
//! input. A *failsafe* forces a level while the board has no quorum. An *interlock* allows only one
//! output of a group to be on. The *combine mode* says whether `any` rule, `all` rules or the
//! `latest` rule to change decides. A `Candidate` is a command that may be the last one.
//!
//! Facts are ordered `No < Maybe < Yes`. `and` is the minimum, and `or` the maximum.
//! `at_most_maybe` turns `Yes` into `Maybe`, and `at_least_maybe` turns `No` into `Maybe`.
//! `a.either(b)` is `Maybe` unless both are equal. `Maybe` never fails a test, so the model falls
//! back to it wherever it does not reproduce the controller's exact timing.
//!
//! The model reads these fields of the view, which other files maintain:
//!
//! - `has_synced`: the process has received a snapshot of its keys from the cluster. Before that,
//!   it has only its own replica, which may be out of date.
//! - `has_edge` and `has_button_edge`: since the last update, an input of a wire has changed. A
//!   *button* wire is one that gives a command at each press.
//! - `is_limit_in_doubt`: a restart may have lost the last edit of the limit.
//! - `off_since`: when the output went from on to off, or `None` once it is driven on again.
//!
//! A candidate is *pending* while the controller may still execute it later (`settled_at` is
//! `None`). It `is_active` while it still determines the level, assuming that it was the last one.

use std::time::Duration;

use solder_control::device::{Action, Level, OutputRules};

use super::conditions::ConditionState;
use super::logic::{Fact, Maybe, No, Yes};
use super::overrides::{Candidate, Overrides};
use super::rules::Rules;
use super::settings::{CombineMode, MINIMUM_TIME, Rule, RuleKind, Setting};
use super::view::View;

/// The rows of the priority table, from the highest priority to the lowest.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Row {
    Rest,
    Interlock,
    Limit,
    /// The command `off for` or `off keep`.
    LastingOff,
    Failsafe,
    Command,
    /// The board has restored an "on" from a replica that is out of date.
    StaleReplica,
    LongestOnOrMinOff,
    /// The rules, in each of the three combine modes.
    AnyRule,
    AllRules,
    LatestRule,
    NoRules,
}

impl Row {
    /// Returns the name under which the simulator counts the samples that this row has decided.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Row::Rest => "row: rest",
            Row::Interlock => "row: interlock",
            Row::Limit => "row: limit",
            Row::LastingOff => "row: lasting off",
            Row::Failsafe => "row: failsafe",
            Row::Command => "row: command",
            Row::StaleReplica => "row: stale replica",
            Row::LongestOnOrMinOff => "row: longest-on or min-off",
            Row::AnyRule => "row: any rule",
            Row::AllRules => "row: all rules",
            Row::LatestRule => "row: latest rule",
            Row::NoRules => "row: no rules",
        }
    }
}

/// The current state of a row. The highest row that applies decides the level.
struct Entry {
    row: Row,
    applies: Fact,
    is_on: Fact,
}

#[derive(Clone, Copy)]
pub(crate) struct Verdict {
    /// Whether the output must be on. `Maybe` allows both levels.
    pub(crate) is_on: Fact,
    /// The highest row that certainly applies.
    pub(crate) row: Row,
}

#[derive(Debug)]
pub(crate) struct Model {
    pub(crate) safety: OutputRules,
    pub(crate) overrides: Overrides,
    rules: Rules,
    limit: Vec<ConditionState>,
    is_limit_tripped: Fact,
    is_resting: Fact,
    is_in_failsafe: Fact,
    /// `longest-on` has expired on an output without a rest time, and nothing has happened since.
    is_latched_off: bool,
    /// The level if there are no rules and no command applies.
    default_level: Fact,
    /// The last time at which a command or a wire may have postponed the failsafe.
    failsafe_postponed_at: Duration,
    /// At some time, the level may have been one that no rule wanted. A restart may restore it.
    has_diverged_from_rules: bool,
}

impl Model {
    pub(crate) fn new(safety: OutputRules) -> Model {
        Model {
            safety,
            overrides: Overrides::new(),
            rules: Rules::default(),
            limit: Vec::new(),
            is_limit_tripped: No,
            is_resting: No,
            is_in_failsafe: No,
            is_latched_off: false,
            default_level: No,
            failsafe_postponed_at: Duration::ZERO,
            has_diverged_from_rules: false,
        }
    }

    /// Returns the priority table, assuming that `command` was the last command.
    fn table(&self, view: &View, command: &Candidate) -> [Entry; 10] {
        let is_failsafe_on = self.safety.failsafe.is_some_and(|failsafe| failsafe.level.is_on());
        // `Maybe` until the first sync if the replica had an outdated "on", and otherwise `No`.
        let may_be_stale = Maybe.and(view.has_stale_on && !view.has_synced);
        let must_wait = self.is_latched_off || self.awaits_min_off(view);
        let rules_row = match self.rules.mode {
            CombineMode::Any => Row::AnyRule,
            CombineMode::All => Row::AllRules,
            CombineMode::Latest => Row::LatestRule,
        };

        let entry = |row, applies, is_on| Entry { row, applies, is_on };
        [
            entry(Row::Rest, self.is_resting, No),
            entry(Row::Interlock, view.is_interlocked, No),
            entry(Row::Limit, self.is_limit_tripped, No),
            entry(Row::LastingOff, command.is_active.and(command.is_lasting_off()), No),
            entry(Row::Failsafe, self.is_in_failsafe, is_failsafe_on.into()),
            entry(Row::Command, command.is_active, command.is_on().into()),
            entry(Row::StaleReplica, may_be_stale, Yes),
            entry(Row::LongestOnOrMinOff, must_wait.into(), No),
            entry(rules_row, self.rules_level().is_some().into(), self.rules.level),
            entry(Row::NoRules, Yes, self.default_level),
        ]
    }

    /// The model requires a level only if each command that may be the last one leads to it.
    pub(crate) fn verdict(&self, view: &View) -> Verdict {
        let candidates = self.overrides.candidates.iter();
        let verdicts = candidates.map(|command| self.verdict_for(view, command));
        verdicts
            .reduce(|older, newer| Verdict {
                is_on: older.is_on.either(newer.is_on),
                row: newer.row,
            })
            .expect("there is always a candidate")
    }

    fn verdict_for(&self, view: &View, command: &Candidate) -> Verdict {
        let mut verdict = Verdict { is_on: No, row: Row::NoRules };
        // Go from the lowest priority to the highest, so that each row can overrule those below it.
        // `select` is a three-valued `if`: a row that only `Maybe` applies keeps the level if it
        // agrees with the rows below, and makes it `Maybe` otherwise.
        for entry in self.table(view, command).into_iter().rev() {
            verdict.is_on = entry.applies.select(entry.is_on, verdict.is_on);
            if entry.applies == Yes {
                verdict.row = entry.row;
            }
        }
        verdict
    }

    /// Returns whether the output may stay off against its rules, if it reports that it is blocked.
    /// That happens when it has ignored an old "on" of its rules. A command that is certainly
    /// active does not depend on the rules, so it leaves no such excuse.
    pub(crate) fn may_block(&self) -> bool {
        let is_commanded = self.overrides.candidates.iter().all(|command| command.is_active == Yes);
        self.ignores_old_on() && !is_commanded
    }

    /// Such an output does not resume a manual "on" after a restart or a failsafe.
    fn has_time_limit_or_interlock(&self) -> bool {
        self.safety.longest_on.is_some() || self.safety.interlock.is_some()
    }

    /// Returns whether the output ignores a rule's change to "on" if the age of the change is
    /// unknown, as it is after a restart or an outage.
    fn ignores_old_on(&self) -> bool {
        self.has_time_limit_or_interlock()
            && self.safety.rest.is_none()
            && !self.safety.follows_rules
    }

    /// Returns whether the rules want the output on, or `None` if there are no rules.
    pub(crate) fn rules_level(&self) -> Option<Fact> {
        if self.rules.is_empty() { None } else { Some(self.rules.level) }
    }

    /// Returns whether a threshold's minimum off time still keeps the output off.
    fn awaits_min_off(&self, view: &View) -> bool {
        self.rules.is_one_threshold_with_minimum()
            && view.off_since.is_some_and(|since| view.now < since + MINIMUM_TIME)
    }

    /// Brings all rows up to date with the view.
    pub(crate) fn update(&mut self, view: &View) {
        let mut have_rules_changed = self.rules.update(view);
        // This output may ignore a change to "on", so the change need not end a command.
        if self.ignores_old_on() && self.rules.level != No {
            have_rules_changed = have_rules_changed.at_most_maybe();
        }

        let limit_cancels_on = self.update_limit(view);
        self.update_failsafe(view);
        let expiry_cancels_on = self.update_longest_on(view);

        let mut safety_cancels_on = expiry_cancels_on.or(view.is_interlocked);
        if self.has_time_limit_or_interlock() {
            safety_cancels_on = safety_cancels_on.or(self.is_in_failsafe.at_most_maybe());
        }

        // In the mode `latest`, a threshold that wants "on" waits for an hour after another rule
        // has acted. If a safety setting cancels a manual "on", the controller reports that
        // threshold as blocked. So the model must allow that the rules already want "on".
        if self.ignores_old_on() && self.overrides.may_be_on() && safety_cancels_on != No {
            self.rules.allow_takeover();
        }

        self.default_level = self.default_level.and(!limit_cancels_on);
        self.update_commands(view, have_rules_changed, safety_cancels_on.or(limit_cancels_on));
    }

    /// Returns whether the limit cancels a manual "on".
    fn update_limit(&mut self, view: &View) -> Fact {
        for condition in &mut self.limit {
            condition.update(view);
        }
        self.is_limit_tripped = match view.limit() {
            _ if view.is_limit_in_doubt => Maybe,
            Some(Setting::InvalidLimit) => Yes,
            _ => !Fact::all(self.limit.iter().map(|condition| condition.satisfies_limit(view))),
        };

        // An edited limit cancels nothing until its devices have been read.
        let is_loading = view.has_synced && self.limit.iter().any(ConditionState::is_unread);
        if is_loading { self.is_limit_tripped.at_most_maybe() } else { self.is_limit_tripped }
    }

    /// The failsafe begins once the board has had no quorum for its delay. It ends once the board
    /// has had a quorum for the same time.
    fn update_failsafe(&mut self, view: &View) {
        let Some(delay) = self.failsafe_delay() else { return };
        // A local command or a wire can lift the failsafe, and restart its delay. The model does
        // not track which of them do, so it assumes that any of them may.
        if view.has_edge || self.overrides.has_pending_command() {
            self.failsafe_postponed_at = view.now;
            self.is_in_failsafe = self.is_in_failsafe.at_most_maybe();
        }

        let has_delay_passed = view.now >= view.quorum_changed_at + delay;
        if view.has_quorum {
            let has_ended = has_delay_passed && view.has_synced;
            self.is_in_failsafe = if has_ended { No } else { self.is_in_failsafe.at_most_maybe() };
        } else if has_delay_passed {
            let has_begun = view.now >= self.failsafe_postponed_at + delay;
            self.is_in_failsafe =
                if has_begun { Yes } else { self.is_in_failsafe.at_least_maybe() };
        }
    }

    fn failsafe_delay(&self) -> Option<Duration> {
        self.safety.failsafe?.after
    }

    /// Returns whether the expiry of `longest-on` cancels a manual "on".
    fn update_longest_on(&mut self, view: &View) -> Fact {
        // `has_expired` stays `Yes` until the driver has finished an "off". It also sets
        // `is_resting`, with or without a rest time, so only the first update finds `is_resting ==
        // No`.
        let has_expired = view.has_exceeded_longest_on(&self.safety);
        let has_just_expired = has_expired == Yes && self.is_resting == No;
        self.is_resting = has_expired.or(view.is_resting());

        if self.rules.has_acted || self.overrides.has_pending_command() || view.has_edge {
            self.is_latched_off = false;
        } else if has_just_expired && self.safety.rest.is_none() {
            self.is_latched_off = true;
        }

        // A new command may arrive after the expiry, but before the hardware is off.
        if has_just_expired { Yes } else { has_expired.at_most_maybe() }
    }

    fn update_commands(&mut self, view: &View, have_rules_changed: Fact, cancels_on: Fact) {
        // A button wire gives a command. The model does not track which level it has.
        if view.has_button_edge {
            // So both levels become candidates, without a client's ID (`None`), and with rules that
            // may or may not agree (`Some(Maybe)`).
            self.overrides.add(view.now, None, Action::Level(Level::ON), Some(Maybe));
            self.overrides.add(view.now, None, Action::Level(Level::OFF), Some(Maybe));
        }

        let rules_level = self.rules_level();
        for command in &mut self.overrides.candidates {
            let was_active = command.is_active;
            // A rule that changes in the same update does not end the command of a button wire.
            let is_new_press = command.id.is_none() && command.settled_at == Some(view.now);
            command.update(view.now, rules_level, have_rules_changed.and(!is_new_press));
            if command.is_on() {
                command.end_if(cancels_on);
            }

            match command.action {
                // Without rules, `auto` keeps whichever level the output has.
                Action::Auto if rules_level.is_none() && command.settled_at.is_none() => {
                    self.default_level = Maybe;
                    self.has_diverged_from_rules = true;
                }
                // In the mode `latest`, only thresholds and schedules take over from `on for`.
                Action::Timed(Level::ON, _) if self.rules.mode == CombineMode::Latest => {
                    self.has_diverged_from_rules = true;
                    if was_active != No && command.is_active != Yes {
                        self.rules.level = Maybe;
                        self.rules.may_diverge = true;
                    }
                }
                _ => {}
            }
        }
    }

    /// Loads the view's limit. `hysteresis` is the state of a comparison whose value is between its
    /// two bounds.
    pub(crate) fn load_limit(&mut self, view: &View, hysteresis: Fact) {
        self.limit.clear();
        if let Some(Setting::Limit(conditions)) = view.limit() {
            for &condition in conditions {
                self.limit.push(ConditionState::new(condition, hysteresis));
            }
        }
    }

    /// Loads the view's rules and combine mode after an edit.
    ///
    /// `may_diverge` says that, in the mode `latest`, the output may keep a level from before the
    /// edit. The model then cannot infer the level just because all current rules agree.
    pub(crate) fn edit_rules(&mut self, view: &View) {
        if self.has_lost_plain_wire(view) {
            self.default_level = Maybe;
        }

        self.rules.may_diverge |= !self.rules.is_empty() || self.default_level != No;
        self.has_diverged_from_rules |= self.rules.may_diverge;
        self.is_latched_off = false;
        self.rules.replace(view);

        // An edit may end an override, so both the rules' level and their change count as `Maybe`.
        for command in &mut self.overrides.candidates {
            command.update(view.now, Some(Maybe), Maybe);
        }
    }

    pub(crate) fn restart(&mut self, view: &View) {
        self.has_diverged_from_rules |= self.has_lost_plain_wire(view);
        self.rules.restart(view);
        self.rules.may_diverge = self.has_diverged_from_rules;
        if self.has_diverged_from_rules || (self.rules.is_empty() && view.has_had_rules) {
            self.default_level = Maybe;
        }

        // After a start, a limit whose sensor is between its two bounds is not satisfied (`No`).
        self.load_limit(view, No);
        self.is_latched_off = false;
        // A process starts without a quorum, and so in its failsafe.
        self.is_in_failsafe = self.failsafe_delay().is_some().into();

        let resumes_on = !self.has_time_limit_or_interlock();
        for command in &mut self.overrides.candidates {
            let may_resume = resumes_on || !command.is_on();
            command.restart(view, may_resume);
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
