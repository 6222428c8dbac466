//! Commands that arrive in the keys `set` and `press`. `device::remote` describes the client's side.

use std::time::Duration;

use solder_base::types::{Bug, Revision};

use super::{
    Config, Controller, Effect, LATE,
    device::{Claim, Device, Levels, Role, Spec, Urgency},
    output::{Cause, REPLACED, Waiter},
};
use crate::device::{Action, Answer, Bias, Level, Part, Rules, parse_level};

/// Clients can invent any number of device names. At most this many unknown names get an error report.
const MISSING_MAX: usize = 32;
const MISSING_NAME_BYTES_MAX: usize = 128;

/// The maximum number of identical commands that share one claim.
const TWINS_MAX: usize = 15;

/// How long a simulated line may take to show a press. A line that debounces may not show it at all.
const PLAY_TIME: Duration = Duration::from_millis(50);

impl Controller {
    /// Starts a command whose claim has succeeded, or processes a new command in `set`.
    pub(super) fn read_mailbox(&mut self, now: Duration, name: &str, is_late: bool) {
        let (revision, twins) =
            (self.keys.of(name).revision(Part::Set), self.settle_claim(now, name, is_late));
        let is_received = self.devices.get(name).is_some_and(|device| device.mailbox.received == revision);
        if is_received || !self.keys.of(name).has_new_command() {
            return;
        }
        let twins = twins.unwrap_or_default();
        let result = self.accept(now, name, is_late, &twins);
        let Some(device) = self.device_or_missing(now, name) else { return };
        device.mailbox.received = revision;
        device.outbox.quiet_until = Duration::ZERO;
        let Some(answer) = result else { return };
        if let Answer::Failed(error) = &answer {
            log::warn!("device {name}: command rejected: {error}");
        }
        twins.into_iter().chain([revision]).for_each(|revision| device.answer(revision, answer.clone()));
    }

    /// Ends a claim if `set` has changed. Returns the commands that an identical new command has overwritten.
    fn settle_claim(&mut self, now: Duration, name: &str, is_late: bool) -> Option<Vec<Revision>> {
        let (keys, claim) = (self.keys.of(name), &mut self.devices.get_mut(name)?.mailbox.claim);
        let claim = claim.take_if(|claim| claim.revision != keys.revision(Part::Set))?;
        let Claim { revision, action, cause, received_at, mut twins } = claim;
        twins.push(revision);
        let is_claimed = keys.saved.as_ref().is_some_and(|saved| saved.claimed == Some(revision.0));
        let is_repeated = keys.has_new_command() && keys.action() == Some(action);
        if !is_claimed && is_repeated && matches!(action, Action::Level(_)) && twins.len() <= TWINS_MAX {
            return Some(twins);
        }
        for revision in twins {
            let waiter = Some(Waiter::Remote(revision));
            let started = match is_claimed {
                false => Err(Answer::Failed(REPLACED.to_owned())),
                true if (is_late || now > received_at + LATE) && action.level().is_on() => Err(Answer::Late),
                true => self.start(now, name, action, cause.clone(), waiter).map_err(Answer::Failed),
            };
            if let Err(answer) = started {
                self.devices.get_mut(name)?.answer(revision, answer);
            }
        }
        None
    }

    /// Starts or claims the new command in `set`. Returns its outcome, if that is known already.
    fn accept(&mut self, now: Duration, name: &str, is_late: bool, twins: &[Revision]) -> Option<Answer> {
        let keys = self.keys.of(name);
        let (text, revision, is_leased) = (keys.text(Part::Set)?, keys.revision(Part::Set), keys.is_leased());
        let cause = Cause::Command(keys.client(), Some(revision));
        if let Some(bias) = Bias::of_command(&text) {
            return Some(self.use_free_line(now, name, Some(bias)).into());
        }
        // Leases do not expire while the cluster is down, so the client of such a command may have given up long ago.
        if is_late && is_leased {
            return Some(Answer::Late);
        }
        let parsed = Action::parse(&text).map_err(|error| format!("`set` is ignored: {error}"));
        let action = match parsed.and_then(|action| self.interpret(now, name, action)) {
            Ok(Action::Pulse) if is_late => return Some(Answer::Late),
            Ok(action) => action,
            Err(error) => return Some(Answer::Failed(error)),
        };
        // Only a level that would be restored anyway can safely be executed twice.
        let is_repeatable = matches!(action, Action::Level(level) if !level.is_on() || self.restores(name));
        if is_repeatable && !is_leased || self.config.bugs.has(Bug::ActsWithoutClaim) {
            let waiters = twins.iter().chain([&revision]).map(|revision| Some(Waiter::Remote(*revision)));
            let mut started = waiters.map(|waiter| self.start(now, name, action, cause.clone(), waiter));
            return started.find_map(Result::err).map(Answer::Failed);
        }
        let device = self.devices.get_mut(name)?;
        device.mailbox.claim = Some(Claim { revision, action, cause, received_at: now, twins: twins.into() });
        device.changed(Urgency::Immediate);
        None
    }

    /// Returns what a command means for a device. A free line becomes an output first.
    pub(super) fn interpret(&mut self, now: Duration, name: &str, action: Action) -> Result<Action, String> {
        if self.output(name).is_none() {
            self.use_free_line(now, name, None)?;
        }
        self.devices[name].interpret(action)
    }

    fn device_or_missing(&mut self, now: Duration, name: &str) -> Option<&mut Device> {
        let missing = self.devices.values().filter(|device| !device.exists()).count();
        if !self.devices.contains_key(name) && missing < MISSING_MAX && name.len() <= MISSING_NAME_BYTES_MAX {
            self.add(now, name, Spec::new("", Role::Missing, Levels::Unknown));
        }
        self.devices.get_mut(name)
    }

    pub(super) fn read_press(&mut self, now: Duration, name: &str) {
        let keys = self.keys.of(name);
        let (revision, level) =
            (keys.revision(Part::Press), parse_level(&keys.text(Part::Press).unwrap_or_default()));
        let level = self.check_press(name).and(level.map_err(|error| format!("`press` is ignored: {error}")));
        let Some(device) = self.device_or_missing(now, name) else { return };
        device.answer(revision, level.clone().map(drop).into());
        if let Ok(level) = level {
            (device.input.is_played, device.outbox.quiet_until) = (level.is_on(), now + PLAY_TIME);
            self.effects.push(Effect::Play(name.to_owned(), level));
        }
    }

    /// Ends a simulated press whose key was deleted.
    pub(super) fn release(&mut self, name: &str) {
        if self.devices.get_mut(name).is_some_and(|device| std::mem::take(&mut device.input.is_played)) {
            self.effects.push(Effect::Play(name.to_owned(), Level::OFF));
        }
    }

    /// The result of [`Effect::Play`].
    pub fn played(&mut self, name: &str, result: Result<(), String>) {
        if let (Err(error), Some(device)) = (result, self.devices.get_mut(name)) {
            device.answer(device.mailbox.answered, Answer::Failed(error));
        }
    }

    /// Checks that this device is an input, so that a press can be simulated.
    pub fn check_press(&self, name: &str) -> Result<(), String> {
        let (board, lines) = (&self.config.board, &self.config.list.lines);
        Err(match self.devices.get(name).map(|device| &device.spec.role) {
            Some(Role::Input(_) | Role::Counter(_)) => return Ok(()),
            Some(Role::Sensor(_)) => "it is a sensor, which cannot be pressed".to_owned(),
            Some(Role::Missing) | None if lines.iter().any(|line| line.name == name) => {
                format!("it is a free line. Make it an input with `solder gpio set {board}/{name} input`")
            }
            Some(Role::Missing) | None => "this board has no such device or line".to_owned(),
            Some(_) => "it is an output, which cannot be pressed: `solder gpio set` switches it".to_owned(),
        })
    }

    /// Makes a free line an input with this bias, or else an output.
    pub(super) fn use_free_line(
        &mut self,
        now: Duration,
        name: &str,
        bias: Option<Bias>,
    ) -> Result<(), String> {
        let Config { board, devices, list, .. } = &self.config;
        if devices.contains_key(name) {
            return match (self.output(name), bias) {
                (None, Some(_)) => Ok(()),
                (None, None) => Err("it is an input, which a command cannot change".to_owned()),
                (Some(_), _) => Err("its config makes it an output".to_owned()),
            };
        }
        if !self.config.allows_free_lines {
            return Err(
                "this board has no such device, and its config does not allow using free lines".into()
            );
        }
        let line = list.lines.iter().find(|line| line.name == name);
        let line = line.ok_or("this board has no such device or line")?;
        if let Some((owner, _)) = devices.iter().find(|(_, one)| one.line == name || one.line == line.place) {
            return Err(format!("it is the line of the device {owner}: command {board}/{owner}"));
        }
        let role = bias.map_or(Role::Output(Rules::default()), Role::Input);
        if self.devices.get(name).is_none_or(|device| device.spec.role != role) {
            self.effects.push(Effect::Configure(name.to_owned(), bias));
            self.add(now, name, Spec::new(name, role, Levels::OnOff));
        }
        Ok(())
    }
}
