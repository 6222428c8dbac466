//! How the model of one output tracks its *partner*, the other output of its interlock.
//!
//! A command that switches either output on overrides the rules of the other. So a command for the
//! partner keeps the boiler off, and a command for the boiler keeps it on against the partner's
//! rule. The model does not predict a contest between the rules of both.
//!
//! A [`Fact`] is `Yes`, `No`, or `Maybe` if it depends on a race.

use std::time::Duration;

use solder_device_logic::{Action, Level, Outcome};

use super::Model;
use crate::priorities::commands::Candidate;
use crate::priorities::logic::{Fact, Maybe, No, Yes};
use crate::priorities::settings::Source;
use crate::priorities::view::{Reading, View};
use crate::sim::clients::CommandId;

/// The partner's rule wants "on" while this input is on.
pub(crate) const PARTNER_TRIGGER: &str = "float";
/// The partner's limit trips while this input is on.
pub(crate) const PARTNER_END_SWITCH: &str = "motion";

#[derive(Debug, Default)]
pub(crate) struct Partner {
    /// It has a rule and a limit.
    pub(crate) is_automated: bool,
    pub(crate) is_surely_off: bool,
    /// A driver is failing, so the interlock may keep either output off.
    pub(crate) has_failure: bool,
    trigger: Reading,
    trigger_changed_at: Duration,
    last_command: Option<PartnerCommand>,
    /// Whether a command for the partner overrides the boiler's rules.
    overrides: Fact,
    /// That override may have been interrupted by `off for`, and continue afterwards.
    may_be_paused: bool,
    /// Either output may have stopped at its limit during that override.
    may_have_met_limit: bool,
}

#[derive(Debug)]
struct PartnerCommand {
    id: CommandId,
    action: Action,
    sent_at: Duration,
    done_at: Option<Duration>,
    is_pending: bool,
    /// Something may have ended its override.
    may_have_ended: bool,
    may_be_cancelled: bool,
}

impl Partner {
    pub(crate) fn command_sent(&mut self, now: Duration, id: CommandId, action: Action) {
        self.overrides =
            if action.level().is_on() { Maybe } else { self.overrides.at_most_maybe() };
        self.may_be_paused |= matches!(action, Action::Timed(Level::OFF, _));
        self.last_command = Some(PartnerCommand {
            id,
            action,
            sent_at: now,
            done_at: None,
            is_pending: true,
            may_have_ended: false,
            may_be_cancelled: false,
        });
    }

    pub(crate) fn command_finished(&mut self, now: Duration, id: CommandId, outcome: &Outcome) {
        let Some(command) = self.last_command.as_mut().filter(|it| it.id == id) else { return };
        command.is_pending = matches!(outcome, Outcome::Unknown(_));
        if *outcome != Outcome::Done {
            return;
        }

        command.done_at = Some(now);
        match command.action {
            Action::Auto => self.end_override(),
            Action::Timed(Level::OFF, _) => {}
            action if action.level().is_on() || self.may_have_met_limit => {
                self.may_be_paused = false;
            }
            _ => self.end_override(),
        }
    }

    pub(crate) fn may_want_on(&self, view: &View) -> bool {
        self.is_automated && input(view, PARTNER_TRIGGER) != Reading::Level(false)
    }

    /// The boiler's rules may have changed, which ends a plain or a cancelled command.
    pub(super) fn boiler_rules_may_have_changed(&mut self) {
        if let Some(command) = &mut self.last_command {
            command.may_have_ended |=
                command.may_be_cancelled || matches!(command.action, Action::Level(_));
        }
    }

    /// No command outlasts the process.
    pub(super) fn restart(&mut self) {
        *self = Partner { is_automated: self.is_automated, ..Partner::default() };
    }

    fn end_override(&mut self) {
        self.overrides = No;
        self.may_be_paused = false;
        self.may_have_met_limit = false;
    }

    fn is_older_than(&self, command: &Candidate) -> bool {
        let is_older = |last: &PartnerCommand| last.sent_at < command.sent_at;
        command.id.is_some() && self.last_command.as_ref().is_none_or(is_older)
    }

    /// Returns whether this command for the boiler beats whatever the partner wants.
    pub(super) fn yields_to(&self, command: &Candidate) -> bool {
        let has_rule_changed = self.is_automated && self.trigger_changed_at >= command.sent_at;
        let has_ended = has_rule_changed && matches!(command.action, Action::Level(_));
        command.is_on() && self.is_older_than(command) && !has_ended && !self.has_failure
    }

    /// Applies the partner's own rule and limit to its command.
    fn follow_inputs(&mut self, view: &View) {
        if !self.is_automated {
            return;
        }

        let trigger = input(view, PARTNER_TRIGGER);
        let has_changed = std::mem::replace(&mut self.trigger, trigger) != trigger;
        if has_changed {
            self.trigger_changed_at = view.now;
        }

        self.may_have_met_limit = true;
        if let Some(command) = &mut self.last_command {
            // A limit that arrives with the first snapshot cancels an earlier command.
            command.may_be_cancelled |=
                !view.has_snapshot || input(view, PARTNER_END_SWITCH) != Reading::Level(false);
            let is_kept = matches!(command.action, Action::Keep(_)) && !command.may_be_cancelled;
            command.may_have_ended |= has_changed && !is_kept;
        }
    }
}

fn input(view: &View, name: &'static str) -> Reading {
    view.reading(Source { board: view.board_id, name })
}

impl Model {
    pub(super) fn update_partner(&mut self, view: &View) {
        self.partner.follow_inputs(view);
        if self.rules.has_acted || self.rules.level == Maybe || view.has_wire_input_changed {
            self.partner.boiler_rules_may_have_changed();
        }

        let Model { partner, commands, .. } = self;
        let takes_interlock = |it: &Candidate| it.is_on() || it.action == Action::Auto;
        let may_be_commanded = view.has_button_changed
            || commands.candidates.iter().any(|it| it.is_pending() && takes_interlock(it));
        let is_commanded = commands
            .candidates
            .iter()
            .all(|it| takes_interlock(it) && !it.is_pending() && partner.is_older_than(it));

        let Some(command) = &mut partner.last_command else { return };
        command.may_have_ended |= may_be_commanded || partner.has_failure;
        partner.may_have_met_limit |= partner.overrides != No && self.is_limit_tripped != No;

        // The timer has started at some point between `sent_at` and `done_at`.
        let mut is_over = false;
        if let Action::Timed(Level::ON, time) = command.action {
            command.may_have_ended |= view.now >= command.sent_at + time;
            is_over = command.done_at.is_some_and(|done_at| view.now >= done_at + time);
        }

        // A partner that has stopped holds nothing off once the boiler's rules want "off".
        let has_stopped = partner.is_surely_off && !command.is_pending && !partner.may_be_paused;
        let is_kept_on = command.action.level().is_on() && !command.may_be_cancelled;
        let is_idle = has_stopped && !is_kept_on && self.rules.level == No;

        let is_sure =
            command.action.level().is_on() && command.done_at.is_some() && !command.may_have_ended;
        if is_commanded || is_over || is_idle {
            command.may_have_ended = true;
            partner.end_override();
        } else if is_sure {
            partner.overrides = Yes;
        } else {
            partner.overrides = partner.overrides.at_most_maybe();
        }
    }

    /// Returns whether the interlock keeps the boiler off, unless a newer command prevents that.
    pub(super) fn is_interlocked(&self, view: &View) -> Fact {
        view.is_interlocked.or(self.partner.overrides)
    }

    /// Like `is_interlocked`, if this is the boiler's last command.
    pub(super) fn is_interlocked_after(&self, view: &View, command: &Candidate) -> Fact {
        let is_in_effect = command.is_active == Yes && !command.is_pending();
        self.is_interlocked(view).and(!(is_in_effect && self.partner.yields_to(command)))
    }

    /// Returns the name of the count for a level that a command across the interlock has decided.
    pub(super) fn interlock_coverage(&self, view: &View, is_on: Fact) -> Option<&'static str> {
        if is_on == Yes && self.partner.may_want_on(view) {
            return Some("command beats the partner's rule");
        }
        if self.partner.overrides != Yes || self.rules_level() != Some(Yes) {
            return None;
        }

        Some(if self.partner.is_surely_off {
            "rule waits for a stopped partner"
        } else {
            "rule waits for the partner's command"
        })
    }
}
