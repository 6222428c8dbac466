//! Commands that arrive in the keys `set` and `press`. `device::remote` describes the client's
//! side.
//!
//! A client writes a command to `set`, usually on a lease, and withdraws it if the board does not
//! respond. `press` simulates a press of an input. The board handles a new command in one of two
//! ways:
//!
//! - A plain level without a lease starts immediately, if executing it twice would be harmless.
//! - Any other command is *claimed* first. The board rewrites `set` on condition that it is
//!   unchanged, and records the command's revision in the key `saved`. The command starts when the
//!   watch delivers that write. So it cannot run twice, or after its client has withdrawn it.
//!
//! `is_late` means that the keys were read after a restart or an outage, so a command in them has
//! an unknown age.
//!
//! A *free line* is a GPIO line that the config does not name. A command can turn it into a device.

use std::time::Duration;

use solder_base::types::{Bug, Revision};

use super::attempt::Waiter;
use super::cause::Cause;
use super::device::{Device, DeviceSpec, Dimming, PendingClaim, Role, Urgency};
use super::{Config, Controller, Effect, MAX_EVENT_AGE};
use crate::device::{
    Action, DeviceName, EffectError, Failure, InvalidCommand, KeyPart, Level, LineMode, Outcome,
    OutputRules, StoredCommand, parse_level,
};

/// Clients can invent any number of device names. At most this many unknown names get an error
/// report.
const MISSING_MAX: usize = 32;
const MISSING_NAME_BYTES_MAX: usize = 128;

/// The maximum number of identical commands that share one claim.
const DUPLICATES_MAX: usize = 15;

/// How long a simulated line may take to show a press. A line that debounces may not show it at
/// all.
const PRESS_SETTLE_TIME: Duration = Duration::from_millis(50);

impl Controller {
    /// Starts a command whose claim has succeeded, or processes a new command in `set`.
    pub(super) fn handle_set_key(&mut self, now: Duration, name: &str, is_late: bool) {
        let (revision, duplicates) =
            (self.keys.device(name).revision(KeyPart::Set), self.resolve_claim(now, name, is_late));
        let is_received =
            self.devices.get(name).is_some_and(|device| device.mailbox.received == revision);
        if is_received || !self.keys.device(name).has_new_command() {
            return;
        }
        let duplicates = duplicates.unwrap_or_default();
        let result = self.accept_command(now, name, is_late, &duplicates);
        let Some(device) = self.device_or_missing(now, name) else { return };
        device.mailbox.received = revision;
        device.outbox.quiet_until = Duration::ZERO;
        let Some(outcome) = result else { return };
        if let Outcome::Failed(error) = &outcome {
            log::warn!("device {name}: command rejected: {error}");
        }
        for revision in duplicates.into_iter().chain([revision]) {
            device.record_outcome(revision, outcome.clone());
        }
    }

    /// Ends a pending claim if `set` has changed. There are three cases:
    ///
    /// - The claim has succeeded. The command starts, unless it is too old and would switch the
    ///   output on.
    /// - A client has overwritten it with the same plain level. This returns the revisions of the
    ///   overwritten commands, which then share the result of the new command.
    /// - Anything else has overwritten it, so the command fails.
    fn resolve_claim(&mut self, now: Duration, name: &str, is_late: bool) -> Option<Vec<Revision>> {
        let (keys, claim) =
            (self.keys.device(name), &mut self.devices.get_mut(name)?.mailbox.claim);
        let claim = claim.take_if(|claim| claim.revision != keys.revision(KeyPart::Set))?;
        let PendingClaim { revision, action, cause, received_at, mut duplicates } = claim;
        duplicates.push(revision);
        let is_claimed = keys.saved.as_ref().is_some_and(|saved| saved.claimed == Some(revision.0));
        let is_repeated = keys.has_new_command() && keys.action() == Some(action);
        let is_level = matches!(action, Action::Level(_));
        if !is_claimed && is_repeated && is_level && duplicates.len() <= DUPLICATES_MAX {
            return Some(duplicates);
        }
        for revision in duplicates {
            let waiter = Some(Waiter::Remote(revision));
            let is_too_old = is_late || now > received_at + MAX_EVENT_AGE;
            let started = match is_claimed {
                false => Err(Outcome::Failed(Failure::Replaced)),
                true if is_too_old && action.level().is_on() => Err(Outcome::Late),
                true => self
                    .start_command(now, name, action, cause.clone(), waiter)
                    .map_err(Outcome::Failed),
            };
            if let Err(outcome) = started {
                self.devices.get_mut(name)?.record_outcome(revision, outcome);
            }
        }
        None
    }

    /// Starts or claims the new command in `set`. Returns its outcome, if that is known already.
    fn accept_command(
        &mut self,
        now: Duration,
        name: &str,
        is_late: bool,
        duplicates: &[Revision],
    ) -> Option<Outcome> {
        let keys = self.keys.device(name);
        let revision = keys.revision(KeyPart::Set);
        let is_leased = keys.is_leased();
        let cause = Cause::Command(keys.client(), Some(revision));

        let parsed = match keys.command.clone()? {
            Ok(StoredCommand::Action(action)) => Ok(action),
            Ok(StoredCommand::Input(bias)) => {
                return Some(self.use_free_line(now, name, LineMode::Input(bias)).into());
            }
            Err(error) => Err(InvalidCommand::MalformedSet(error)),
        };

        // Leases do not expire while the cluster is down, so the client of such a command may have
        // given up long ago.
        if is_late && is_leased {
            return Some(Outcome::Late);
        }
        // A command that was pending when a backup was made must not run after the restore.
        let is_unsafe = |safe| keys.action() != Some(Action::Level(safe));
        if is_late && self.safe_level_if_inherited(name).is_some_and(is_unsafe) {
            return Some(Outcome::Late);
        }

        let action = match parsed.and_then(|action| self.interpret(now, name, action)) {
            Ok(Action::Pulse) if is_late => return Some(Outcome::Late),
            Ok(action) => action,
            Err(error) => return Some(Outcome::Failed(error.into())),
        };
        // Only a level that would be restored anyway can safely be executed twice.
        let is_repeatable =
            matches!(action, Action::Level(level) if !level.is_on() || self.resumes_level(name));
        if is_repeatable && !is_leased || self.config.bugs.has(Bug::ActsWithoutClaim) {
            let waiters =
                duplicates.iter().chain([&revision]).copied().map(Waiter::Remote).map(Some);
            let mut started =
                waiters.map(|waiter| self.start_command(now, name, action, cause.clone(), waiter));
            return started.find_map(Result::err).map(Outcome::Failed);
        }
        let device = self.devices.get_mut(name)?;
        device.mailbox.claim = Some(PendingClaim {
            revision,
            action,
            cause,
            received_at: now,
            duplicates: duplicates.into(),
        });
        device.mark_changed(Urgency::Immediate);
        None
    }

    /// Returns what a command means for a device. A free line becomes an output first.
    pub(super) fn interpret(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
    ) -> Result<Action, InvalidCommand> {
        if self.output(name).is_none() {
            self.use_free_line(now, name, LineMode::Output)?;
        }
        self.devices[name].interpret(action)
    }

    /// Returns the device. For an unknown name, this adds a placeholder whose report can carry the
    /// error, within limits.
    fn device_or_missing(&mut self, now: Duration, name: &str) -> Option<&mut Device> {
        let missing = self.devices.values().filter(|device| !device.exists()).count();
        if !self.devices.contains_key(name)
            && missing < MISSING_MAX
            && name.len() <= MISSING_NAME_BYTES_MAX
        {
            self.add(now, name, DeviceSpec::new("", Role::Missing, Dimming::Unknown));
        }
        self.devices.get_mut(name)
    }

    /// Presses or releases a simulated input as its key `press` says, and records the outcome for
    /// the client.
    pub(super) fn handle_press_key(&mut self, now: Duration, name: &str) {
        let keys = self.keys.device(name);
        let (revision, level) = (
            keys.revision(KeyPart::Press),
            parse_level(&keys.text(KeyPart::Press).unwrap_or_default()),
        );
        let level = self.check_press(name).and(level.map_err(InvalidCommand::MalformedPress));
        let Some(device) = self.device_or_missing(now, name) else { return };
        device.record_outcome(revision, level.clone().map(drop).into());
        if let Ok(level) = level {
            (device.input.is_simulated, device.outbox.quiet_until) =
                (level.is_on(), now + PRESS_SETTLE_TIME);
            self.effects.push(Effect::SimulatePress(name.to_owned(), level));
        }
    }

    /// Ends a simulated press whose key was deleted.
    pub(super) fn release_press(&mut self, name: &str) {
        if self
            .devices
            .get_mut(name)
            .is_some_and(|device| std::mem::take(&mut device.input.is_simulated))
        {
            self.effects.push(Effect::SimulatePress(name.to_owned(), Level::OFF));
        }
    }

    /// The result of [`Effect::SimulatePress`].
    pub fn press_simulated(&mut self, name: &str, result: Result<(), EffectError>) {
        if let (Err(error), Some(device)) = (result, self.devices.get_mut(name)) {
            device
                .record_outcome(device.mailbox.completed, Outcome::Failed(Failure::Driver(error)));
        }
    }

    /// Checks that this device is an input, so that a press can be simulated.
    pub fn check_press(&self, name: &str) -> Result<(), InvalidCommand> {
        let (board, lines) = (&self.config.board, &self.config.list.lines);
        Err(match self.devices.get(name).map(|device| &device.spec.role) {
            Some(Role::Input(_) | Role::Counter(_)) => return Ok(()),
            Some(Role::Sensor(_)) => InvalidCommand::PressOnSensor,
            Some(Role::Missing) | None if lines.iter().any(|line| line.name == name) => {
                InvalidCommand::PressOnFreeLine(DeviceName::new(board, name))
            }
            Some(Role::Missing) | None => InvalidCommand::NoSuchDevice,
            Some(_) => InvalidCommand::PressOnOutput,
        })
    }

    /// Makes a free line an input or an output. A configured device cannot be changed: asking a
    /// configured input to be an input does nothing, and all other requests fail.
    pub(super) fn use_free_line(
        &mut self,
        now: Duration,
        name: &str,
        mode: LineMode,
    ) -> Result<(), InvalidCommand> {
        let Config { board, devices, list, .. } = &self.config;
        if devices.contains_key(name) {
            return match (self.output(name), mode) {
                (None, LineMode::Input(_)) => Ok(()),
                (None, LineMode::Output) => Err(InvalidCommand::IsInput),
                (Some(_), _) => Err(InvalidCommand::IsOutput),
            };
        }
        if !self.config.allows_free_lines {
            return Err(InvalidCommand::FreeLinesDisabled);
        }
        let line = list.lines.iter().find(|line| line.name == name);
        let line = line.ok_or(InvalidCommand::NoSuchDevice)?;
        let owner = devices.iter().find(|(_, spec)| spec.line == name || spec.line == line.address);
        if let Some((owner, _)) = owner {
            return Err(InvalidCommand::LineInUse { owner: DeviceName::new(board, owner) });
        }
        let role = match mode {
            LineMode::Input(bias) => Role::Input(bias),
            LineMode::Output => Role::Output(OutputRules::default()),
        };
        if self.devices.get(name).is_none_or(|device| device.spec.role != role) {
            self.effects.push(Effect::Configure(name.to_owned(), mode));
            self.add(now, name, DeviceSpec::new(name, role, Dimming::Unsupported));
        }
        Ok(())
    }
}
