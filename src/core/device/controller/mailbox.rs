//! Commands that arrive in the keys `set` and `press`. `device::remote` describes the client's side.

use std::time::Duration;

use super::{
    Controller, Effect, LATE,
    device::{Claim, Device, Levels, Role, Spec, Urgency},
    output::{Cause, REPLACED, Waiter},
};
use crate::{
    device::{Action, Answer, Bias, Level, Part, Rules, parse_level},
    types::{Bug, Revision},
};

/// Clients can invent any number of names. This many get an error report.
const MISSING_MAX: usize = 32;
const MISSING_NAME_BYTES_MAX: usize = 128;

/// The most identical commands that share one claim.
const TWINS_MAX: usize = 15;

/// How long a simulated line may take to show a press. A line that debounces may not show it at all.
const PLAY_TIME: Duration = Duration::from_millis(50);

impl Controller {
    /// Starts a command whose claim has succeeded, or takes up a new command in `set`.
    pub(super) fn read_mailbox(&mut self, now: Duration, name: &str, is_late: bool) {
        let revision = self.keys.revision(name, &Part::Set);
        let twins = self.settle_claim(now, name, is_late);
        let device = self.devices.get(name);
        if !self.keys.has_new_command(name)
            || device.is_some_and(|device| device.mailbox.received == revision)
        {
            return;
        }
        let result = self.accept(now, name, revision, is_late, &twins);
        let Some(device) = self.device_or_missing(now, name) else { return };
        device.mailbox.received = revision;
        device.outbox.quiet_until = Duration::ZERO;
        if let Some(answer) = result {
            if let Answer::Failed(error) = &answer {
                log::warn!("device {name}: command rejected: {error}");
            }
            twins.into_iter().chain([revision]).for_each(|revision| device.answer(revision, answer.clone()));
        }
    }

    /// Ends a claim if `set` has changed. Returns the commands that an identical new command has overwritten.
    fn settle_claim(&mut self, now: Duration, name: &str, is_late: bool) -> Vec<Revision> {
        let revision = self.keys.revision(name, &Part::Set);
        let claim = self
            .devices
            .get_mut(name)
            .and_then(|device| device.mailbox.claim.take_if(|claim| claim.revision != revision));
        let Some(Claim { revision, action, cause, received_at, mut twins }) = claim else {
            return Vec::new();
        };
        twins.push(revision);
        let is_claimed = self.keys.saved.get(name).is_some_and(|saved| saved.claimed == Some(revision.0));
        let next = self.keys.text(name, &Part::Set).filter(|_| self.keys.has_new_command(name));
        let is_twin =
            matches!(action, Action::Level(_)) && next.is_some_and(|text| Action::parse(&text) == Ok(action));
        if !is_claimed && is_twin && twins.len() <= TWINS_MAX {
            return twins;
        }
        for revision in twins {
            let answer = match is_claimed {
                false => Err(Answer::Failed(REPLACED.to_owned())),
                true if (is_late || now > received_at + LATE) && action.level().is_on() => Err(Answer::Late),
                true => self
                    .start(now, name, action, cause.clone(), Some(Waiter::Remote(revision)))
                    .map_err(Answer::Failed),
            };
            if let (Err(answer), Some(device)) = (answer, self.devices.get_mut(name)) {
                device.answer(revision, answer);
            }
        }
        Vec::new()
    }

    /// Starts or claims the new command in `set`. Returns its answer, if that is known already.
    fn accept(
        &mut self,
        now: Duration,
        name: &str,
        revision: Revision,
        is_late: bool,
        twins: &[Revision],
    ) -> Option<Answer> {
        let text = self.keys.text(name, &Part::Set)?;
        let is_leased = self.keys.is_leased(name, &Part::Set);
        if let Some(bias) = Bias::of_command(&text) {
            return Some(
                self.use_free_line(now, name, Some(bias)).map_or_else(Answer::Failed, |()| Answer::Done),
            );
        }
        // Leases do not expire while the cluster is down, so the client of such a command may have given up long ago.
        if is_late && is_leased {
            return Some(Answer::Late);
        }
        let action =
            Action::parse(&text).map_err(|error| format!("`set` is ignored: {error}")).and_then(|action| {
                if self.output(name).is_none() {
                    self.use_free_line(now, name, None)?;
                }
                self.devices[name].interpret(action)
            });
        let action = match action {
            Ok(Action::Pulse) if is_late => return Some(Answer::Late),
            Ok(action) => action,
            Err(error) => return Some(Answer::Failed(error)),
        };
        let cause = Cause::Command(self.keys.client(name), Some(revision));
        // Only a level that would be restored anyway can safely be executed twice.
        let is_repeatable =
            matches!(action, Action::Level(level) if !level.is_on() || self.output(name)?.rules.restores());
        if is_repeatable && !is_leased || self.config.bugs.has(Bug::ActsWithoutClaim) {
            let waiters = twins.iter().chain([&revision]).map(|revision| Some(Waiter::Remote(*revision)));
            let mut started = waiters.map(|waiter| self.start(now, name, action, cause.clone(), waiter));
            return started.find_map(Result::err).map(Answer::Failed);
        }
        let device = self.devices.get_mut(name)?;
        device.mailbox.claim =
            Some(Claim { revision, action, cause, received_at: now, twins: twins.to_vec() });
        device.changed(Urgency::Immediate);
        None
    }

    fn device_or_missing(&mut self, now: Duration, name: &str) -> Option<&mut Device> {
        let missing = self.devices.values().filter(|device| !device.exists()).count();
        if !self.devices.contains_key(name) && missing < MISSING_MAX && name.len() <= MISSING_NAME_BYTES_MAX {
            self.add(now, name, Spec { line: String::new(), role: Role::Missing, levels: Levels::Unknown });
        }
        self.devices.get_mut(name)
    }

    pub(super) fn read_press(&mut self, now: Duration, name: &str) {
        let (revision, text) =
            (self.keys.revision(name, &Part::Press), self.keys.text(name, &Part::Press).unwrap_or_default());
        let level = self
            .check_press(name)
            .and_then(|()| parse_level(&text).map_err(|error| format!("`press` is ignored: {error}")));
        let Some(device) = self.device_or_missing(now, name) else { return };
        device.answer(revision, level.clone().map_or_else(Answer::Failed, |_| Answer::Done));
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
        Err(match self.devices.get(name).map(|device| &device.spec.role) {
            Some(Role::Input(_)) => return Ok(()),
            Some(Role::Output { .. }) => {
                "it is an output, which cannot be pressed: `solder gpio set` switches it".to_owned()
            }
            Some(Role::Sensor(_)) => "it is a sensor, which cannot be pressed".to_owned(),
            _ if self.config.list.lines.iter().any(|line| line.name == name) => {
                format!(
                    "it is a free line. Make it an input with `solder gpio set {}/{name} input`",
                    self.config.board
                )
            }
            _ => "this board has no such device or line".to_owned(),
        })
    }

    /// Makes a free line an input with this bias, or else an output.
    pub(super) fn use_free_line(
        &mut self,
        now: Duration,
        name: &str,
        bias: Option<Bias>,
    ) -> Result<(), String> {
        if self.config.devices.contains_key(name) {
            let is_input = self.devices.get(name).is_some_and(|device| device.output.is_none());
            return match (is_input, bias) {
                (true, Some(_)) => Ok(()),
                (true, None) => Err("it is an input, which a command cannot change".to_owned()),
                (false, _) => Err("its config makes it an output".to_owned()),
            };
        }
        if !self.config.allows_free_lines {
            return Err(
                "this board has no such device, and its config does not allow using free lines".to_owned()
            );
        }
        let line = self.config.list.lines.iter().find(|line| line.name == name);
        let line = line.ok_or("this board has no such device or line")?;
        if let Some((owner, _)) =
            self.config.devices.iter().find(|(_, spec)| [&line.name, &line.place].contains(&&spec.line))
        {
            return Err(format!(
                "it is the line of the device {owner}: command {}/{owner}",
                self.config.board
            ));
        }
        let role = bias.map_or(Role::Output { rules: Rules::default(), is_program: false }, Role::Input);
        if self.devices.get(name).is_none_or(|device| device.spec.role != role) {
            self.effects.push(Effect::Configure(name.to_owned(), bias));
            self.add(now, name, Spec { line: name.to_owned(), role, levels: Levels::OnOff });
        }
        Ok(())
    }
}
