//! The lines that the devices of this board have open.

use std::collections::BTreeMap;
use std::io;
use std::task::{Context, Poll};

use solder_control::device::{Level, ListedLine};

use super::hardware::{EdgeChange, Hardware, HardwareError, InputLine, OutputLine};
use super::settings::{DeviceConfig, GpioBackend};

pub(super) struct OpenLines {
    pub(super) hardware: Hardware,
    outputs: BTreeMap<String, Box<dyn OutputLine>>,
    /// In the order in which they are polled.
    inputs: Vec<(String, Box<dyn InputLine>)>,
}

impl OpenLines {
    pub(super) fn new(chips: &GpioBackend) -> OpenLines {
        OpenLines { hardware: Hardware::new(chips), outputs: BTreeMap::new(), inputs: Vec::new() }
    }

    /// Lists all lines of the board. A board whose devices are all LEDs or programs does not need
    /// any.
    pub(super) fn list(&self, are_needed: bool) -> Vec<ListedLine> {
        let level = if are_needed { log::Level::Warn } else { log::Level::Info };
        let failed = |error: &HardwareError| {
            log::log!(level, "cannot list the lines of this board: {error}")
        };
        self.hardware.lines().inspect_err(failed).unwrap_or_default()
    }

    /// Sets an output. If its line is not open or does not respond, this opens it with that level.
    pub(super) fn drive(
        &mut self,
        name: &str,
        device: &DeviceConfig,
        level: Level,
    ) -> Result<(), HardwareError> {
        if self.outputs.get_mut(name).is_some_and(|line| line.set(level).is_ok()) {
            return Ok(());
        }
        self.release(name);
        self.outputs.insert(name.to_owned(), self.hardware.open_output(name, device, level)?);
        Ok(())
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
        self.inputs.push((name.to_owned(), line));
        Ok(is_on)
    }

    pub(super) fn is_simulated(&self) -> bool {
        matches!(self.hardware, Hardware::Simulated(_))
    }

    pub(super) fn is_open(&self, name: &str) -> bool {
        self.outputs.contains_key(name) || self.inputs.iter().any(|(other, _)| other == name)
    }

    /// Tells whether an output has levels between off and on. `None`: its line is not open.
    pub(super) fn is_dimmable(&self, name: &str) -> Option<bool> {
        self.outputs.get(name).map(|line| line.is_dimmable())
    }

    pub(super) fn release(&mut self, name: &str) {
        self.outputs.remove(name);
        self.inputs.retain(|(other, _)| other != name);
    }

    /// Returns the next change of an input, or the next device that has lost its line.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<(String, io::Result<EdgeChange>)> {
        for index in 0..self.inputs.len() {
            if let Poll::Ready(change) = self.inputs[index].1.poll_change(context) {
                let name = self.inputs[index].0.clone();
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

    use solder_control::device::LineMode;

    use super::*;

    /// A line of an expander that was unplugged.
    struct Unplugged;

    fn gone() -> io::Error {
        io::Error::other("no such device")
    }

    impl InputLine for Unplugged {
        fn is_on(&self) -> io::Result<bool> {
            Err(gone())
        }

        fn poll_change(&mut self, _: &mut Context<'_>) -> Poll<io::Result<EdgeChange>> {
            Poll::Ready(Err(gone()))
        }
    }

    impl OutputLine for Unplugged {
        fn set(&mut self, _: Level) -> io::Result<()> {
            Err(gone())
        }
    }

    #[test]
    fn inputs_take_turns() {
        let mut lines = OpenLines::new(&GpioBackend::Simulated(Vec::new()));
        lines.inputs.extend(
            ["a", "b"].map(|name| (name.to_owned(), Box::new(Unplugged) as Box<dyn InputLine>)),
        );
        let names = [(); 3]
            .map(|()| lines.poll(&mut Context::from_waker(Waker::noop())).map(|(name, _)| name));
        assert_eq!(names, ["a", "b", "a"].map(|name| Poll::Ready(name.to_owned())));
    }

    #[test]
    fn an_output_that_does_not_respond_is_opened_again() {
        let mut lines = OpenLines::new(&GpioBackend::Simulated(Vec::new()));
        lines.outputs.insert("lamp".to_owned(), Box::new(Unplugged));
        lines
            .drive("lamp", &DeviceConfig::free_line("GPIO28", LineMode::Output), Level::ON)
            .expect_err("there is no such line");
        assert!(!lines.is_open("lamp"));
        lines
            .drive("lamp", &DeviceConfig::free_line("GPIO6", LineMode::Output), Level::ON)
            .expect("the line is free");
        assert!(lines.is_open("lamp"));
    }
}
