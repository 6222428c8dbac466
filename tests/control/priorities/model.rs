//! The model of the priority table. [`Model::rows`] is the table itself.

use std::time::Duration;

use solder_control::device::{Action, Level, OutputRules};

use super::logic::{Fact, Maybe, No, Yes};
use super::overrides::{Candidate, Overrides};
use super::rules::{Gate, Rules};
use super::setup::{Kind, MINIMUM_TIME, Mode, Rule, Setting};
use super::view::View;

#[derive(Debug)]
pub(super) struct Model {
    pub(super) safety: OutputRules,
    pub(super) overrides: Overrides,
    rules: Rules,
    limit: Vec<Gate>,
    is_tripped: Fact,
    is_resting: Fact,
    is_in_failsafe: Fact,
    /// `longest-on` has expired without `rest`, and nothing has happened since.
    is_latched: bool,
    /// The level without rules or commands.
    base: Fact,
    /// The last time at which a command or a wire may have postponed the failsafe.
    attended_at: Duration,
    /// The level has at some time been independent of the rules. A restart may bring it back.
    has_lagged: bool,
}

impl Model {
    pub(super) fn new(safety: OutputRules) -> Model {
        Model {
            safety,
            overrides: Overrides::new(),
            rules: Rules::default(),
            limit: Vec::new(),
            is_tripped: No,
            is_resting: No,
            is_in_failsafe: No,
            is_latched: false,
            base: No,
            attended_at: Duration::ZERO,
            has_lagged: false,
        }
    }

    /// The name of each priority, whether it has an opinion, and whether that opinion is "on".
    fn rows(&self, view: &View, command: &Candidate) -> [(&'static str, Fact, Fact); 10] {
        let fails_on = self.safety.failsafe.is_some_and(|failsafe| failsafe.level.is_on());
        let rules = match self.rules.mode {
            Mode::Any => "any rule",
            Mode::All => "all rules",
            Mode::Latest => "the latest rule",
        };
        [
            ("the rest", self.is_resting, No),
            ("the interlock", view.is_contested, No),
            ("the limit", self.is_tripped, No),
            ("a lasting off", command.holds.min(command.is_lasting_off().into()), No),
            ("the failsafe", self.is_in_failsafe, fails_on.into()),
            ("a command", command.holds, command.is_on().into()),
            (
                "an outdated store",
                Maybe.min((view.has_outdated_on && !view.has_synced).into()),
                Yes,
            ),
            ("longest-on or min-off", (self.is_latched || self.awaits_min_off(view)).into(), No),
            (rules, self.rules_level().is_some().into(), self.rules.level),
            ("the lack of rules", Yes, self.base),
        ]
    }

    /// Returns whether the output must be on, and a row that says so.
    pub(super) fn level(&self, view: &View) -> (Fact, &'static str) {
        let verdicts = self.overrides.candidates.iter().map(|command| {
            let mut level = No;
            let mut reason = "";
            for (name, has_opinion, opinion) in self.rows(view, command).into_iter().rev() {
                level = has_opinion.select(opinion, level);
                if has_opinion == Yes {
                    reason = name;
                }
            }
            (level, reason)
        });
        verdicts.reduce(|first, second| (first.0.join(second.0), second.1)).expect("a candidate")
    }

    /// Tells whether the output may wait for a person, provided that it reports that.
    pub(super) fn may_block(&self) -> bool {
        let is_commanded = self.overrides.candidates.iter().all(|command| command.holds == Yes);
        self.is_cautious() && !is_commanded
    }

    /// A guarded output does not resume a manual "on" after a restart or a failsafe.
    fn is_guarded(&self) -> bool {
        self.safety.longest_on.is_some() || self.safety.interlock.is_some()
    }

    /// A cautious output ignores a change to "on" whose age is unknown.
    fn is_cautious(&self) -> bool {
        self.is_guarded() && self.safety.rest.is_none() && !self.safety.follows_rules
    }

    pub(super) fn rules_level(&self) -> Option<Fact> {
        (self.rules.len() > 0).then_some(self.rules.level)
    }

    fn awaits_min_off(&self, view: &View) -> bool {
        let has_minimum = |rule: &Rule| rule.kind == Kind::Threshold { has_minimum: true };
        self.rules.len() == 1
            && self.rules.iter().all(has_minimum)
            && view.off_since.is_some_and(|since| view.now < since + MINIMUM_TIME)
    }

    pub(super) fn update(&mut self, view: &View) {
        let mut has_changed = self.rules.update(view);
        if self.is_cautious() && self.rules.level != No {
            has_changed = has_changed.min(Maybe);
        }

        for gate in &mut self.limit {
            gate.update(view);
        }
        self.is_tripped = match view.limit() {
            _ if view.is_limit_in_doubt => Maybe,
            Some(Setting::UnreadableLimit) => Yes,
            _ => !self.limit.iter().map(|gate| gate.satisfies_limit(view)).min().unwrap_or(Yes),
        };
        self.update_failsafe(view);

        let is_overdue = view.is_overdue(&self.safety);
        let has_just_expired = is_overdue == Yes && self.is_resting == No;
        self.is_resting = is_overdue.max(view.is_resting());
        self.is_latched |= has_just_expired && self.safety.rest.is_none();
        self.is_latched &=
            self.rules.is_quiet && !self.overrides.is_command_running() && !view.has_edge;

        // An edited limit cancels nothing until its devices have been read.
        let is_loading = view.has_synced && self.limit.iter().any(Gate::is_unread);
        let trips = if is_loading { self.is_tripped.min(Maybe) } else { self.is_tripped };

        // A command may follow the expiry before the hardware is off.
        let expires = if has_just_expired { Yes } else { is_overdue.min(Maybe) };
        let mut cancels_on = expires.max(view.is_contested);
        if self.is_guarded() {
            cancels_on = cancels_on.max(self.is_in_failsafe.min(Maybe));
        }

        // A safety setting that cancels a manual "on" reports a waiting threshold as blocked.
        let is_manual_on =
            self.overrides.candidates.iter().any(|command| command.is_on() && command.holds != No);
        if self.is_cautious() && is_manual_on && cancels_on != No {
            self.rules.allow_takeover();
        }

        self.base = self.base.min(!trips);
        self.update_commands(view, has_changed, cancels_on.max(trips));
    }

    fn update_commands(&mut self, view: &View, has_changed: Fact, cancels_on: Fact) {
        let rules = self.rules_level();
        if view.has_button_edge {
            self.overrides.add(view.now, None, Action::Level(Level::ON), Some(Maybe));
            self.overrides.add(view.now, None, Action::Level(Level::OFF), Some(Maybe));
        }

        for command in &mut self.overrides.candidates {
            let held = command.holds;
            let is_new_press = command.id.is_none() && command.settled_at == Some(view.now);
            command.update(view.now, rules, if is_new_press { No } else { has_changed });
            if command.is_on() {
                command.end_if(cancels_on);
            }

            match command.action {
                // Without rules, `auto` keeps the level.
                Action::Auto if rules.is_none() && command.settled_at.is_none() => {
                    self.base = Maybe;
                    self.has_lagged = true;
                }
                // Under `latest`, only thresholds and schedules take over from `on for`.
                Action::Timed(Level::ON, _) if self.rules.mode == Mode::Latest => {
                    self.has_lagged = true;
                    if held != No && command.holds != Yes {
                        self.rules.level = Maybe;
                        self.rules.may_lag = true;
                    }
                }
                _ => {}
            }
        }
    }

    fn update_failsafe(&mut self, view: &View) {
        let Some(after) = self.safety.failsafe.and_then(|failsafe| failsafe.after) else { return };
        if view.has_edge || self.overrides.is_command_running() {
            self.attended_at = view.now;
            self.is_in_failsafe = self.is_in_failsafe.min(Maybe);
        }

        let has_lasted = view.now >= view.quorum_changed_at + after;
        self.is_in_failsafe = match (view.has_quorum, has_lasted) {
            (true, true) if view.has_synced => No,
            (true, _) => self.is_in_failsafe.min(Maybe),
            (false, true) if view.now >= self.attended_at + after => Yes,
            (false, true) => self.is_in_failsafe.max(Maybe),
            (false, false) => self.is_in_failsafe,
        };
    }

    /// `hysteresis` is the state of the conditions whose value is between their two bounds.
    pub(super) fn load_limit(&mut self, view: &View, hysteresis: Fact) {
        self.limit.clear();
        if let Some(Setting::Limit(conditions)) = view.limit() {
            self.limit.extend(conditions.iter().map(|gate| Gate::new(*gate, hysteresis)));
        }
    }

    /// Tells whether the view lacks a wire whose withdrawal may leave the level alone.
    fn has_lost_plain_wire(&self, view: &View) -> bool {
        let rules = view.rules();
        let may_be_latest = self.rules.mode == Mode::Latest || view.mode() == Mode::Latest;
        let leaves_level = |rule: &Rule| {
            rule.kind == Kind::Follow && rule.if_unknown.is_none() && rule.gates.is_empty()
        };
        may_be_latest && self.rules.iter().any(|rule| leaves_level(rule) && !rules.contains(&rule))
    }

    pub(super) fn edit_rules(&mut self, view: &View) {
        if self.has_lost_plain_wire(view) {
            self.base = Maybe;
        }

        self.rules.may_lag |= self.rules.len() > 0 || self.base != No;
        self.has_lagged |= self.rules.may_lag;
        self.is_latched = false;
        self.rules.mode = view.mode();
        self.rules.replace(&view.rules());
        for command in &mut self.overrides.candidates {
            command.update(view.now, Some(Maybe), Maybe);
        }
    }

    pub(super) fn restart(&mut self, view: &View) {
        self.has_lagged |= self.has_lost_plain_wire(view);
        self.rules.restart(view);
        self.rules.may_lag = self.has_lagged;
        if self.has_lagged || self.rules.len() == 0 && view.has_had_rules {
            self.base = Maybe;
        }

        self.load_limit(view, No);
        self.is_latched = false;
        self.is_in_failsafe =
            self.safety.failsafe.is_some_and(|failsafe| failsafe.after.is_some()).into();

        let is_guarded = self.is_guarded();
        for command in &mut self.overrides.candidates {
            let resumes = if command.is_on() && is_guarded { No } else { Maybe };
            command.restart(view.now, resumes, view.has_clock_jumped);
        }
    }
}
