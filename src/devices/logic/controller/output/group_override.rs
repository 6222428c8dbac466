//! Lets a command that switches an output on override the rules of the other outputs in its
//! [interlock](super::interlock). Those outputs *wait* until the override ends.
//!
//! | command | the override ends |
//! |---|---|
//! | a plain level | when another output's rules change to on, or its own rules change. After an hour if the group has a value rule |
//! | `on for` | after its time, or when its own rules change to off |
//! | `keep` | only with `auto` or "on" for any output of the group, which also end all others |
//!
//! A door that is opened by hand stops at its end switch, and the rule that closes it at night
//! still wants "on". So the override outlasts a command that a limit or a safety setting has
//! *cancelled*, but from then on it ends at the latest when that of a plain command would.
//!
//! "Off" frees the group, so that a watering that had to wait continues. The exception is a group
//! in which an output had stopped at its limit, because there "off" stops a door halfway.

use std::mem;
use std::time::Duration;

use super::Output;
use super::manual::yields_to_rules;
use crate::controller::common::{Cause, Deadlines};
use crate::controller::rules::OVERRIDE_MAX;
use crate::{Action, Level};

/// An output of a group, and its name.
pub(super) type Member<'a> = (&'a str, &'a mut Output);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct GroupOverride {
    pub(super) action: Action,
    pub(super) cause: Cause,
    since: Duration,
    is_cancelled: bool,
}

impl GroupOverride {
    fn new(since: Duration, action: Action, cause: &Cause) -> GroupOverride {
        GroupOverride { action, cause: cause.clone(), since, is_cancelled: false }
    }

    fn is_plain(&self) -> bool {
        matches!(self.action, Action::Level(_))
    }

    fn continue_as_plain(&mut self, now: Duration) {
        self.action = Action::Level(self.action.level());
        self.since = now;
        self.is_cancelled = true;
    }

    fn deadline(&self, has_value_rule: bool) -> Option<Duration> {
        match self.action {
            Action::Timed(_, time) => Some(self.since + time),
            Action::Level(_) if has_value_rule => Some(self.since + OVERRIDE_MAX),
            _ => None,
        }
    }
}

/// What an output is waiting for.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Wait {
    /// The output that has received the command.
    pub(super) output: String,
    pub(super) command: GroupOverride,
    pub(super) deadline: Option<Duration>,
}

/// One output's part in the override of its group.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct GroupState {
    /// The override of a command for this output.
    command: Option<GroupOverride>,
    /// During that override, only its limit has kept another output from following its rules.
    has_met_limit: bool,
    wait: Option<Wait>,
    /// Since the last poll, the output has received `auto` or "on".
    is_commanded: bool,
    /// Since the last poll, its rules have changed to on.
    is_requested_by_rules: bool,
}

impl GroupState {
    pub(super) fn wait(&self) -> Option<&Wait> {
        self.wait.as_ref()
    }

    pub(super) fn record_rule_request(&mut self) {
        self.is_requested_by_rules = true;
    }

    /// The output has gone off against its command.
    pub(super) fn cancel_command(&mut self) {
        if let Some(command) = &mut self.command {
            command.is_cancelled = true;
        }
    }

    pub(super) fn end_override(&mut self) {
        self.command = None;
    }

    /// The output's own rules have changed to this level.
    pub(super) fn yield_to_rules(&mut self, level: Level) {
        self.command.take_if(|command| yields_to_rules(command.action, level));
    }
}

impl Output {
    /// Asks the interlock for the level of a command. The pulse of a rule starts like a command,
    /// but overrides nothing.
    pub(super) fn request_interlock(&mut self, now: Duration, action: Action, cause: &Cause) {
        if self.is_own_rule(cause) {
            self.interlock.request(now);
        } else if action == Action::Auto || action.level().is_on() {
            self.interlock.request_for_command(now);
            self.interlock.group.is_commanded = true;
        }
    }

    fn is_own_rule(&self, cause: &Cause) -> bool {
        self.rules.iter().any(|(part, rule)| rule.cause(part) == *cause)
    }

    /// Starts or ends the override for a command that has just taken effect.
    pub(super) fn update_group_override(&mut self, now: Duration, action: Action, cause: &Cause) {
        if self.settings.interlock.is_none() || self.is_own_rule(cause) {
            return;
        }

        let group = &mut self.interlock.group;
        if action.level().is_on() {
            group.command = Some(GroupOverride::new(now, action, cause));
        } else if action == Action::Auto {
            group.command = None;
        } else if self.manual.return_level().is_none() {
            group.command.take_if(|command| !command.is_cancelled && !group.has_met_limit);
            if let Some(command) = &mut group.command {
                command.continue_as_plain(now);
            }
        }
    }

    /// A command overrides the group while it is still an attempt, or it would never be confirmed.
    fn group_override(&self) -> Option<GroupOverride> {
        match self.attempted_action().zip(self.attempted()) {
            Some((action, (level, cause))) if level.is_on() && !self.is_own_rule(cause) => {
                Some(GroupOverride::new(self.attempt_started_at()?, action, cause))
            }
            _ => self.interlock.group.command.clone(),
        }
    }
}

/// Brings the override of one group up to date, and makes the other outputs wait.
pub(super) fn enforce(group: &mut [Member], timer: &mut Deadlines) {
    let has_value_rule = group.iter().any(|(_, output)| output.rules.has_value_rule());
    let commanded = take_requests(group);
    for index in 0..group.len() {
        expire(group, index, has_value_rule, timer);
    }

    let wait = group
        .iter()
        .filter_map(|(name, output)| Some((*name, output, output.group_override()?)))
        .max_by_key(|(name, output, _)| (commanded == Some(*name), output.interlock.requested_at()))
        .map(|(name, _, command)| Wait {
            output: name.to_owned(),
            deadline: command.deadline(has_value_rule),
            command,
        });

    let mut has_met_limit = false;
    for (name, output) in group.iter_mut() {
        let wait = wait.as_ref().filter(|wait| wait.output != *name);
        output.interlock.group.wait = wait.cloned();

        let Some(wait) = wait else { continue };
        has_met_limit |= output.is_limit_tripped() && output.rules.wants_on();
        if output.requested().level.is_on() {
            output.lose_interlock(timer.now(), &wait.output);
        }
    }

    for (name, output) in group {
        let is_overriding = wait.as_ref().is_some_and(|wait| wait.output == *name);
        let state = &mut output.interlock.group;
        state.has_met_limit = is_overriding && (state.has_met_limit || has_met_limit);
    }
}

/// Ends the overrides that yield to the requests since the last poll. Returns the output that has
/// received the newest command since then.
fn take_requests<'a>(group: &mut [Member<'a>]) -> Option<&'a str> {
    let mut commands = Vec::new();
    let mut rule_requests = Vec::new();
    for (name, output) in group.iter_mut() {
        if mem::take(&mut output.interlock.group.is_commanded) {
            commands.push((output.interlock.requested_at(), *name));
        }
        if mem::take(&mut output.interlock.group.is_requested_by_rules) {
            rule_requests.push(*name);
        }
    }

    let commanded = commands.into_iter().max().map(|(_, name)| name);
    for (name, output) in group.iter_mut().filter(|(name, _)| commanded != Some(*name)) {
        let has_rival = rule_requests.iter().any(|other| other != name);
        output.interlock.group.command.take_if(|command| {
            commanded.is_some() || (has_rival && (command.is_plain() || command.is_cancelled))
        });
    }
    commanded
}

/// Ends the override of the member at `index` if its time is up, or if it has nothing left to do.
fn expire(group: &mut [Member], index: usize, has_value_rule: bool, timer: &mut Deadlines) {
    let name = group[index].0;
    let is_contested = group.iter().any(|(other, it)| *other != name && it.rules.wants_on());

    let state = &mut group[index].1.interlock.group;
    state.command.take_if(|command| command.is_cancelled && !is_contested);
    let Some(command) = &mut state.command else { return };
    if command.is_cancelled && matches!(command.action, Action::Keep(_)) {
        command.continue_as_plain(timer.now());
    }
    if !command.deadline(has_value_rule).is_some_and(|at| timer.is_due(at)) {
        return;
    }

    // A thermostat's rule would not change by itself, and the commanded output may still be on.
    let was_plain = state.command.take().is_some_and(|command| command.is_plain());
    for (_, output) in group.iter_mut().filter(|(other, _)| was_plain && *other != name) {
        if output.rules.has_value_rule() && output.may_resume_after_interlock() {
            output.resume_rules(timer.now(), true);
        }
    }
}
