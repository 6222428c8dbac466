//! Commands that arrive in the keys `set` and `press`. [`crate::remote`] has the client's side.
//!
//! A client writes a command to `set`, usually on a lease, and withdraws it if the board does not
//! respond. The board handles a new command in one of two ways:
//!
//! - A plain level without a lease starts immediately, if executing it twice would be harmless.
//! - Any other command is [claimed](crate) first. The board rewrites `set` on condition that it is
//!   unchanged, and records the command's revision in the key `saved`. The command starts when the
//!   watch delivers that write. So it cannot run twice, or after its client has withdrawn it.
//!
//! For example, a client writes `pulse` in revision 7. `start_or_claim` records a pending claim,
//! and the next report writes it in revision 8. `resolve_claim` then finds `claimed: 7` in `saved`,
//! and starts the pulse.
//!
//! A toggle is always claimed, and inverts the level that the output has when the claim succeeds.
//!
//! `Timing::Late` means that the keys were read after a restart or an outage, so a command in them
//! has an unknown age. A claimed command is also dropped as late if it has crossed a command from
//! another source, because its client may have given it up for that command.
//!
//! A client simulates a press by writing a level to an input's key `press`. The board passes it to
//! the simulated line, and reports the outcome. Deleting the key releases the input.
//!
//! The key holds one command, so a command that is overwritten before its claim fails.

use std::time::Duration;

use solder_base::types::Revision;

use super::Controller;
use super::common::{Cause, MAX_EVENT_AGE, Timing};
use super::device::{Claimed, Device, DeviceSpec, Dimming, PendingClaim, Role};
use super::interface::Effect;
use super::output::Waiter;
use crate::{
    Action, DeviceBug, DeviceName, EffectError, Failure, InvalidCommand, KeyPart, Level, Outcome,
    StoredCommand, parse_level,
};

/// Clients can invent any number of device names. At most this many unknown names get an error
/// report.
const MISSING_MAX: usize = 32;

const MISSING_NAME_BYTES_MAX: usize = 128;

impl Controller {
    /// Tells whether a report of this device claims a command.
    pub fn is_claiming(&self, name: &str) -> bool {
        self.devices.get(name).is_some_and(|device| device.is_claiming())
    }

    /// Starts a command whose claim has succeeded, or processes a new command in `set`.
    pub(super) fn handle_set_key(&mut self, now: Duration, name: &str, timing: Timing) {
        let revision = self.keys.device(name).revision(KeyPart::Set);
        self.resolve_claim(now, name, timing);

        let is_received =
            self.devices.get(name).is_some_and(|device| device.has_received(revision));
        if is_received || !self.keys.device(name).has_new_command() {
            return;
        }

        let outcome = self.accept_command(now, name, timing);
        let Some(device) = self.device_or_missing(now, name) else { return };
        device.mark_received(revision);

        let Some(outcome) = outcome else { return };
        if let Outcome::Failed(error) = &outcome {
            log::warn!("device {name}: command rejected: {error}");
        }
        device.record_outcome(revision, outcome);
    }

    /// Ends a pending claim if `set` has changed. If the claim has succeeded, the command starts,
    /// unless it is too old and would switch the output on. Otherwise a client has overwritten it.
    fn resolve_claim(&mut self, now: Duration, name: &str, timing: Timing) {
        let keys = self.keys.device(name);
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(claim) = device.take_ended_claim(keys) else { return };
        let PendingClaim { revision, command, cause, received_at, is_overtaken } = claim;

        let is_claimed = keys.saved().is_some_and(|saved| saved.claimed == Some(revision.0));
        let is_too_old =
            timing == Timing::Late || is_overtaken || now > received_at + MAX_EVENT_AGE;
        let outcome = if is_claimed {
            self.start_claimed(now, name, command, cause, revision, is_too_old)
        } else {
            Some(Outcome::Failed(Failure::Replaced))
        };

        if let Some(outcome) = outcome {
            self.devices[name].record_outcome(revision, outcome);
        }
    }

    /// Starts a command whose claim has succeeded. Returns its outcome, if that is known already.
    fn start_claimed(
        &mut self,
        now: Duration,
        name: &str,
        command: Claimed,
        cause: Cause,
        revision: Revision,
        is_too_old: bool,
    ) -> Option<Outcome> {
        let action = match command {
            Claimed::Action(action) => action,
            Claimed::Toggle(predicted) => {
                self.devices[name].interpret(self.toggle_action(name)).unwrap_or(predicted)
            }
            Claimed::Number(_) if is_too_old => return Some(Outcome::Late),
            Claimed::Number(value) => {
                return Some(
                    self.apply_number(now, name, value, &cause.name(), Some(revision)).into(),
                );
            }
        };

        let may_switch_on =
            action.level().is_on() || action == Action::Auto || self.ends_lasting_off(name, action);
        if is_too_old && may_switch_on {
            return Some(Outcome::Late);
        }
        let waiter = Some(Waiter::Remote(revision));
        self.start_command(now, name, action, cause, waiter, Timing::Live)
            .err()
            .map(Outcome::Failed)
    }

    /// Like `accept_command`, for a virtual number.
    fn accept_number(&mut self, now: Duration, name: &str, timing: Timing) -> Option<Outcome> {
        let keys = self.keys.device(name);
        let device = self.devices.get_mut(name)?;
        let value = match device.number()?.interpret(keys) {
            Ok(value) => value,
            Err(error) => return Some(Outcome::Failed(error.into())),
        };

        let has_unknown_age = timing == Timing::Late || device.distrusts_snapshot();
        if has_unknown_age && (keys.is_leased() || !device.is_set_point()) {
            return Some(Outcome::Late);
        }

        let revision = keys.revision(KeyPart::Set);
        let client = keys.client();
        if !keys.is_leased() {
            return Some(self.apply_number(now, name, value, &client, Some(revision)).into());
        }
        device.claim(PendingClaim {
            revision,
            command: Claimed::Number(value),
            cause: Cause::Command(client, Some(revision)),
            received_at: now,
            is_overtaken: device.has_unpublished_command(keys),
        });
        None
    }

    /// Starts or claims the new command in `set`. Returns its outcome, if that is known already.
    fn accept_command(&mut self, now: Duration, name: &str, timing: Timing) -> Option<Outcome> {
        if let Err(error) = self.check_has_no_topic(name) {
            return Some(Outcome::Failed(error.into()));
        }
        if self.devices.get(name).is_some_and(|device| device.number().is_some()) {
            return self.accept_number(now, name, timing);
        }

        let parsed = match self.keys.device(name).command().cloned()? {
            Ok(StoredCommand::Action(action)) => Ok(action),
            Ok(StoredCommand::Toggle) if timing == Timing::Late => return Some(Outcome::Late),
            Ok(StoredCommand::Toggle) => Ok(self.toggle_action(name)),
            Ok(StoredCommand::Input(bias)) => {
                return Some(self.make_input(now, name, bias).into());
            }
            Ok(StoredCommand::Number(_)) => Err(InvalidCommand::NotANumber),
            Err(error) => Err(InvalidCommand::MalformedSet(error)),
        };

        let is_late = timing == Timing::Late;
        if (is_late && !self.may_run_late(name)) || self.may_predate_device(name) {
            return Some(Outcome::Late);
        }

        let action = match parsed.and_then(|action| self.interpret(now, name, action)) {
            Ok(Action::Pulse) if is_late => return Some(Outcome::Late),
            Ok(action) => action,
            Err(error) => return Some(Outcome::Failed(error.into())),
        };

        match self.start_or_claim(now, name, action, timing) {
            Ok(()) => None,
            Err(failure) => Some(Outcome::Failed(failure)),
        }
    }

    /// Tells whether the command in `set` may have been meant for an earlier device of this name.
    /// A command that only holds the output off is safe.
    fn may_predate_device(&self, name: &str) -> bool {
        let is_harmless = self.keys.device(name).action().is_some_and(|action| {
            action != Action::Auto
                && !action.level().is_on()
                && !self.ends_lasting_off(name, action)
        });
        !is_harmless && self.devices.get(name).is_some_and(|it| it.distrusts_snapshot())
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

        !self.is_command_rewound(name)
    }

    /// Tells whether this command could end the output's `off for` or `off keep` early. A plain
    /// "off" prolongs an `off for` after which the output would return.
    pub(super) fn ends_lasting_off(&self, name: &str, action: Action) -> bool {
        let Some(output) = self.devices.output(name) else { return false };
        match action {
            Action::Keep(Level::OFF) => false,
            Action::Level(Level::OFF) if output.will_return() => false,
            _ => output.has_lasting_off(),
        }
    }

    /// Starts the valid command in `set` if it needs no claim. Otherwise the next report claims it.
    fn start_or_claim(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
        timing: Timing,
    ) -> Result<(), Failure> {
        self.check_allowed(now, name, action)?;

        let keys = self.keys.device(name);
        let revision = keys.revision(KeyPart::Set);
        let cause = Cause::Command(keys.client(), Some(revision));

        // Only a level that would be restored anyway can safely be executed twice.
        let is_repeatable = match action {
            Action::Level(level) => !level.is_on() || self.devices.resumes_level(name),
            Action::Timed(..) | Action::Pulse | Action::Keep(_) | Action::Auto => false,
        };
        let is_toggle = keys.is_toggle();
        let needs_claim = is_toggle || !is_repeatable || keys.is_leased();

        if !needs_claim || self.config.bugs.has(DeviceBug::ActsWithoutClaim) {
            self.start_command(now, name, action, cause, Some(Waiter::Remote(revision)), timing)?;
        } else if let Some(device) = self.devices.get_mut(name) {
            device.claim(PendingClaim {
                revision,
                command: if is_toggle { Claimed::Toggle(action) } else { Claimed::Action(action) },
                cause,
                received_at: now,
                is_overtaken: device.has_unpublished_command(keys),
            });
        }
        Ok(())
    }

    /// Returns the device. For an unknown name, this adds a placeholder whose report can carry the
    /// error, within limits.
    fn device_or_missing(&mut self, now: Duration, name: &str) -> Option<&mut Device> {
        if !self.devices.contains(name)
            && name.len() <= MISSING_NAME_BYTES_MAX
            && self.devices.values().filter(|device| !device.exists()).count() < MISSING_MAX
        {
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
                device.simulate_press(now, revision, level);
                self.effects.push(Effect::SimulatePress(name.to_owned(), level));
            }
            Err(error) => device.record_outcome(revision, Outcome::Failed(error.into())),
        }
    }

    /// Checks that this device is an input, so that a press can be simulated.
    pub fn check_press(&self, name: &str) -> Result<(), InvalidCommand> {
        self.check_has_no_topic(name)?;
        match self.devices.get(name).map(|device| &device.spec().role) {
            Some(Role::Input(_) | Role::Counter(_)) => Ok(()),
            Some(Role::Sensor(_) | Role::Number(_)) => Err(InvalidCommand::PressOnSensor),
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

    /// The result of [`Effect::SimulatePress`].
    pub fn press_simulated(&mut self, name: &str, result: Result<(), EffectError>) {
        let Some(device) = self.devices.get_mut(name) else { return };
        if let Err(error) = result {
            device.fail_simulated_press(error);
        }
    }

    /// Ends a simulated press whose key was deleted.
    pub(super) fn release_press(&mut self, name: &str) {
        let Some(device) = self.devices.get_mut(name) else { return };
        if device.end_simulated_press() {
            self.effects.push(Effect::SimulatePress(name.to_owned(), Level::OFF));
        }
    }
}
