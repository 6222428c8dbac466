//! The model of the commands to one output, for the prediction of its level in the `priorities`
//! tests.
//!
//! A client cannot tell exactly when the controller starts its command, and after a timeout not
//! even whether it does. So the model keeps every command that may be the last one, as a
//! [`Candidate`]. A command is *pending* while it may still start, and *settled* once it has
//! started or never will.
//!
//! | Command | `Action` | Lasts |
//! |---|---|---|
//! | `on`, `off` | `Level` | Until the output's automation *rules* change |
//! | `on for`, `off for` | `Timed` | For a duration |
//! | `on keep`, `off keep` | `Keep` | Until the next command |
//! | `auto` | `Auto` | Not at all: it returns control to the rules |
//!
//! A [`Fact`] is `Yes`, `No` or `Maybe`. `rules_level` is whether the rules want "on", if there are
//! any.

use std::time::Duration;

use solder_device_logic::{Action, Level, Outcome};

use super::logic::{Fact, Maybe, No, Yes};
use super::view::View;
use crate::sim::clients::CommandId;

#[derive(Debug)]
pub(crate) struct Commands {
    pub(crate) candidates: Vec<Candidate>,
}

#[derive(Debug)]
pub(crate) struct Candidate {
    /// `None` for a button press, and for the state before the first command.
    pub(crate) id: Option<CommandId>,
    pub(crate) action: Action,
    pub(crate) sent_at: Duration,
    /// The command cannot have started after this time. `None` while it may still start.
    pub(crate) settled_at: Option<Duration>,
    /// Whether the command still determines the level, if it is the last one.
    pub(crate) is_active: Fact,
    /// After this command, a rule was removed or paused while the output was off. The output stays
    /// off until the rules change.
    pub(crate) is_off_after_withdrawal: Fact,
    /// Whether the output returns to "on" after `off for`. `None` for other commands, and until the
    /// model has been updated.
    pub(crate) return_level: Option<Fact>,
    /// `return_level` may have been "on" at some time, so a restart may bring it back.
    pub(crate) may_have_returned: bool,
}

impl Commands {
    /// Before the first command, an output behaves as after `auto`.
    pub(crate) fn new() -> Commands {
        let auto = Candidate {
            id: None,
            action: Action::Auto,
            sent_at: Duration::ZERO,
            settled_at: Some(Duration::ZERO),
            is_active: No,
            is_off_after_withdrawal: No,
            return_level: None,
            may_have_returned: false,
        };
        Commands { candidates: vec![auto] }
    }

    /// Adds a client's command, which may be delayed.
    pub(crate) fn add_pending(
        &mut self,
        now: Duration,
        id: CommandId,
        action: Action,
        rules_level: Option<Fact>,
    ) {
        let is_active = becomes_active(action, rules_level);
        self.candidates.push(Candidate {
            id: Some(id),
            action,
            sent_at: now,
            settled_at: None,
            is_active,
            is_off_after_withdrawal: No,
            return_level: None,
            may_have_returned: false,
        });
    }

    /// A button gives a command without delay. The model tracks neither its level nor whether it
    /// contradicts the rules, so both levels become candidates.
    pub(crate) fn add_button_press(&mut self, now: Duration) {
        for level in [Level::ON, Level::OFF] {
            self.candidates.push(Candidate {
                id: None,
                action: Action::Level(level),
                sent_at: now,
                settled_at: Some(now),
                is_active: Maybe,
                is_off_after_withdrawal: No,
                return_level: None,
                may_have_returned: false,
            });
        }
    }

    /// Applies the outcome that a client has received.
    pub(crate) fn finish(&mut self, now: Duration, id: CommandId, outcome: &Outcome) {
        let Some(index) = self.candidates.iter().position(|command| command.id == Some(id)) else {
            return;
        };

        match outcome {
            // The command supersedes all that had settled before it was sent.
            Outcome::Done => {
                let command = &mut self.candidates[index];
                command.settled_at.get_or_insert(now);
                let sent_at = command.sent_at;
                self.candidates.retain(|other| other.settled_at.is_none_or(|time| time >= sent_at));
            }
            // Both outcomes promise that the command had no effect.
            Outcome::Failed(_) | Outcome::Late => {
                self.candidates.remove(index);
            }
            // The client has given up, but the command may have started or may still start.
            Outcome::Unknown(_) => {}
        }
    }

    pub(crate) fn has_pending_command(&self) -> bool {
        self.candidates.iter().any(Candidate::is_pending)
    }

    /// Returns whether a command may be keeping the output on.
    pub(crate) fn may_be_on(&self) -> bool {
        let is_on = |it: &Candidate| it.is_active.and(it.is_on()).or(it.returns_on());
        Fact::any(self.candidates.iter().map(is_on)) != No
    }
}

impl Candidate {
    pub(crate) fn is_on(&self) -> bool {
        self.action.level().is_on()
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.settled_at.is_none()
    }

    pub(crate) fn is_button_press_at(&self, time: Duration) -> bool {
        self.id.is_none() && self.settled_at == Some(time)
    }

    /// Returns whether this is `off for` or `off keep`.
    pub(crate) fn is_lasting_off(&self) -> bool {
        matches!(self.action, Action::Timed(Level::OFF, _) | Action::Keep(Level::OFF))
    }

    pub(crate) fn returns_on(&self) -> Fact {
        self.return_level.unwrap_or(No)
    }

    /// Returns whether the command leaves the output on without a timer.
    pub(crate) fn is_lasting_on(&self) -> Fact {
        match self.action {
            Action::Level(_) | Action::Keep(_) => self.is_active.and(self.is_on()),
            _ => self.returns_on(),
        }
    }

    /// Applies an event that ends the command. A pending command may start only after that event.
    pub(crate) fn end_if(&mut self, has_ended: Fact) {
        let has_ended = if self.is_pending() { has_ended.at_most_maybe() } else { has_ended };
        self.is_active = self.is_active.and(!has_ended);
    }

    /// Applies the removal or pause of a rule. `was_off` is whether the rules wanted "off" before.
    pub(crate) fn withdraw_rule(&mut self, was_off: Fact) {
        // The end of an active command may still switch the output on.
        let is_over = self.is_active == No && !self.is_pending();
        let stays_off = if is_over { was_off } else { was_off.at_most_maybe() };
        self.is_off_after_withdrawal = self.is_off_after_withdrawal.or(stays_off);
    }

    pub(crate) fn update(
        &mut self,
        now: Duration,
        rules_level: Option<Fact>,
        have_rules_changed: Fact,
    ) {
        let may_want_on = rules_level.is_some_and(|level| level != No);
        self.is_off_after_withdrawal =
            self.is_off_after_withdrawal.and(may_want_on).and(!have_rules_changed);

        match self.action {
            // A plain command lasts until the rules change.
            Action::Level(_) => {
                // A pending command may start now, under other rules than when it was sent.
                if self.is_pending() {
                    self.is_active =
                        self.is_active.same_or_maybe(becomes_active(self.action, rules_level));
                }
                self.end_if(have_rules_changed);
            }
            // The timer has started at some point between `sent_at` and `settled_at`.
            Action::Timed(level, duration) => {
                // A restart takes the end of `off for` from the clock, which has whole milliseconds.
                let rounding = Duration::from_millis(if level.is_on() { 0 } else { 2 });
                let may_be_over = Fact::from(now + rounding >= self.sent_at + duration);
                let is_over =
                    Fact::from(self.settled_at.is_some_and(|time| now >= time + duration));
                // This is `Maybe` between the earliest and the latest possible end.
                self.end_if(may_be_over.same_or_maybe(is_over));

                // A change of the rules to "off" ends `on for` early.
                if level.is_on() {
                    let rules_want_on = rules_level.unwrap_or(No);
                    self.end_if(have_rules_changed.and(!rules_want_on));
                }
            }
            _ => {}
        }
    }

    /// Applies a restart of the board. A command that had ended may come back, because the board
    /// may not have saved its end. `may_resume` is whether the output restores this level at all.
    pub(crate) fn restart(&mut self, view: &View, may_resume: bool) {
        match self.action {
            Action::Auto | Action::Keep(Level::OFF) => {}
            // Downtime may or may not count, so the timer may run for up to its full time again.
            Action::Timed(Level::OFF, _) => {
                self.is_active =
                    if view.has_clock_jumped { Maybe } else { self.is_active.at_least_maybe() };
                // `update` counts the latest end of the timer from `settled_at`.
                if !self.is_pending() {
                    self.settled_at = Some(view.now);
                }
            }
            // A restart always ends `on for`.
            Action::Timed(..) => self.end_if(Yes),
            _ => {
                self.is_active = Maybe;
                self.end_if(Fact::from(!may_resume));
            }
        }
    }
}

/// A plain command for the level that the rules already want has no effect. So a plain `off`
/// is active if the rules want "on", and a plain `on` if they want "off". Without rules, and for
/// `for` and `keep`, a command is always active.
fn becomes_active(action: Action, rules_level: Option<Fact>) -> Fact {
    match (action, rules_level) {
        (Action::Auto, _) => No,
        (Action::Level(Level::OFF), Some(rules_want_on)) => rules_want_on,
        (Action::Level(_), Some(rules_want_on)) => !rules_want_on,
        _ => Yes,
    }
}
