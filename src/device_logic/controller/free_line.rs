//! Turns a [free line](crate#terms) into a device.
//!
//! The command `input` makes the line an input, and a command for a level makes it an output. An
//! output with a limit, `off for` or `off keep` is *guarded*, and stays an output. If a pigpio
//! client asks to make it an input, it goes off.

use std::time::Duration;

use super::cause::Cause;
use super::device::{DeviceSpec, Dimming, Role};
use super::observation::Timing;
use super::{Controller, Effect};
use crate::{
    Action, Bias, DeviceName, Failure, InvalidCommand, KeyPart, Level, LineMode, OutputRules,
};

impl Controller {
    /// Executes the command `input`. Programs use it to switch a line off when they exit, so a line
    /// that must stay an output goes off instead.
    pub(super) fn make_input(
        &mut self,
        now: Duration,
        name: &str,
        bias: Bias,
    ) -> Result<(), Failure> {
        if self.retired.names.contains(name) {
            return Err(Failure::Reloading);
        }
        let result = self.use_free_line(now, name, LineMode::Input(bias));

        let is_on = self.output(name).is_some_and(|output| output.wanted().is_on());
        if result == Err(InvalidCommand::IsGuarded) && is_on {
            let keys = self.keys.device(name);
            let cause = Cause::Command(keys.client(), Some(keys.revision(KeyPart::Set)));
            self.start_command(now, name, Action::Level(Level::OFF), cause, None, Timing::Live)?;
        }
        Ok(result?)
    }

    /// Makes a free line an input or an output. A configured device cannot be changed: asking a
    /// configured input to be an input does nothing, and all other requests fail.
    pub(super) fn use_free_line(
        &mut self,
        now: Duration,
        name: &str,
        mode: LineMode,
    ) -> Result<(), InvalidCommand> {
        if let Some(number) = self.devices.get(name).and_then(|device| device.number.as_ref()) {
            return Err(number.needs_number());
        }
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
