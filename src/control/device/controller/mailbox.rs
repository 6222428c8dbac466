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
//! `Timing::Late` means that the keys were read after a restart or an outage, so a command in them
//! has an unknown age.
//!
//! A *free line* is a GPIO line that the config does not name. A command can turn it into a device.

use std::time::Duration;

use solder_base::types::{Bug, Revision};

use super::attempt::Waiter;
use super::cause::Cause;
use super::device::{Device, DeviceSpec, Dimming, PendingClaim, Role, Urgency};
use super::wire::Timing;
use super::{Controller, Effect, MAX_EVENT_AGE};
use crate::device::{
    Action, Bias, DeviceName, EffectError, Failure, InvalidCommand, KeyPart, Level, LineMode,
    Outcome, OutputRules, StoredCommand, parse_level,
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
    pub(super) fn handle_set_key(&mut self, now: Duration, name: &str, timing: Timing) {
        let revision = self.keys.device(name).revision(KeyPart::Set);
        let duplicates = self.resolve_claim(now, name, timing).unwrap_or_default();

        let is_received =
            self.devices.get(name).is_some_and(|device| device.mailbox.received == revision);
        if is_received || !self.keys.device(name).has_new_command() {
            return;
        }

        let outcome = self.accept_command(now, name, timing, &duplicates);
        let Some(device) = self.device_or_missing(now, name) else { return };
        device.mailbox.received = revision;
        device.outbox.quiet_until = Duration::ZERO;

        let Some(outcome) = outcome else { return };
        if let Outcome::Failed(error) = &outcome {
            log::warn!("device {name}: command rejected: {error}");
        }
        for duplicate in duplicates {
            device.record_outcome(duplicate, outcome.clone());
        }
        device.record_outcome(revision, outcome);
    }

    /// Ends a pending claim if `set` has changed. There are three cases:
    ///
    /// - The claim has succeeded. The command starts, unless it is too old and would switch the
    ///   output on.
    /// - A client has overwritten it with the same plain level. This returns the revisions of the
    ///   overwritten commands, which then share the result of the new command.
    /// - Anything else has overwritten it, so the command fails.
    fn resolve_claim(
        &mut self,
        now: Duration,
        name: &str,
        timing: Timing,
    ) -> Option<Vec<Revision>> {
        let keys = self.keys.device(name);
        let mailbox = &mut self.devices.get_mut(name)?.mailbox;
        let claim = mailbox.claim.take_if(|claim| claim.revision != keys.revision(KeyPart::Set))?;

        let PendingClaim { revision, action, cause, received_at, duplicates } = claim;
        let mut revisions = duplicates;
        revisions.push(revision);

        let is_claimed = keys.saved.as_ref().is_some_and(|saved| saved.claimed == Some(revision.0));
        let is_repeated = keys.has_new_command() && keys.action() == Some(action);
        let is_level = matches!(action, Action::Level(_));
        if !is_claimed && is_repeated && is_level && revisions.len() <= DUPLICATES_MAX {
            return Some(revisions);
        }

        let is_too_old = timing == Timing::Late || now > received_at + MAX_EVENT_AGE;
        let may_switch_on =
            action.level().is_on() || action == Action::Auto || self.ends_lasting_off(name, action);
        for revision in revisions {
            let started = if !is_claimed {
                Err(Outcome::Failed(Failure::Replaced))
            } else if is_too_old && may_switch_on {
                Err(Outcome::Late)
            } else {
                let waiter = Some(Waiter::Remote(revision));
                self.start_command(now, name, action, cause.clone(), waiter)
                    .map_err(Outcome::Failed)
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
        timing: Timing,
        duplicates: &[Revision],
    ) -> Option<Outcome> {
        let parsed = match self.keys.device(name).command.clone()? {
            Ok(StoredCommand::Action(action)) => Ok(action),
            Ok(StoredCommand::Input(bias)) => {
                return Some(self.make_input(now, name, bias).into());
            }
            Err(error) => Err(InvalidCommand::MalformedSet(error)),
        };

        let is_late = timing == Timing::Late;
        if is_late && !self.may_run_late(name) {
            return Some(Outcome::Late);
        }

        let action = match parsed.and_then(|action| self.interpret(now, name, action)) {
            Ok(Action::Pulse) if is_late => return Some(Outcome::Late),
            Ok(action) => action,
            Err(error) => return Some(Outcome::Failed(error.into())),
        };

        match self.start_or_claim(now, name, action, duplicates) {
            Ok(()) => None,
            Err(failure) => Some(Outcome::Failed(failure)),
        }
    }

    /// Executes the command `input`. Programs use it to switch a line off when they exit, so a line
    /// that must stay an output goes off instead.
    fn make_input(&mut self, now: Duration, name: &str, bias: Bias) -> Result<(), Failure> {
        let result = self.use_free_line(now, name, LineMode::Input(bias));

        let is_on = self.output(name).is_some_and(|output| output.wanted().is_on());
        if result == Err(InvalidCommand::IsGuarded) && is_on {
            let keys = self.keys.device(name);
            let cause = Cause::Command(keys.client(), Some(keys.revision(KeyPart::Set)));
            self.start_command(now, name, Action::Level(Level::OFF), cause, None)?;
        }
        Ok(result?)
    }

    /// Tells whether the command in `set` may run although its age is unknown.
    fn may_run_late(&self, name: &str) -> bool {
        // Leases do not expire while the cluster is down, so the client of such a command may have
        // given up long ago.
        let keys = self.keys.device(name);
        if keys.is_leased() {
            return false;
        }

        // The command may be older than an `off keep` that someone has given on this board.
        if keys.action().is_some_and(|action| self.ends_lasting_off(name, action)) {
            return false;
        }

        // A command that was pending when a backup was made must not run after the restore.
        match self.safe_level_if_inherited(name) {
            Some(safe_level) => keys.action() == Some(Action::Level(safe_level)),
            None => true,
        }
    }

    /// Tells whether this command could end the output's `off for` or `off keep` early.
    fn ends_lasting_off(&self, name: &str, action: Action) -> bool {
        action != Action::Keep(Level::OFF)
            && self.output(name).is_some_and(|output| output.manual.lasting_off().is_some())
    }

    /// Starts the valid command in `set` if it needs no claim. Otherwise the next report claims it.
    fn start_or_claim(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
        duplicates: &[Revision],
    ) -> Result<(), Failure> {
        self.check_allowed(now, name, action)?;

        let keys = self.keys.device(name);
        let revision = keys.revision(KeyPart::Set);
        let cause = Cause::Command(keys.client(), Some(revision));

        // Only a level that would be restored anyway can safely be executed twice.
        let is_repeatable = match action {
            Action::Level(level) => !level.is_on() || self.resumes_level(name),
            Action::Timed(..) | Action::Pulse | Action::Keep(_) | Action::Auto => false,
        };
        let needs_claim = !is_repeatable || keys.is_leased();

        if !needs_claim || self.config.bugs.has(Bug::ActsWithoutClaim) {
            for &revision in duplicates.iter().chain([&revision]) {
                let waiter = Some(Waiter::Remote(revision));
                self.start_command(now, name, action, cause.clone(), waiter)?;
            }
        } else if let Some(device) = self.devices.get_mut(name) {
            let duplicates = duplicates.to_vec();
            device.mailbox.claim =
                Some(PendingClaim { revision, action, cause, received_at: now, duplicates });
            device.mark_changed(Urgency::Immediate);
        }
        Ok(())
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
        let is_within_limits = missing < MISSING_MAX && name.len() <= MISSING_NAME_BYTES_MAX;
        if !self.devices.contains_key(name) && is_within_limits {
            self.add(now, name, DeviceSpec::new("", Role::Missing, Dimming::Unknown));
        }
        self.devices.get_mut(name)
    }

    /// Presses or releases a simulated input as its key `press` says, and records the outcome for
    /// the client.
    pub(super) fn handle_press_key(&mut self, now: Duration, name: &str) {
        let keys = self.keys.device(name);
        let revision = keys.revision(KeyPart::Press);
        let text = keys.text(KeyPart::Press).unwrap_or_default();
        let level = self
            .check_press(name)
            .and_then(|()| parse_level(&text).map_err(InvalidCommand::MalformedPress));

        let Some(device) = self.device_or_missing(now, name) else { return };
        match level {
            Ok(level) => {
                device.record_outcome(revision, Outcome::Done);
                device.input.is_simulated = level.is_on();
                device.outbox.quiet_until = now + PRESS_SETTLE_TIME;
                self.effects.push(Effect::SimulatePress(name.to_owned(), level));
            }
            Err(error) => device.record_outcome(revision, Outcome::Failed(error.into())),
        }
    }

    /// Ends a simulated press whose key was deleted.
    pub(super) fn release_press(&mut self, name: &str) {
        let Some(device) = self.devices.get_mut(name) else { return };
        if device.input.is_simulated {
            device.input.is_simulated = false;
            self.effects.push(Effect::SimulatePress(name.to_owned(), Level::OFF));
        }
    }

    /// The result of [`Effect::SimulatePress`].
    pub fn press_simulated(&mut self, name: &str, result: Result<(), EffectError>) {
        let Some(device) = self.devices.get_mut(name) else { return };
        if let Err(error) = result {
            let revision = device.mailbox.completed;
            device.record_outcome(revision, Outcome::Failed(Failure::Driver(error)));
        }
    }

    /// Checks that this device is an input, so that a press can be simulated.
    pub fn check_press(&self, name: &str) -> Result<(), InvalidCommand> {
        match self.devices.get(name).map(|device| &device.spec.role) {
            Some(Role::Input(_) | Role::Counter(_)) => Ok(()),
            Some(Role::Sensor(_)) => Err(InvalidCommand::PressOnSensor),
            Some(Role::Output(_) | Role::Program(_)) => Err(InvalidCommand::PressOnOutput),
            Some(Role::Missing) | None => {
                if self.config.list.lines.iter().any(|line| line.name == name) {
                    Err(InvalidCommand::PressOnFreeLine(DeviceName::new(&self.config.board, name)))
                } else {
                    Err(InvalidCommand::NoSuchDevice)
                }
            }
        }
    }

    /// Makes a free line an input or an output. A configured device cannot be changed: asking a
    /// configured input to be an input does nothing, and all other requests fail.
    pub(super) fn use_free_line(
        &mut self,
        now: Duration,
        name: &str,
        mode: LineMode,
    ) -> Result<(), InvalidCommand> {
        if self.config.devices.contains_key(name) {
            return match (self.output(name), mode) {
                (None, LineMode::Input(_)) => Ok(()),
                (None, LineMode::Output) => Err(InvalidCommand::IsInput),
                (Some(_), _) => Err(InvalidCommand::IsOutput),
            };
        }
        self.check_free_line(name)?;

        let role = match mode {
            LineMode::Input(bias) => Role::Input(bias),
            LineMode::Output => Role::Output(OutputRules::default()),
        };
        if self.devices.get(name).is_none_or(|device| device.spec.role != role) {
            if self.is_guarded(name) {
                return Err(InvalidCommand::IsGuarded);
            }

            self.effects.push(Effect::Configure(name.to_owned(), mode));
            self.add(now, name, DeviceSpec::new(name, role, Dimming::Unsupported));
        }
        Ok(())
    }

    /// Checks that commands may use this line, and that no configured device uses it.
    fn check_free_line(&self, name: &str) -> Result<(), InvalidCommand> {
        if !self.config.allows_free_lines {
            return Err(InvalidCommand::FreeLinesDisabled);
        }
        let Some(line) = self.config.list.lines.iter().find(|line| line.name == name) else {
            return Err(InvalidCommand::NoSuchDevice);
        };

        for (device, spec) in &self.config.devices {
            if spec.line == name || spec.line == line.address {
                let owner = DeviceName::new(&self.config.board, device);
                return Err(InvalidCommand::LineInUse { owner });
            }
        }
        Ok(())
    }
}
