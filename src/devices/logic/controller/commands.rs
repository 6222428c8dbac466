//! Checks and starts commands. A *local* command has come from a client of this board, or as a
//! [call](crate::call). It needs no quorum. `device::last_command` orders the commands.
//!
//! A command can also turn a [free line](crate#terms) into a device: `input` makes the line an
//! input, and a level makes it an output. An output with a limit, `off for` or `off keep` is
//! *guarded*, and stays an output. If a pigpio client asks to make it an input, it goes off.

use std::time::Duration;

use solder_base::types::Revision;

use super::Controller;
use super::common::{Cause, Timing, Urgency};
use super::device::{Device, DeviceSpec, Dimming, Given, Role};
use super::interface::Effect;
use super::output::{Output, Waiter};
use crate::{
    Action, Bias, Command, DeviceBug, DeviceName, Failure, InvalidCommand, KeyPart, Level,
    LineMode, Number, OutputRules,
};

/// A pigpio client may blink an output. The level is published only after this long without a
/// write, unless another board depends on it.
const BLINK_QUIET: Duration = Duration::from_secs(2);

impl Controller {
    /// Returns the action that toggles an output.
    pub fn toggle_action(&self, name: &str) -> Action {
        let is_on = self.devices.output(name).is_some_and(|output| output.wanted().is_on());
        Action::Level(Level::from(!is_on))
    }

    /// Returns an output's `failsafe` level, or else "off".
    pub fn safe_level(&self, name: &str) -> Level {
        self.devices.output(name).map_or(Level::OFF, |output| output.settings().safe_level())
    }

    /// Returns an output's safe level for the time after this process has ended. Unlike
    /// `safe_level`, it is "off" for a guarded output.
    pub fn stopped_level(&self, name: &str) -> Level {
        self.devices.output(name).map_or(Level::OFF, Output::safe_level)
    }

    /// Tells whether `when-cut-off` makes this output reject commands from other machines now.
    pub fn is_wires_only(&self, name: &str) -> bool {
        !self.link.is_current()
            && self
                .devices
                .output(name)
                .is_some_and(|output| output.settings().wires_only_when_cut_off)
    }

    /// Tells whether a local command must be dropped, because it could undo a later command.
    /// A toggle, a press and a number have no `action`.
    pub fn is_overtaken(
        &self,
        now: Duration,
        name: &str,
        action: Option<Action>,
        given: Given,
    ) -> bool {
        let affected = self.affected_by(name, action);
        match given {
            Given::Ticket(None) => !self.config.bugs.has(DeviceBug::TicketOutlastsRestart),
            Given::Ticket(Some(at)) => affected.iter().any(|it| it.has_command_since(at)),
            Given::WithoutTicket { age } => {
                let is_harmless = action.is_some_and(|action| {
                    Command::Action(action).makes_safe(self.safe_level(name))
                        && !self.ends_lasting_off(name, action)
                });
                !is_harmless && affected.iter().any(|it| it.has_overtaken_delayed(now, age))
            }
        }
    }

    /// Returns the device, or all outputs of its interlock if the command may switch it on.
    fn affected_by(&self, name: &str, action: Option<Action>) -> Vec<&Device> {
        let Some(device) = self.devices.get(name) else { return Vec::new() };
        let may_switch_on = action.is_none_or(|action| action.level().is_on());

        match device.interlock_group().filter(|_| may_switch_on) {
            None => vec![device],
            group => self.devices.values().filter(|it| it.interlock_group() == group).collect(),
        }
    }

    /// Dates the command that has just started at its receipt by the client's board.
    pub fn backdate_command(&mut self, name: &str, received_at: Duration) {
        if let Some(device) = self.devices.get_mut(name) {
            device.backdate_last_command(received_at);
        }
    }

    /// Tells whether the commands and limits in the keys that have been delivered are in effect.
    pub fn has_acted_on_keys(&self, name: &str) -> bool {
        self.link.is_watching() && !self.is_claiming(name)
    }

    /// Starts a local command. [`Effect::Reply`] responds to it, unless it is rejected here.
    pub fn command(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
        by: &str,
        id: u64,
    ) -> Result<(), Failure> {
        let action = self.prepare_local(now, name, action, now)?;
        let cause = Cause::Command(by.to_owned(), None);
        self.start_command(now, name, action, cause, Some(Waiter::Local(id)), Timing::Live)?;
        self.devices[name].overtake_remote_commands();
        Ok(())
    }

    /// Like `command`, for a pigpio client. The reply does not wait until the level is saved.
    pub fn write_pin(
        &mut self,
        now: Duration,
        name: &str,
        level: Level,
        by: &str,
        id: u64,
    ) -> Result<(), Failure> {
        let is_read_remotely =
            self.keys.consumers().urgency_of(&DeviceName::new(&self.config.board, name))
                == Urgency::Control;
        let quiet_until = if is_read_remotely { now } else { now + BLINK_QUIET };

        let action = self.prepare_local(now, name, Action::Level(level), quiet_until)?;
        let cause = Cause::Command(by.to_owned(), None);
        self.start_command(now, name, action, cause, Some(Waiter::Pin(id)), Timing::Live)
    }

    /// Sets a virtual number for a client of this board. [`Effect::Reply`] responds to the command,
    /// unless it is rejected here.
    pub fn set_number(
        &mut self,
        now: Duration,
        name: &str,
        value: Number,
        by: &str,
        id: u64,
    ) -> Result<(), Failure> {
        self.check_has_no_topic(name)?;
        self.apply_number(now, name, value, by, None)?;
        self.effects.extend(self.replies.respond_to_number(
            now,
            id,
            &self.devices[name],
            &self.link,
        ));
        Ok(())
    }

    /// Like `set_number`, for a client of another board. That client reads the value from the
    /// cluster, so even a reading is published before the reply.
    pub fn set_shared_number(
        &mut self,
        now: Duration,
        name: &str,
        value: Number,
        by: &str,
        id: u64,
    ) -> Result<(), Failure> {
        self.check_has_no_topic(name)?;
        self.apply_number(now, name, value, by, None)?;

        let device = &mut self.devices[name];
        device.mark_changed(Urgency::Immediate);
        self.replies.respond_when_published(now, id, device);
        Ok(())
    }

    /// Interprets a local command, and holds back the device's reports until `until`.
    fn prepare_local(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
        until: Duration,
    ) -> Result<Action, InvalidCommand> {
        let action = self.interpret(now, name, action)?;

        let device = &mut self.devices[name];
        device.hold_reports_until(until);
        device.clear_error();
        Ok(action)
    }

    /// Rejects any command for a retired output, and a command that would switch an output on
    /// against its limit or during its rest.
    pub(super) fn check_allowed(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
    ) -> Result<(), Failure> {
        if self.retired.contains(name) {
            return Err(Failure::Reloading);
        }
        if !action.level().is_on() {
            return Ok(());
        }

        self.read_limit_inputs(name);
        match self.devices.output_mut(name) {
            Some(output) => output.check_may_be_on(now, &self.readings),
            None => Ok(()),
        }
    }

    /// Starts a command that `interpret` has accepted. If late, it may have run before a restart.
    pub(super) fn start_command(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
        cause: Cause,
        waiter: Option<Waiter>,
        timing: Timing,
    ) -> Result<(), Failure> {
        if self.is_stopping {
            return Err(Failure::ShuttingDown);
        }
        self.check_allowed(now, name, action)?;

        if let Some(device) = self.devices.get_mut(name) {
            device.record_command(now);
        }
        self.devices.interlocks().retry_others(name);

        if let Some(output) = self.devices.output_mut(name) {
            if timing == Timing::Live || !action.level().is_on() {
                output.admit_fresh_command(action);
            }
            output.start_command(now, action, cause, waiter);
        }
        Ok(())
    }

    /// Gives a virtual number its value. `revision` is that of a command from the key `set`.
    pub(super) fn apply_number(
        &mut self,
        now: Duration,
        name: &str,
        value: Number,
        by: &str,
        revision: Option<Revision>,
    ) -> Result<(), Failure> {
        if self.is_stopping {
            return Err(Failure::ShuttingDown);
        }
        if self.retired.contains(name) {
            return Err(Failure::Reloading);
        }
        let device = self
            .devices
            .get_mut(name)
            .filter(|device| device.exists())
            .ok_or(InvalidCommand::NoSuchDevice)?;
        let is_first = device.set_number(now, value, by, self.keys.consumers())?;
        device.record_command(now);
        if !device.is_set_point() {
            return Ok(());
        }

        // Even a local command that repeats the value is saved, so that other boards learn of it.
        let is_local = revision.is_none();
        if is_local {
            device.overtake_remote_commands();
        }
        if is_local || is_first || device.saved().value != Some(value) {
            device.save_set_point(
                value,
                revision,
                &self.stamp,
                is_first && !self.link.has_synced(),
            );
            self.state_files.save_now(now);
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
        if self.devices.output(name).is_none() {
            self.use_free_line(now, name, LineMode::Output)?;
        }
        self.devices[name].interpret(action)
    }

    /// Executes the command `input`. Programs use it to switch a line off when they exit, so a line
    /// that must stay an output goes off instead.
    pub(super) fn make_input(
        &mut self,
        now: Duration,
        name: &str,
        bias: Bias,
    ) -> Result<(), Failure> {
        if self.retired.contains(name) {
            return Err(Failure::Reloading);
        }
        let result = self.use_free_line(now, name, LineMode::Input(bias));
        if result == Err(InvalidCommand::IsGuarded) {
            self.cancel_return(name);
        }

        let is_on = self.devices.output(name).is_some_and(|output| output.wanted().is_on());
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
        self.check_has_no_topic(name)?;
        if let Some(number) = self.devices.get(name).and_then(|device| device.number()) {
            return Err(number.needs_number());
        }
        if self.config.devices.contains_key(name) {
            return match (self.devices.output(name), mode) {
                (None, LineMode::Input(_)) => Ok(()),
                (None, LineMode::Output) => Err(InvalidCommand::IsInput),
                (Some(_), _) => Err(InvalidCommand::IsOutput),
            };
        }
        let was_output = self.keys.device(name).saved().is_some();
        self.config.check_free_line(name, was_output, self.devices.iter().map(|(name, _)| name))?;

        let role = match mode {
            LineMode::Input(bias) => Role::Input(bias),
            LineMode::Output => Role::Output(OutputRules::default()),
        };
        if self.devices.get(name).is_none_or(|device| device.spec().role != role) {
            if self.is_guarded(name) {
                return Err(InvalidCommand::IsGuarded);
            }

            self.effects.push(Effect::Configure(name.to_owned(), mode));
            self.add(now, name, DeviceSpec::new(name, role, Dimming::Unsupported));
        }
        Ok(())
    }

    /// Tells whether this is an output with a limit, `off for` or `off keep`.
    pub fn is_guarded(&self, name: &str) -> bool {
        self.devices.output(name).is_some_and(Output::is_guarded)
    }
}
