//! Executes the calls of pigpio clients, which address lines by number instead of by device name.
//!
//! A free line becomes a device that is named after the line, such as `GPIO17`. A device from the
//! config keeps its direction and its rules, regardless of what a client requests.
//!
//! pigpio is a GPIO daemon whose protocol Solder serves. A line is *free* if no device in the
//! config uses it.

use std::time::Duration;

use solder_device_logic::{Level, ListedLine};

use super::agent::{DeviceAgent, ReplySender};
use super::gateway::CommandSender;
use super::handle::{LevelMask, LocalCommand, PinCall, PinError};
use super::pigpio::find_line;
use super::settings::{DeviceConfig, Drive, HardwareKind};

/// The response to a successful call that has no result.
const NO_RESULT: u32 = 0;

impl DeviceAgent {
    /// Returns the device that uses this line.
    pub(super) fn device_on_line(&self, line: u32) -> Option<String> {
        let mut devices = self.devices.iter();
        let (name, _) =
            devices.find(|(_, device)| self.pins.numbers.get(&device.line) == Some(line))?;
        Some(name.clone())
    }

    /// Executes a call. Listeners receive all earlier edges before it returns, so a client can
    /// distinguish them from later edges. If the call sets a level, `reply` receives the outcome.
    pub(super) fn pin_call(
        &mut self,
        now: Duration,
        call: PinCall,
        reply: &ReplySender,
    ) -> Result<u32, PinError> {
        let result = self.dispatch_call(now, call, reply);
        self.run_controller();
        self.notify_listeners();

        // What the call has switched may have changed an input at the other end of a cable.
        self.drain_edges();
        result
    }

    fn dispatch_call(
        &mut self,
        now: Duration,
        call: PinCall,
        reply: &ReplySender,
    ) -> Result<u32, PinError> {
        match call {
            PinCall::IsOutput(line) => Ok(self.is_output(line).into()),
            PinCall::MakeInput(line) => {
                self.make_input(now, line, reply)?;
                Ok(self.is_output(line).into())
            }
            PinCall::MakeOutput(line) => {
                self.make_output(line)?;
                Ok(NO_RESULT)
            }
            PinCall::Pull(line, bias) => {
                self.check_keeps_function(line)?;
                self.configure_line(line, |device| device.bias = bias)?;
                Ok(NO_RESULT)
            }
            PinCall::Filter(line, microseconds) => {
                Ok(self.set_debounce(line, Duration::from_micros(microseconds.into()))?.into())
            }
            PinCall::Read(line) => Ok(self.read_line(line)?.into()),
            PinCall::Write(line, level) => {
                let name = self.require_output(line)?;
                self.write_level(now, &name, level, reply)?;
                self.end_pulses(now, line)?;
                Ok(NO_RESULT)
            }
            PinCall::LevelMask => Ok(self.level_mask()),
            PinCall::SetDutyCycle(line, duty_cycle) => {
                self.set_duty_cycle(now, line, duty_cycle, reply)?;
                Ok(NO_RESULT)
            }
            PinCall::DutyCycle(line) => self.duty_cycle(line),
            PinCall::SetServo(line, pulse) => {
                self.set_servo(now, line, pulse, reply)?;
                Ok(NO_RESULT)
            }
            PinCall::Servo(line) => self.servo(line),
            PinCall::SetFrequency(line, hertz) => self.set_frequency(now, line, hertz, reply),
            PinCall::Frequency(line) => Ok(self.frequency(line)),
        }
    }

    fn is_output(&self, line: u32) -> bool {
        self.device_on_line(line).is_some_and(|name| self.devices[&name].is_output())
    }

    fn make_input(
        &mut self,
        now: Duration,
        line: u32,
        reply: &ReplySender,
    ) -> Result<(), PinError> {
        // Scripts rely on this call to switch a free line off when they exit. A guarded line (with
        // a limit, `off --for` or `off --keep`) stays an output, so it is switched off here.
        if let Some(name) = self.device_on_line(line)
            && !self.configured.contains(&name)
            && self.controller.is_guarded(&name)
        {
            self.controller.cancel_return(&name);
            if self.controller.level(&name).is_some_and(Level::is_on) {
                self.write_level(now, &name, Level::OFF, reply)?;
            }
        }

        self.configure_line(line, |device| {
            if device.is_output() {
                device.kind = HardwareKind::Input(Duration::ZERO);
            }
        })
    }

    fn make_output(&mut self, line: u32) -> Result<(), PinError> {
        self.configure_line(line, |device| {
            if !device.is_output() {
                device.kind = HardwareKind::Output(Drive::default());
            }
        })
    }

    /// Returns false unless the line is a free input of a real chip.
    fn set_debounce(&mut self, line: u32, debounce: Duration) -> Result<bool, PinError> {
        self.check_keeps_function(line)?;

        let mut is_applied = false;
        self.configure_line(line, |device| {
            if !device.is_output() {
                device.kind = HardwareKind::Input(debounce);
                is_applied = true;
            }
        })?;
        // Simulated lines ignore `debounce`.
        Ok(is_applied && !self.lines.is_simulated())
    }

    /// Returns whether the line is on.
    fn read_line(&mut self, line: u32) -> Result<bool, PinError> {
        // Change nothing, but open a free line as an input.
        self.check_keeps_function(line)?;
        self.configure_line(line, |_| ())?;

        let level = self.device_on_line(line).and_then(|name| self.controller.level(&name));
        level.map(Level::is_on).ok_or(PinError::NotPermitted)
    }

    /// Fails if the line has no device, and opening it as an input could change its function.
    fn check_keeps_function(&self, line: u32) -> Result<(), PinError> {
        if self.device_on_line(line).is_some() || self.listed_line(line)?.is_plain_input() {
            return Ok(());
        }
        Err(PinError::NotPermitted)
    }

    fn listed_line(&self, line: u32) -> Result<ListedLine, PinError> {
        let lines = self.lines.hardware.lines().unwrap_or_default();
        find_line(&lines, line).cloned().ok_or(PinError::NoSuchLine)
    }

    /// Makes the line an output if the config allows that, and returns the name of its device.
    pub(super) fn require_output(&mut self, line: u32) -> Result<String, PinError> {
        self.make_output(line)?;
        let name = self.device_on_line(line).ok_or(PinError::NoSuchLine)?;

        if !self.devices[&name].is_output() {
            return Err(PinError::NotPermitted);
        }
        Ok(name)
    }

    /// Sets an output. The level is published to the cluster only once the client pauses.
    pub(super) fn write_level(
        &mut self,
        now: Duration,
        name: &str,
        level: Level,
        reply: &ReplySender,
    ) -> Result<(), PinError> {
        self.start_command(
            now,
            name,
            LocalCommand::PinLevel(level),
            &CommandSender::pigpio(),
            reply,
        )
        .map_err(|_| PinError::NotPermitted)?;
        self.run_controller();

        // A program may switch a line thousands of times a second, so the history gets batches.
        self.has_switched = false;
        Ok(())
    }

    /// Creates an input device if the line has no device. Then applies `change` to the device,
    /// unless the config defines the device, or it has a limit, `off --for` or `off --keep`.
    /// Reopening such an output would end its override, and an input cannot be held off.
    fn configure_line(
        &mut self,
        line: u32,
        change: impl FnOnce(&mut DeviceConfig),
    ) -> Result<(), PinError> {
        let name = match self.device_on_line(line) {
            Some(name) => name,
            None => self.listed_line(line)?.name,
        };
        if self.configured.contains(&name) || self.controller.is_guarded(&name) {
            return Ok(());
        }

        let current = self.devices.get(&name);
        let mut updated = match current {
            Some(device) => device.clone(),
            None => DeviceConfig::new(&name, HardwareKind::Input(Duration::ZERO)),
        };
        change(&mut updated);
        if current == Some(&updated) {
            return Ok(());
        }

        // Reopening the line would release it from the safe level at which a reload holds it.
        if self.retiring.names.contains(&name) {
            return Err(PinError::NotPermitted);
        }
        self.open_free_line(&name, updated)
    }

    /// Opens a free line with new settings. Removes its device if that fails.
    fn open_free_line(&mut self, name: &str, device: DeviceConfig) -> Result<(), PinError> {
        self.lines.release(name);
        self.controller.add(self.now(), name, device.spec());
        self.devices.insert(name.to_owned(), device);
        self.run_controller();
        if self.lines.is_open(name) {
            return Ok(());
        }

        self.controller.remove(name);
        self.devices.remove(name);
        Err(PinError::NotPermitted)
    }

    /// Sends changed levels to the listeners. A slow listener loses the oldest changes.
    pub(super) fn notify_listeners(&mut self) {
        if self.pins.listeners.is_empty() {
            return;
        }

        let levels = self.level_mask();
        if levels != self.pins.mask {
            self.pins.mask = levels;
            self.pins.listeners.retain(|listener| listener.force_send(levels).is_ok());
        }
    }

    fn level_mask(&self) -> LevelMask {
        let mut mask = 0;
        for (name, device) in &self.devices {
            if let Some(line) = self.pins.numbers.get(&device.line)
                && line < LevelMask::BITS
                && self.controller.level(name).is_some_and(Level::is_on)
            {
                mask |= 1 << line;
            }
        }
        mask
    }
}
