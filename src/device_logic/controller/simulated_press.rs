//! Simulates the press of an input for a client.
//!
//! The client writes a level to the input's key `press`. The board passes it to the simulated line,
//! and publishes the outcome in the input's report. Deleting the key releases the input.

use std::time::Duration;

use super::device::Role;
use super::{Controller, Effect};
use crate::{
    DeviceName, EffectError, Failure, InvalidCommand, KeyPart, Level, Outcome, parse_level,
};

/// How long a simulated line may take to show a press. A line that debounces may not show it at
/// all.
const PRESS_SETTLE_TIME: Duration = Duration::from_millis(50);

impl Controller {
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

    /// Checks that this device is an input, so that a press can be simulated.
    pub fn check_press(&self, name: &str) -> Result<(), InvalidCommand> {
        match self.devices.get(name).map(|device| &device.spec.role) {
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
            let revision = device.mailbox.completed;
            device.record_outcome(revision, Outcome::Failed(Failure::Driver(error)));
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
}
