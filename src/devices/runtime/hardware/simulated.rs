//! Simulated hardware, for trying Solder on any machine. It has the 28 lines of a Raspberry Pi, and
//! accepts any LED or PWM channel.
//!
//! Each line has a *button*, which a command can press. The config can connect two lines with a
//! *cable*, so that an output drives an input.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::{io, iter};

use solder_device_logic::{Level, ListedLine, direction};

use super::{EdgeChange, HardwareError, InputLine, OutputLine};
use crate::Bias;
use crate::settings::DeviceConfig;

const LABEL: &str = "simulated";
const LINES: usize = 28;

/// Accepts `GPIO17` and `simulated:17`.
fn line_offset(line: &str) -> Result<usize, HardwareError> {
    let found = (0..LINES)
        .find(|number| line == format!("GPIO{number}") || line == format!("{LABEL}:{number}"));
    found.ok_or_else(|| HardwareError::NoSuchSimulatedLine { line: line.to_owned() })
}

pub(super) fn line_address(device: &DeviceConfig) -> Result<String, HardwareError> {
    Ok(format!("{LABEL}:{}", line_offset(&device.line)?))
}

#[derive(Clone)]
pub(crate) struct SimulatedChip(Rc<RefCell<ChipState>>);

struct ChipState {
    /// Each cable is listed in both directions.
    cables: Vec<(usize, usize)>,
    lines: [Pin; LINES],
}

#[derive(Default)]
struct Pin {
    /// The level that this process drives, if the line is an output.
    driven: Option<bool>,
    /// The button on this line is pressed.
    is_pressed: bool,
    /// Its level while nothing drives or pulls it.
    floats_high: bool,
    bias: Bias,
    is_high: bool,
    is_output: bool,
    /// The user of the line, if the line is claimed.
    consumer: Option<String>,
    /// How often the voltage has changed.
    edges: u32,
    waker: Option<Waker>,
}

impl Pin {
    /// Returns whether the pull resistor pulls the line high. `None`: there is no resistor.
    fn pull(&self) -> Option<bool> {
        match self.bias {
            Bias::PullUp => Some(true),
            Bias::PullDown => Some(false),
            Bias::None | Bias::AsIs => None,
        }
    }

    /// A pressed button connects the line to the opposite of its idle voltage.
    fn button_level(&self) -> Option<bool> {
        if !self.is_pressed {
            return None;
        }

        let idles_high = self.pull().unwrap_or(self.floats_high);
        Some(!idles_high)
    }

    fn set_voltage(&mut self, is_high: bool) {
        if self.is_high == is_high {
            return;
        }

        self.is_high = is_high;
        self.edges = self.edges.wrapping_add(1);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn claim(&mut self, name: &str, device: &DeviceConfig) {
        self.consumer = Some(format!("solder {name}"));
        self.is_output = device.is_output();
        // An unconnected input reads as off.
        self.floats_high = device.is_active_low && !self.is_output;

        if self.is_output {
            self.is_pressed = false;
        }
        if device.bias != Bias::AsIs {
            self.bias = device.bias;
        }
    }

    /// Like a real line, it keeps its pull resistor, and its button stays pressed or released.
    fn release(&mut self) {
        self.consumer = None;
        self.is_output = false;
        self.driven = None;
    }
}

impl ChipState {
    /// Computes a line's voltage. An output wins over a button, and a button wins over a pull
    /// resistor. The line's own pull wins over a pull at the other end of a cable.
    fn is_high(&self, line: usize) -> bool {
        let driven = self.connected_pins(line).find_map(|pin| pin.driven);
        let pressed = self.connected_pins(line).find_map(Pin::button_level);
        let pulled = self.connected_pins(line).find_map(Pin::pull);

        driven.or(pressed).or(pulled).unwrap_or(self.lines[line].floats_high)
    }

    /// Returns the line's own pin, and then the pins at the other ends of its cables.
    fn connected_pins(&self, line: usize) -> impl Iterator<Item = &Pin> {
        let other_ends =
            self.cables.iter().filter(move |(from, _)| *from == line).map(|(_, to)| *to);
        iter::once(line).chain(other_ends).map(|line| &self.lines[line])
    }

    /// Changes one pin, and then updates the voltages of all lines.
    fn update_pin(&mut self, line: usize, change: impl FnOnce(&mut Pin)) {
        change(&mut self.lines[line]);

        for line in 0..LINES {
            let is_high = self.is_high(line);
            self.lines[line].set_voltage(is_high);
        }
    }
}

/// An LED or a PWM channel. No line is connected to it, so it need not remember its level.
pub(super) struct SimulatedDimmer;

impl OutputLine for SimulatedDimmer {
    fn set(&mut self, _: Level) -> io::Result<()> {
        Ok(())
    }

    fn is_dimmable(&self) -> bool {
        true
    }
}

impl SimulatedChip {
    /// Connects each pair of lines with a cable. Ignores pairs with an unknown line.
    pub(super) fn new(pairs: &[(String, String)]) -> SimulatedChip {
        let mut cables = Vec::new();
        for (first, second) in pairs {
            let Ok(first) = line_offset(first) else { continue };
            let Ok(second) = line_offset(second) else { continue };
            cables.push((first, second));
            cables.push((second, first));
        }

        SimulatedChip(Rc::new(RefCell::new(ChipState { cables, lines: Default::default() })))
    }

    pub(super) fn lines(&self) -> Vec<ListedLine> {
        let chip = self.0.borrow();

        let mut lines = Vec::with_capacity(LINES);
        for (number, pin) in chip.lines.iter().enumerate() {
            lines.push(ListedLine {
                name: format!("GPIO{number}"),
                address: format!("{LABEL}:{number}"),
                direction: direction(pin.is_output),
                consumer: pin.consumer.clone().unwrap_or_default(),
                ..ListedLine::default()
            });
        }
        lines
    }

    /// Claims the line of a device.
    pub(super) fn request(
        &self,
        name: &str,
        device: &DeviceConfig,
    ) -> Result<SimulatedLine, HardwareError> {
        let line = line_offset(&device.line)?;
        let mut chip = self.0.borrow_mut();
        if let Some(consumer) = &chip.lines[line].consumer {
            return Err(HardwareError::LineInUse {
                line: format!("GPIO{line}"),
                consumer: consumer.clone(),
            });
        }

        chip.update_pin(line, |pin| pin.claim(name, device));
        let edges = chip.lines[line].edges;
        Ok(SimulatedLine { chip: self.clone(), line, is_active_low: device.is_active_low, edges })
    }

    /// Claims the line of an output, and sets it to `level`.
    pub(super) fn output(
        &self,
        name: &str,
        device: &DeviceConfig,
        level: Level,
    ) -> Result<SimulatedLine, HardwareError> {
        let mut opened = self.request(name, device)?;
        opened.set(level).expect("setting a simulated line cannot fail");
        Ok(opened)
    }

    /// Presses or releases a button that is connected to an input.
    pub(super) fn simulate_press(
        &self,
        device: &DeviceConfig,
        level: Level,
    ) -> Result<(), HardwareError> {
        let line = line_offset(&device.line)?;
        self.0.borrow_mut().update_pin(line, |pin| pin.is_pressed = level.is_on());
        Ok(())
    }
}

/// A claimed line. Dropping it releases the line.
pub(super) struct SimulatedLine {
    chip: SimulatedChip,
    line: usize,
    is_active_low: bool,
    /// The number of changes that have been reported.
    edges: u32,
}

impl Drop for SimulatedLine {
    fn drop(&mut self) {
        self.chip.0.borrow_mut().update_pin(self.line, Pin::release);
    }
}

impl OutputLine for SimulatedLine {
    fn set(&mut self, level: Level) -> io::Result<()> {
        let is_high = level.is_on() != self.is_active_low;
        self.chip.0.borrow_mut().update_pin(self.line, |pin| pin.driven = Some(is_high));
        Ok(())
    }
}

impl InputLine for SimulatedLine {
    fn is_on(&self) -> io::Result<bool> {
        Ok(self.chip.0.borrow().lines[self.line].is_high != self.is_active_low)
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<io::Result<EdgeChange>> {
        let mut chip = self.chip.0.borrow_mut();
        let pin = &mut chip.lines[self.line];

        let edges = pin.edges.wrapping_sub(self.edges);
        if edges == 0 {
            pin.waker = Some(context.waker().clone());
            return Poll::Pending;
        }

        self.edges = pin.edges;
        Poll::Ready(Ok(EdgeChange { is_on: pin.is_high != self.is_active_low, edges }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::settings::{Drive, HardwareKind};

    fn output(line: &str) -> DeviceConfig {
        DeviceConfig::new(line, HardwareKind::Output(Drive::PushPull))
    }

    fn input(line: &str) -> DeviceConfig {
        DeviceConfig::new(line, HardwareKind::Input(Duration::ZERO))
    }

    fn change(line: &mut SimulatedLine) -> Option<EdgeChange> {
        match line.poll_change(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(change) => Some(change.expect("a line in memory")),
            Poll::Pending => None,
        }
    }

    fn is_on(line: &SimulatedLine) -> bool {
        line.is_on().expect("in memory")
    }

    #[test]
    fn inputs_report_edges_from_cables_and_buttons() {
        let chip = SimulatedChip::new(&[("GPIO22".into(), "GPIO27".into())]);
        let mut lamp = chip.output("lamp", &output("GPIO22"), Level::OFF).expect("free");
        let mut sensor = chip.request("sensor", &input("GPIO27")).expect("free");
        let active_low = DeviceConfig { is_active_low: true, ..input("GPIO5") };
        let mut inverted = chip.request("low", &active_low).expect("free");
        assert_eq!(change(&mut sensor), None);
        assert!(!is_on(&inverted));

        lamp.set(Level::ON).expect("in memory");
        assert_eq!(change(&mut sensor), Some(EdgeChange { is_on: true, edges: 1 }));

        lamp.set(Level::OFF).expect("in memory");
        lamp.set(Level::ON).expect("in memory");
        assert_eq!(change(&mut sensor), Some(EdgeChange { is_on: true, edges: 2 }));
        assert_eq!(change(&mut sensor), None);

        chip.simulate_press(&active_low, Level::ON).expect("a line");
        assert_eq!(change(&mut inverted), Some(EdgeChange { is_on: true, edges: 1 }));
    }

    #[test]
    fn a_pull_resistor_applies_only_if_nothing_is_stronger() {
        let chip = SimulatedChip::new(&[("GPIO22".into(), "GPIO27".into())]);
        let pulled = |line: &str, bias| {
            chip.request("x", &DeviceConfig { bias, ..input(line) }).expect("free")
        };

        let up = pulled("GPIO22", Bias::PullUp);
        let down = pulled("GPIO27", Bias::PullDown);
        assert!(is_on(&up) && !is_on(&down), "each line's own pull wins");

        drop(down);
        let floating = pulled("GPIO27", Bias::None);
        assert!(is_on(&floating));

        drop(floating);
        let _low = chip.output("y", &output("GPIO27"), Level::OFF).expect("free");
        assert!(!is_on(&up), "an output is stronger");
    }

    #[test]
    fn a_button_drives_its_line_only_while_it_is_pressed() {
        let chip = SimulatedChip::new(&[("GPIO5".into(), "GPIO6".into())]);
        for (bias, is_active_low, idle) in [
            (Bias::PullUp, false, true),
            (Bias::PullUp, true, false),
            (Bias::PullDown, false, false),
            (Bias::None, false, false),
            (Bias::None, true, false),
        ] {
            let device = DeviceConfig { bias, is_active_low, ..input("GPIO5") };
            let mut button = chip.request("button", &device).expect("free");
            let mut other = chip
                .request("other", &DeviceConfig { is_active_low, ..input("GPIO6") })
                .expect("free");
            assert_eq!(is_on(&button), idle, "{device:?}");

            for level in [Level::ON, Level::OFF] {
                chip.simulate_press(&device, level).expect("a line");
                let expected = Some(EdgeChange { is_on: level.is_on() != idle, edges: 1 });
                assert_eq!(change(&mut button), expected, "{device:?} {level}");
                assert_eq!(change(&mut other), expected, "{device:?} {level}");
            }
        }
    }

    #[test]
    fn a_line_keeps_its_level_when_it_is_requested_again() {
        let chip = SimulatedChip::new(&[("GPIO5".into(), "GPIO6".into())]);
        let device = DeviceConfig { bias: Bias::PullUp, ..input("GPIO5") };
        let mut other = chip.request("other", &input("GPIO6")).expect("free");

        drop(chip.request("button", &device).expect("free"));
        assert_eq!(change(&mut other), Some(EdgeChange { is_on: true, edges: 1 }));

        let button = chip.request("button", &input("GPIO5")).expect("free");
        chip.simulate_press(&device, Level::ON).expect("a line");
        drop(button);

        let button = chip.request("button", &device).expect("free");
        assert!(!is_on(&button), "still pressed");
        drop(button);
        assert_eq!(change(&mut other), Some(EdgeChange { is_on: false, edges: 1 }));
    }

    #[test]
    fn a_line_has_one_user() {
        let chip = SimulatedChip::new(&[]);
        let line =
            |name: &str| chip.lines().into_iter().find(|line| line.name == name).expect("a line");
        let lamp = chip.output("lamp", &output("GPIO22"), Level::OFF).expect("free");

        let error = chip.output("other", &output("GPIO22"), Level::OFF).err().expect("in use");
        assert_eq!(error.to_string(), "GPIO22 is in use by \"solder lamp\"");
        assert_eq!(line("GPIO22").consumer, "solder lamp");

        drop(lamp);
        assert_eq!(line("GPIO22").consumer, "");
    }

    #[test]
    fn rejects_an_unknown_line() {
        let chip = SimulatedChip::new(&[]);

        let error = chip.request("x", &input("GPIO28")).err().expect("no such line");

        assert!(error.to_string().contains("GPIO0 to GPIO27"), "{error}");
    }
}
