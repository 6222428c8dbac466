//! Executes the calls of pigpio clients, which address lines by number instead of by device name.
//!
//! A free line becomes a device that is named after the line, such as `GPIO17`. A device from the
//! config keeps its direction and its rules, regardless of what a client requests.
//!
//! pigpio is a GPIO daemon whose protocol Solder serves. A line is *free* if no device in the
//! config uses it. A call that has no result returns `Ok(0)`.

use std::task::{Context, Poll, Waker};
use std::time::Duration;

use solder_control::device::Level;

use super::agent::DeviceAgent;
use super::handle::{LevelMask, PinCall, PinError};
use super::settings::{DeviceConfig, Drive, HardwareKind};

/// The number of bits in `LevelMask`.
const LINES: u32 = 32;

/// The maximum number of edges to process before a call returns. A line may change faster than its
/// edges are processed.
const EDGES_MAX: usize = 64;

impl DeviceAgent {
    /// Returns the device that uses this line.
    pub(super) fn device_on_line(&self, line: u32) -> Option<String> {
        let line = format!("GPIO{line}");
        self.devices.iter().find(|(_, device)| device.line == line).map(|(name, _)| name.clone())
    }

    /// Executes a call. Listeners receive all earlier edges before it returns, so a client can
    /// distinguish them from later edges.
    pub(super) fn pin_call(&mut self, now: Duration, call: PinCall) -> Result<u32, PinError> {
        let result = self.dispatch_call(now, call);
        self.run_controller();
        self.notify_listeners();
        // What the call has switched may have changed an input at the other end of a cable.
        for _ in 0..EDGES_MAX {
            let edge = self.lines.poll(&mut Context::from_waker(Waker::noop()));
            let Poll::Ready((name, change)) = edge else { break };
            self.line_changed(now, &name, change);
            self.run_controller();
            self.notify_listeners();
        }
        result
    }

    fn dispatch_call(&mut self, now: Duration, call: PinCall) -> Result<u32, PinError> {
        match call {
            PinCall::IsOutput(line) => Ok(self.is_output(line).into()),
            PinCall::MakeInput(line) => {
                let kind = HardwareKind::Input(Duration::ZERO);
                self.configure_line(line, DeviceConfig::is_output, |device| device.kind = kind)?;
                Ok(self.is_output(line).into())
            }
            PinCall::MakeOutput(line) => self.make_output(line),
            PinCall::Pull(line, bias) => {
                self.configure_line(line, |_| true, |device| device.bias = bias)
            }
            PinCall::Filter(line, microseconds) => {
                let kind = HardwareKind::Input(Duration::from_micros(microseconds.into()));
                self.configure_line(line, |device| !device.is_output(), |device| device.kind = kind)
            }
            PinCall::Read(line) => {
                // Change nothing, but open a free line as an input.
                self.configure_line(line, |_| false, |_| ())?;
                let level = self.device_on_line(line).and_then(|name| self.controller.level(&name));
                Ok(level.is_some_and(Level::is_on).into())
            }
            PinCall::Write(line, level) => {
                let name = self.require_output(line)?;
                self.write_level(now, &name, level)?;
                self.end_pulses(now, line)
            }
            PinCall::LevelMask => Ok(self.level_mask()),
            PinCall::SetDutyCycle(line, duty_cycle) => self.set_duty_cycle(now, line, duty_cycle),
            PinCall::DutyCycle(line) => self.duty_cycle(line),
            PinCall::SetServo(line, pulse) => self.set_servo(now, line, pulse),
            PinCall::Servo(line) => self.servo(line),
            PinCall::SetFrequency(line, hertz) => self.set_frequency(now, line, hertz),
            PinCall::Frequency(line) => Ok(self.frequency(line)),
        }
    }

    fn is_output(&self, line: u32) -> bool {
        self.device_on_line(line).is_some_and(|name| self.devices[&name].is_output())
    }

    fn make_output(&mut self, line: u32) -> Result<u32, PinError> {
        let kind = HardwareKind::Output(Drive::default());
        self.configure_line(line, |device| !device.is_output(), |device| device.kind = kind)
    }

    /// Makes the line an output if the config allows that, and returns the name of its device.
    pub(super) fn require_output(&mut self, line: u32) -> Result<String, PinError> {
        self.make_output(line)?;
        let name = self.device_on_line(line).ok_or(PinError::NoSuchLine)?;
        // The program may run on another machine.
        let is_allowed = self.devices[&name].is_output() && !self.controller.is_wires_only(&name);
        is_allowed.then_some(name).ok_or(PinError::NotPermitted)
    }

    /// Sets an output. The level is published to the cluster only once the client pauses.
    pub(super) fn write_level(
        &mut self,
        now: Duration,
        name: &str,
        level: Level,
    ) -> Result<(), PinError> {
        self.controller.write_pin(now, name, level).map_err(|_| PinError::NotPermitted)?;
        self.run_controller();
        Ok(())
    }

    /// Creates a device if the line is free. Then runs `change` on the device if `applies` is true,
    /// unless the config defines the device.
    fn configure_line(
        &mut self,
        line: u32,
        applies: fn(&DeviceConfig) -> bool,
        change: impl FnOnce(&mut DeviceConfig),
    ) -> Result<u32, PinError> {
        let name = self.device_on_line(line).unwrap_or_else(|| format!("GPIO{line}"));
        let before = self.devices.get(&name);
        let mut updated = before
            .cloned()
            .unwrap_or_else(|| DeviceConfig::new(&name, HardwareKind::Input(Duration::ZERO)));
        if applies(&updated) {
            change(&mut updated);
        }
        if self.configured.contains(&name) || before == Some(&updated) {
            return Ok(0);
        }
        self.lines.release(&name);
        self.controller.add(self.now(), &name, updated.spec());
        self.devices.insert(name.clone(), updated);
        self.run_controller();
        if !self.lines.is_open(&name) {
            // Another program has it, or there is no such line.
            self.controller.remove(&name);
            self.devices.remove(&name);
            let lines = self.lines.hardware.lines().unwrap_or_default();
            let exists = lines.iter().any(|listed| listed.name == name);
            return Err(if exists { PinError::NotPermitted } else { PinError::NoSuchLine });
        }
        Ok(0)
    }

    /// Sends changed levels to the listeners. A slow listener loses the oldest changes.
    pub(super) fn notify_listeners(&mut self) {
        let levels =
            if self.pins.listeners.is_empty() { self.pins.mask } else { self.level_mask() };
        if levels != self.pins.mask {
            self.pins.mask = levels;
            self.pins.listeners.retain(|listener| listener.force_send(levels).is_ok());
        }
    }

    fn level_mask(&self) -> LevelMask {
        let number = |device: &DeviceConfig| device.line.strip_prefix("GPIO")?.parse::<u32>().ok();
        let on =
            self.devices.iter().filter(|(name, _)| self.controller.level(name) > Some(Level::OFF));
        let bits = on.filter_map(|(_, device)| number(device)).filter(|line| *line < LINES);
        bits.fold(0, |levels, line| levels | 1 << line)
    }
}
