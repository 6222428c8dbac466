//! The lines that the devices of this board have open.
//!
//! A *line* is a GPIO pin, or an LED or PWM channel that is driven like one. Lines are stored under
//! the name of their device. Dropping a line releases it.

use std::collections::BTreeMap;
use std::io;
use std::task::{Context, Poll};

use solder_device_logic::{Level, ListedLine};

use super::hardware::{ChipBindings, EdgeChange, Hardware, HardwareError, InputLine, OutputLine};
use super::settings::{DeviceConfig, GpioBackend};

pub(super) struct OpenLines {
    pub(super) hardware: Hardware,
    outputs: BTreeMap<String, Box<dyn OutputLine>>,
    /// In the order in which they are polled.
    inputs: Vec<OpenInput>,
}

struct OpenInput {
    name: String,
    line: Box<dyn InputLine>,
}

impl OpenLines {
    pub(super) fn new(chips: &GpioBackend, bindings: ChipBindings) -> OpenLines {
        let hardware = Hardware::new(chips, bindings);
        OpenLines { hardware, outputs: BTreeMap::new(), inputs: Vec::new() }
    }

    /// Lists all GPIO lines of the board. A failure is a warning only if lines `are_needed`. A
    /// board whose devices are all LEDs or programs does not need any.
    pub(super) fn list(&self, are_needed: bool) -> Vec<ListedLine> {
        match self.hardware.lines() {
            Ok(lines) => lines,
            Err(error) => {
                let level = if are_needed { log::Level::Warn } else { log::Level::Info };
                log::log!(level, "cannot list the lines of this board: {error}");
                Vec::new()
            }
        }
    }

    /// Returns the `chip:offset` name of a device's GPIO line, which is the same for all names of
    /// that line. `None`: the device has no line, or the line does not exist.
    pub(super) fn address(&self, device: &DeviceConfig) -> Option<String> {
        self.hardware.address(device)
    }

    /// Sets an output. If its line is not open or does not respond, this opens it with that level.
    /// `safe` is its level while no process controls it.
    pub(super) fn drive(
        &mut self,
        name: &str,
        device: &DeviceConfig,
        level: Level,
        safe: Level,
    ) -> Result<(), HardwareError> {
        if let Some(line) = self.outputs.get_mut(name) {
            let result = line.set(level);
            if result.is_ok() {
                return Ok(());
            }
        }

        self.release(name);
        let line = self.hardware.open_output(name, device, level, safe)?;
        self.outputs.insert(name.to_owned(), line);
        Ok(())
    }

    pub(super) fn set_safe_level(&mut self, name: &str, safe: Level) {
        if let Some(line) = self.outputs.get_mut(name) {
            line.set_safe_level(safe);
        }
    }

    /// Opens the line of an input, and returns whether it is on.
    pub(super) fn open_input(
        &mut self,
        name: &str,
        device: &DeviceConfig,
    ) -> Result<bool, HardwareError> {
        self.release(name);
        let line = self.hardware.open_input(name, device)?;
        let is_on = line
            .is_on()
            .map_err(|error| HardwareError::ReadLine { line: device.line.clone(), error })?;

        self.inputs.push(OpenInput { name: name.to_owned(), line });
        Ok(is_on)
    }

    pub(super) fn is_simulated(&self) -> bool {
        matches!(self.hardware, Hardware::Simulated(_))
    }

    pub(super) fn is_open(&self, name: &str) -> bool {
        self.outputs.contains_key(name) || self.inputs.iter().any(|input| input.name == name)
    }

    /// Tells whether an output has levels between off and on. `None`: its line is not open.
    pub(super) fn is_dimmable(&self, name: &str) -> Option<bool> {
        self.outputs.get(name).map(|line| line.is_dimmable())
    }

    pub(super) fn release(&mut self, name: &str) {
        self.outputs.remove(name);
        self.inputs.retain(|input| input.name != name);
    }

    /// Returns the next change of an input, or the next device that has lost its line.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<(String, io::Result<EdgeChange>)> {
        for (index, input) in self.inputs.iter_mut().enumerate() {
            if let Poll::Ready(change) = input.line.poll_change(context) {
                let name = input.name.clone();
                // This input is polled last next time, so that it cannot starve the others.
                self.inputs.rotate_left(index + 1);
                return Poll::Ready((name, change));
            }
        }

        for (name, output) in &mut self.outputs {
            if let Poll::Ready(error) = output.poll_lost(context) {
                return Poll::Ready((name.clone(), Err(error)));
            }
        }

        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use solder_device_logic::LineMode;

    use super::*;

    /// A line of an expander that was unplugged.
    struct Unplugged;

    fn no_such_device() -> io::Error {
        io::Error::other("no such device")
    }

    impl InputLine for Unplugged {
        fn is_on(&self) -> io::Result<bool> {
            Err(no_such_device())
        }

        fn poll_change(&mut self, _: &mut Context<'_>) -> Poll<io::Result<EdgeChange>> {
            Poll::Ready(Err(no_such_device()))
        }
    }

    impl OutputLine for Unplugged {
        fn set(&mut self, _: Level) -> io::Result<()> {
            Err(no_such_device())
        }
    }

    #[test]
    fn inputs_take_turns() {
        let mut lines = OpenLines::new(&GpioBackend::Simulated(Vec::new()), ChipBindings::new());
        for name in ["a", "b"] {
            lines.inputs.push(OpenInput { name: name.to_owned(), line: Box::new(Unplugged) });
        }

        let mut context = Context::from_waker(Waker::noop());
        for expected in ["a", "b", "a"] {
            let name = lines.poll(&mut context).map(|(name, _)| name);
            assert_eq!(name, Poll::Ready(expected.to_owned()));
        }
    }

    #[test]
    fn an_output_that_does_not_respond_is_opened_again() {
        let mut lines = OpenLines::new(&GpioBackend::Simulated(Vec::new()), ChipBindings::new());
        lines.outputs.insert("lamp".to_owned(), Box::new(Unplugged));

        let missing = DeviceConfig::free_line("GPIO28", LineMode::Output);
        lines.drive("lamp", &missing, Level::ON, Level::OFF).expect_err("there is no such line");
        assert!(!lines.is_open("lamp"));

        let free = DeviceConfig::free_line("GPIO6", LineMode::Output);
        lines.drive("lamp", &free, Level::ON, Level::OFF).expect("the line is free");
        assert!(lines.is_open("lamp"));
    }
}
