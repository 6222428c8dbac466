//! A chip in memory with the 28 lines of a Raspberry Pi, and any LED and PWM channel, for trying things out on any machine.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use super::{Change, InputLine, OutputLine};
use crate::{
    device::{Level, ListedLine, direction},
    devices::{Bias, settings::Device},
};

const LABEL: &str = "simulated";
const LINES: usize = 28;

fn line_of(device: &Device) -> String {
    match device.line.strip_prefix("simulated:") {
        Some(offset) => format!("GPIO{offset}"),
        None => device.line.clone(),
    }
}

#[derive(Clone)]
pub(in crate::devices) struct Simulated(Rc<RefCell<Chip>>);

struct Chip {
    wires: Vec<(String, String)>,
    lines: BTreeMap<String, Pin>,
}

#[derive(Default)]
struct Pin {
    /// What this process drives it to, as an output.
    driven: Option<bool>,
    /// The button that is connected is pressed.
    is_pressed: bool,
    /// Its level while nothing drives or pulls it.
    floats_high: bool,
    bias: Bias,
    is_high: bool,
    is_output: bool,
    user: Option<String>,
    /// How often the voltage has changed.
    edges: u32,
    waker: Option<Waker>,
}

impl Pin {
    fn pull(&self) -> Option<bool> {
        match self.bias {
            Bias::PullUp => Some(true),
            Bias::PullDown => Some(false),
            Bias::None | Bias::AsIs => None,
        }
    }

    /// A button connects the line with the voltage that it does not have by itself.
    fn contact(&self) -> Option<bool> {
        self.is_pressed.then(|| !self.pull().unwrap_or(self.floats_high))
    }
}

impl Chip {
    fn ends(&self, line: &str) -> Vec<&Pin> {
        let ends = self.wires.iter().flat_map(|(one, other)| [(one, other), (other, one)]);
        ends.filter(|(own, _)| *own == line).filter_map(|(_, end)| self.lines.get(end)).collect()
    }

    /// What drives a line is stronger than any pull, and its own pull is stronger than one at the other end.
    fn is_high(&self, line: &str) -> bool {
        let (own, ends) = (&self.lines[line], self.ends(line));
        let first =
            |level: fn(&Pin) -> Option<bool>| level(own).or_else(|| ends.iter().find_map(|end| level(end)));
        let driven = first(|pin| pin.driven).or_else(|| first(Pin::contact));
        driven.or_else(|| first(Pin::pull)).unwrap_or(own.floats_high)
    }

    fn change(&mut self, line: &str, change: impl FnOnce(&mut Pin)) {
        if let Some(pin) = self.lines.get_mut(line) {
            change(pin);
        }
        let levels: Vec<(String, bool)> =
            self.lines.keys().map(|line| (line.clone(), self.is_high(line))).collect();
        for (line, is_high) in levels {
            let pin = self.lines.get_mut(&line).expect("it is there");
            if pin.is_high != is_high {
                (pin.is_high, pin.edges) = (is_high, pin.edges.wrapping_add(1));
                pin.waker.take().into_iter().for_each(Waker::wake);
            }
        }
    }
}

/// An LED or a PWM channel. No line is connected to it, so it need not remember its level.
pub(super) struct Dimmer;

impl OutputLine for Dimmer {
    fn set(&mut self, _: Level) -> io::Result<()> {
        Ok(())
    }

    fn has_levels(&self) -> bool {
        true
    }
}

impl Simulated {
    pub(super) fn new(pairs: &[(String, String)]) -> Simulated {
        let names = (0..LINES).map(|line| format!("GPIO{line}"));
        let lines = names.map(|name| (name, Pin::default())).collect();
        Simulated(Rc::new(RefCell::new(Chip { wires: pairs.to_vec(), lines })))
    }

    pub(super) fn lines(&self) -> Vec<ListedLine> {
        let chip = self.0.borrow();
        let line = |number: usize| {
            let (name, place) = (format!("GPIO{number}"), format!("{LABEL}:{number}"));
            let pin = &chip.lines[&name];
            let user = pin.user.clone().unwrap_or_default();
            ListedLine { name, place, direction: direction(pin.is_output), user }
        };
        (0..LINES).map(line).collect()
    }

    fn take(&self, name: &str, device: &Device) -> Result<Taken, String> {
        let line = line_of(device);
        let mut chip = self.0.borrow_mut();
        match chip.lines.get(&line) {
            None => return Err(format!("there is no line {line}: the simulated ones are GPIO0 to GPIO27")),
            Some(Pin { user: Some(user), .. }) => return Err(format!("{line} is in use by {user:?}")),
            Some(_) => {}
        }
        chip.change(&line, |pin| {
            pin.user = Some(format!("solder {name}"));
            pin.is_output = device.is_output();
            pin.floats_high = device.is_active_low && !pin.is_output;
            pin.is_pressed &= !pin.is_output;
            if device.bias != Bias::AsIs {
                pin.bias = device.bias;
            }
        });
        Ok(Taken { chip: self.clone(), line, is_active_low: device.is_active_low, edges: 0 })
    }

    pub(super) fn output(&self, name: &str, device: &Device, level: Level) -> Result<Taken, String> {
        let mut taken = self.take(name, device)?;
        taken.set(level).expect("a line in memory");
        Ok(taken)
    }

    pub(super) fn input(&self, name: &str, device: &Device) -> Result<Taken, String> {
        let mut taken = self.take(name, device)?;
        taken.edges = self.0.borrow().lines[&taken.line].edges;
        Ok(taken)
    }

    /// Presses or releases a button that is connected to an input.
    pub(super) fn play(&self, device: &Device, level: Level) {
        self.0.borrow_mut().change(&line_of(device), |pin| pin.is_pressed = level.is_on());
    }
}

/// A line with its user.
pub(super) struct Taken {
    chip: Simulated,
    line: String,
    is_active_low: bool,
    /// The number of changes that have been reported.
    edges: u32,
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.chip.0.borrow_mut().change(&self.line, |pin| {
            // Like a real line, it keeps its pull, and what is connected stays as it is.
            (pin.user, pin.is_output, pin.driven) = (None, false, None);
        });
    }
}

impl OutputLine for Taken {
    fn set(&mut self, level: Level) -> io::Result<()> {
        let is_high = level.is_on() != self.is_active_low;
        self.chip.0.borrow_mut().change(&self.line, |pin| pin.driven = Some(is_high));
        Ok(())
    }
}

impl InputLine for Taken {
    fn is_on(&self) -> io::Result<bool> {
        Ok(self.chip.0.borrow().lines[&self.line].is_high != self.is_active_low)
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Change>> {
        let mut chip = self.chip.0.borrow_mut();
        let pin = chip.lines.get_mut(&self.line).expect("it was taken");
        let edges = pin.edges.wrapping_sub(self.edges);
        if edges == 0 {
            pin.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        self.edges = pin.edges;
        Poll::Ready(Ok(Change { is_on: pin.is_high != self.is_active_low, edges }))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::devices::settings::{Drive, Kind};

    fn output(line: &str) -> Device {
        Device::plain(line, Kind::Output(Drive::PushPull))
    }

    fn input(line: &str) -> Device {
        Device::plain(line, Kind::Input(Duration::ZERO))
    }

    fn change(line: &mut Taken) -> Option<Change> {
        match line.poll_change(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(change) => Some(change.expect("a line in memory")),
            Poll::Pending => None,
        }
    }

    #[test]
    fn a_wire_joins_two_lines() {
        let chip = Simulated::new(&[("GPIO22".into(), "GPIO27".into())]);
        let mut lamp = chip.output("lamp", &output("GPIO22"), Level::OFF).expect("free");
        let mut sensor = chip.input("sensor", &input("GPIO27")).expect("free");
        let mut inverted =
            chip.input("low", &Device { is_active_low: true, ..input("GPIO5") }).expect("free");
        assert_eq!((change(&mut sensor), inverted.is_on().expect("in memory")), (None, false));
        lamp.set(Level::ON).expect("in memory");
        assert_eq!(change(&mut sensor), Some(Change { is_on: true, edges: 1 }));
        lamp.set(Level::OFF).expect("in memory");
        lamp.set(Level::ON).expect("in memory");
        assert_eq!(change(&mut sensor), Some(Change { is_on: true, edges: 2 }));
        assert_eq!(change(&mut sensor), None);
        chip.play(&Device { is_active_low: true, ..input("GPIO5") }, Level::ON);
        assert_eq!(change(&mut inverted), Some(Change { is_on: true, edges: 1 }));
    }

    #[test]
    fn pulls_are_weak() {
        let chip = Simulated::new(&[("GPIO22".into(), "GPIO27".into())]);
        let pulled = |line: &str, bias| chip.input("x", &Device { bias, ..input(line) }).expect("free");
        let up = pulled("GPIO22", Bias::PullUp);
        let down = pulled("GPIO27", Bias::PullDown);
        let is_on = |line: &Taken| line.is_on().expect("in memory");
        assert!(is_on(&up) && !is_on(&down), "the own pull is the nearer one");
        drop(down);
        let floating = pulled("GPIO27", Bias::None);
        assert!(is_on(&floating));
        drop(floating);
        let _low = chip.output("y", &output("GPIO27"), Level::OFF).expect("free");
        assert!(!is_on(&up), "an output is stronger");
    }

    #[test]
    fn a_button_drives_its_line_only_while_it_is_pressed() {
        let chip = Simulated::new(&[("GPIO5".into(), "GPIO6".into())]);
        for (bias, is_active_low, idle) in [
            (Bias::PullUp, false, true),
            (Bias::PullUp, true, false),
            (Bias::PullDown, false, false),
            (Bias::None, false, false),
            (Bias::None, true, false),
        ] {
            let device = Device { bias, is_active_low, ..input("GPIO5") };
            let mut button = chip.input("button", &device).expect("free");
            let mut other = chip.input("other", &Device { is_active_low, ..input("GPIO6") }).expect("free");
            assert_eq!(button.is_on().expect("in memory"), idle, "{device:?}");
            for level in [Level::ON, Level::OFF] {
                chip.play(&device, level);
                let expected = Some(Change { is_on: level.is_on() != idle, edges: 1 });
                assert_eq!(
                    (change(&mut button), change(&mut other)),
                    (expected, expected),
                    "{device:?} {level}"
                );
            }
        }
    }

    #[test]
    fn a_line_that_is_taken_anew_keeps_its_level() {
        let chip = Simulated::new(&[("GPIO5".into(), "GPIO6".into())]);
        let device = Device { bias: Bias::PullUp, ..input("GPIO5") };
        let mut other = chip.input("other", &input("GPIO6")).expect("free");
        drop(chip.input("button", &device).expect("free"));
        assert_eq!(change(&mut other), Some(Change { is_on: true, edges: 1 }));
        let button = chip.input("button", &input("GPIO5")).expect("free");
        chip.play(&device, Level::ON);
        drop(button);
        assert!(!chip.input("button", &device).expect("free").is_on().expect("in memory"), "still pressed");
        assert_eq!(change(&mut other), Some(Change { is_on: false, edges: 1 }));
    }

    #[test]
    fn a_line_has_one_user() {
        let chip = Simulated::new(&[]);
        let lamp = chip.output("lamp", &output("GPIO22"), Level::OFF).expect("free");
        let taken = chip.output("other", &output("GPIO22"), Level::OFF).map(drop);
        assert_eq!(taken, Err("GPIO22 is in use by \"solder lamp\"".to_owned()));
        let line = |name: &str| chip.lines().into_iter().find(|line| line.name == name).expect("there");
        assert_eq!(line("GPIO22").user, "solder lamp");
        drop(lamp);
        assert_eq!(line("GPIO22").user, "");
        assert!(
            chip.input("x", &input("GPIO28")).map(drop).is_err_and(|error| error.contains("GPIO0 to GPIO27"))
        );
    }
}
