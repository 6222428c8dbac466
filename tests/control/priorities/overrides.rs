//! The model of commands. A client cannot tell exactly when its command starts, and sometimes not
//! whether it does. So the model keeps every command that may be the last one.

use std::time::Duration;

use solder_control::device::{Action, Level, Outcome};

use super::logic::{Fact, Maybe, No};

#[derive(Debug)]
pub(super) struct Candidate {
    /// `None`: the command of a wire, or the state before the first command.
    pub(super) id: Option<usize>,
    pub(super) action: Action,
    given_at: Duration,
    /// The command cannot have started after this time. `None`: it may still start.
    pub(super) settled_at: Option<Duration>,
    /// Whether the command still holds its level, if it is the last one.
    pub(super) holds: Fact,
}

impl Candidate {
    pub(super) fn is_on(&self) -> bool {
        self.action.level().is_on()
    }

    /// Tells whether this is `off for` or `off keep`.
    pub(super) fn is_lasting_off(&self) -> bool {
        matches!(self.action, Action::Timed(Level::OFF, _) | Action::Keep(Level::OFF))
    }

    /// An event does not end a command that starts after it.
    pub(super) fn end_if(&mut self, has_ended: Fact) {
        let has_ended = if self.settled_at.is_some() { has_ended } else { has_ended.min(Maybe) };
        self.holds = self.holds.min(!has_ended);
    }

    /// `rules` is the level that the rules want, if there are any.
    pub(super) fn update(&mut self, now: Duration, rules: Option<Fact>, has_changed: Fact) {
        match self.action {
            Action::Level(_) if self.settled_at.is_none() => {
                self.holds = self.holds.join(overrides(self.action, rules));
                self.end_if(has_changed);
            }
            Action::Level(_) => self.end_if(has_changed),
            Action::Timed(level, time) => {
                let may_be_over = Fact::from(now >= self.given_at + time);
                let is_over = Fact::from(self.settled_at.is_some_and(|at| now >= at + time));
                self.end_if(may_be_over.join(is_over));
                if level.is_on() {
                    self.end_if(has_changed.min(!rules.unwrap_or(No)));
                }
            }
            _ => {}
        }
    }

    /// `resumes`: whether a plain command for this level outlives a restart.
    pub(super) fn restart(&mut self, now: Duration, resumes: Fact, has_clock_jumped: bool) {
        // The board may not have saved that an override has ended.
        match self.action {
            Action::Auto | Action::Keep(Level::OFF) => {}
            Action::Timed(Level::OFF, _) => {
                self.holds = if has_clock_jumped { Maybe } else { self.holds.max(Maybe) };
                self.settled_at = self.settled_at.map(|_| now);
            }
            Action::Timed(..) => self.end_if(Fact::Yes),
            _ => {
                self.holds = Maybe;
                self.end_if(!resumes);
            }
        }
    }
}

/// A plain command for the level that the rules already want is no override.
fn overrides(action: Action, rules: Option<Fact>) -> Fact {
    match (action, rules) {
        (Action::Auto, _) => No,
        (Action::Level(Level::OFF), Some(rules)) => rules,
        (Action::Level(_), Some(rules)) => !rules,
        _ => Fact::Yes,
    }
}

#[derive(Debug)]
pub(super) struct Overrides {
    pub(super) candidates: Vec<Candidate>,
}

impl Overrides {
    pub(super) fn new() -> Overrides {
        let mut overrides = Overrides { candidates: Vec::new() };
        overrides.add(Duration::ZERO, None, Action::Auto, None);
        overrides
    }

    pub(super) fn add(
        &mut self,
        now: Duration,
        id: Option<usize>,
        action: Action,
        rules: Option<Fact>,
    ) {
        let settled_at = id.is_none().then_some(now);
        let holds = overrides(action, rules);
        self.candidates.push(Candidate { id, action, given_at: now, settled_at, holds });
    }

    pub(super) fn is_command_running(&self) -> bool {
        self.candidates.iter().any(|candidate| candidate.settled_at.is_none())
    }

    pub(super) fn answer(&mut self, now: Duration, id: usize, outcome: &Outcome) {
        let Some(index) = self.candidates.iter().position(|other| other.id == Some(id)) else {
            return;
        };

        match outcome {
            Outcome::Done => {
                let command = &mut self.candidates[index];
                command.settled_at.get_or_insert(now);
                let given_at = command.given_at;
                self.candidates.retain(|other| other.settled_at.is_none_or(|at| at >= given_at));
            }
            Outcome::Failed(_) | Outcome::Late => _ = self.candidates.remove(index),
            Outcome::Unknown(_) => {}
        }
    }
}
