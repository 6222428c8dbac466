//! A common interface to a board's GPIO lines, LEDs, PWM channels and sensors, real or simulated.

mod kernel;
mod named;
mod names;
mod sensor;
mod simulated;
mod sysfs;

use std::{
    io,
    path::Path,
    task::{Context, Poll},
};

use solder_control::device::{Level, ListedLine};

use super::settings::{Chips, Device, Kind};

pub use self::named::{sensor_names, unit_of_sensor};
pub use self::sensor::{Sensor, Source};
use self::simulated::{Dimmer, Simulated};
use self::sysfs::{Channel, Led};

const SYS: &str = "/sys";

/// An open output. This process controls the output until the value is dropped.
pub(super) trait OutputLine {
    fn set(&mut self, level: Level) -> io::Result<()>;
    /// Tells whether the output has levels between off and on.
    fn has_levels(&self) -> bool {
        false
    }

    /// Resolves with the error once the chip is removed. For LEDs and PWM channels, only a failed `set` reveals a
    /// removal.
    fn poll_lost(&mut self, _: &mut Context<'_>) -> Poll<io::Error> {
        Poll::Pending
    }
}

/// An open input. This process watches the input until the value is dropped.
pub(super) trait InputLine {
    fn is_on(&self) -> io::Result<bool>;
    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Change>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) is_on: bool,
    /// The number of edges since the last change was returned. More than one means that events were lost.
    pub(super) edges: u32,
}

pub(super) enum Hardware {
    Kernel,
    Simulated(Simulated),
}

impl Hardware {
    pub(super) fn new(chips: &Chips) -> Hardware {
        match chips {
            Chips::Kernel => Hardware::Kernel,
            Chips::Simulated(pairs) => Hardware::Simulated(Simulated::new(pairs)),
        }
    }

    /// Lists all lines of the board in chip order, including lines that other programs use. The error explains why no
    /// line can be used.
    pub(super) fn lines(&self) -> Result<Vec<ListedLine>, String> {
        match self {
            Hardware::Kernel => kernel::lines(),
            Hardware::Simulated(simulated) => Ok(simulated.lines()),
        }
    }

    /// Checks that a device's line, LED, PWM channel or sensor exists, without claiming it. For a GPIO line, returns
    /// its `chip:offset` name. The error is a message for the user.
    pub(super) fn find(&self, device: &Device) -> Result<Option<String>, String> {
        match (&device.kind, self) {
            (Kind::Sensor(sensor), _) => sensor.source.check().map(|()| None),
            (Kind::Led(_) | Kind::Pwm(_), Hardware::Simulated(_)) => Ok(None),
            (Kind::Led(name), _) => sysfs::led(Path::new(SYS), name).map(|_| None),
            (Kind::Pwm(pwm), _) => sysfs::has_channel(Path::new(SYS), pwm).map(|()| None),
            (_, Hardware::Kernel) => kernel::place(&device.line).map(Some),
            (_, Hardware::Simulated(_)) => simulated::place(device).map(Some),
        }
    }

    /// Opens an output, which starts at `level`. The error is a message that names the line.
    pub(super) fn output(
        &self,
        name: &str,
        device: &Device,
        level: Level,
    ) -> Result<Box<dyn OutputLine>, String> {
        Ok(match (&device.kind, self) {
            (Kind::Led(_) | Kind::Pwm(_), Hardware::Simulated(_)) => Box::new(Dimmer),
            (Kind::Led(name), _) => Box::new(Led::open(Path::new(SYS), name, level)?),
            (Kind::Pwm(pwm), _) => Box::new(Channel::open(Path::new(SYS), pwm, device.is_active_low, level)?),
            (_, Hardware::Kernel) => Box::new(kernel::output(name, device, level)?),
            (_, Hardware::Simulated(simulated)) => Box::new(simulated.output(name, device, level)?),
        })
    }

    pub(super) fn input(&self, name: &str, device: &Device) -> Result<Box<dyn InputLine>, String> {
        match self {
            Hardware::Kernel => Ok(Box::new(kernel::input(name, device)?)),
            Hardware::Simulated(simulated) => Ok(Box::new(simulated.take(name, device)?)),
        }
    }

    /// Presses or releases the button on a simulated input. Fails for a real input.
    pub(super) fn play(&self, device: &Device, level: Level) -> Result<(), String> {
        match self {
            Hardware::Kernel => Err("only simulated inputs can be pressed by a command".to_owned()),
            Hardware::Simulated(simulated) => simulated.play(device, level),
        }
    }
}
